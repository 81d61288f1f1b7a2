//! The votes and fences on the servers of a quorum.

use cache_lock::LockManager;
use test_support::RedisServer;

use super::{FENCE, Outcome, builder, masked, store};
use crate::common::store::{PATIENT, release, url_of};

async fn connect(servers: &[RedisServer]) -> LockManager {
    builder().connect(&url_of(servers)).await.expect("the servers run")
}

#[tokio::test]
async fn stored_votes_of_a_majority_keep_callers_out() -> Outcome {
    const VOTE: &str = "cl0:app-7.4242.5f0e3a9c1b2d4e68~pod~s7~deu:9d41c07be35a86f23";
    let servers = [(); 3].map(|()| RedisServer::start());
    let locks = connect(&servers).await;

    // Votes have been stored both without and with the final `q`.
    for (key, vote) in [("job:1", VOTE.to_owned()), ("job:2", format!("{VOTE}q"))] {
        for server in &servers[..2] {
            store(server, key, &vote);
        }

        let holder = locks.holder(key).await?.expect("a majority has the record");
        assert_eq!(holder.label.as_deref(), Some("pod 7.eu"), "{vote}");
        assert!(locks.try_lock(key).await?.is_none(), "{vote}");
    }
    Ok(())
}

#[tokio::test]
async fn fencing_tokens_rise_from_the_stored_fence_of_a_majority() -> Outcome {
    let servers = [(); 3].map(|()| RedisServer::start());
    for server in &servers[..2] {
        server.cli(&["SET", "room:{room:1}:fence", &FENCE.to_string()]);
    }
    let here = connect(&servers).await;
    let there = connect(&servers).await;

    let guard = here.acquire("room:1", &PATIENT).await?;
    let first = guard.token();
    assert!(first.as_i64() > FENCE);
    assert!(there.try_lock("room:1").await?.is_none());

    release(guard).await;
    assert!(there.acquire("room:1", &PATIENT).await?.token() > first);
    Ok(())
}

#[tokio::test]
async fn vote_and_fence_are_written_to_a_majority() -> Outcome {
    let servers = [(); 3].map(|()| RedisServer::start());
    let locks = connect(&servers).await;

    let guard = locks.acquire("room:1", &PATIENT).await?;

    // The request to the third server may still be in flight.
    let has_records = |server: &&RedisServer| {
        let vote = server.cli(&["GET", "room:1"]);
        let fence = server.cli(&["GET", "room:{room:1}:fence"]).parse::<i64>();
        let is_raised = fence.is_ok_and(|fence| fence >= guard.token().as_i64());
        is_raised && vote != "(nil)" && masked(&vote) == "cl0:MANAGER:IDq"
    };
    assert!(servers.iter().filter(has_records).count() >= 2);
    Ok(())
}
