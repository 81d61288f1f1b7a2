//! Waiting lists, with the scores of fair and other waiters.

use cache_lock::{LockError, LockManager, LockOptions};
use test_support::{RedisServer, wait_until};
use tokio::task::JoinHandle;

use super::{FIRST, Outcome, SECOND, connect, masked, store};
use crate::common::store::PATIENT;

const LIST: &str = "room:{room:1}:waiting";

fn wait(locks: LockManager, options: LockOptions) -> JoinHandle<Result<(), LockError>> {
    tokio::spawn(async move { locks.run("room:1", &options, async |_| ()).await })
}

#[tokio::test(flavor = "multi_thread")]
async fn fair_caller_joins_a_stored_list_by_arrival() -> Outcome {
    let server = RedisServer::start();
    let guard = connect(&server).await.acquire("room:1", &PATIENT).await?;

    // A score is the time of arrival, in microseconds on the server's clock.
    let now: u64 = server.cli(&["TIME"]).lines().next().expect("the seconds").parse()?;
    for (token, arrival) in [(FIRST, now - 600), (SECOND, now + 600)] {
        server.cli(&["ZADD", LIST, &(arrival * 1_000_000).to_string(), token]);
    }

    let call = wait(connect(&server).await, PATIENT.fair(true));
    wait_until("the caller waits", || server.cli(&["ZCARD", LIST]) == "3");
    assert_eq!(masked(&server.cli(&["ZRANGE", LIST, "1", "1"])), "cl2:MANAGER:ID");

    // The manager of the stored tokens is not subscribed, so they are skipped.
    guard.release().await?;
    Ok(call.await??)
}

#[tokio::test(flavor = "multi_thread")]
async fn other_caller_marks_a_stored_lock_and_joins_behind_the_highest_score() -> Outcome {
    let server = RedisServer::start();
    store(&server, "room:1", FIRST);
    server.cli(&["ZADD", LIST, "7", SECOND]);

    let call = wait(connect(&server).await, PATIENT);
    wait_until("the caller waits", || server.cli(&["ZCARD", LIST]) == "2");

    assert_eq!(masked(&server.cli(&["ZRANGEBYSCORE", LIST, "8", "8"])), "cl2:MANAGER:ID");
    assert_eq!(server.cli(&["GET", "room:1"]), format!("{FIRST}+"));
    call.abort();
    Ok(())
}
