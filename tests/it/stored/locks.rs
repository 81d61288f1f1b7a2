//! Exclusive locks in the versions `cl1` and `cl2`, their keys and their fences.

use cache_lock::{LockKey, LockKind};
use test_support::RedisServer;

use super::{FENCE, FIRST, Outcome, PROCESS, connect, masked, store};
use crate::common::{
    store::{PATIENT, guarded},
    waiters::{RETAINED, retain},
};

/// A key without a hash tag and a key with one, each with the name of its fence.
const FENCES: [(&str, &str); 2] =
    [("room:1", "room:{room:1}:fence"), ("{eu}:room:1", "{eu}:room:1::fence")];

#[tokio::test]
async fn stored_cl1_lock_keeps_callers_out() -> Outcome {
    const RECORD: &str = "cl1:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f21";
    let server = RedisServer::start();
    store(&server, "room:1", RECORD);
    let locks = connect(&server).await;

    assert!(locks.try_lock("room:1").await?.is_none());
    assert_eq!(server.cli(&["GET", "room:1"]), RECORD);
    Ok(())
}

#[tokio::test]
async fn stored_cl2_lock_keeps_callers_out_and_names_its_holder() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;

    for suffix in ["", "+", "r", "r+"] {
        let record = format!("{FIRST}{suffix}");
        store(&server, "room:1", &record);

        let holder = locks.holder("room:1").await?.expect("it is held");
        assert_eq!(holder.kind, LockKind::Exclusive);
        assert_eq!(holder.process.as_deref(), Some(PROCESS), "{record}");

        assert!(locks.try_lock("room:1").await?.is_none(), "{record}");
        assert_eq!(server.cli(&["GET", "room:1"]), record);
    }
    Ok(())
}

#[tokio::test]
async fn lock_is_written_as_cl2() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;

    let _fenced = locks.acquire("fenced", &PATIENT).await?;
    assert_eq!(masked(&server.cli(&["GET", "fenced"])), "cl2:MANAGER:ID");

    let _unfenced = locks.acquire_unfenced("unfenced", &PATIENT).await?;
    assert_eq!(masked(&server.cli(&["GET", "unfenced"])), "cl2:MANAGER:ID");

    // A manager that has retained a lock has an open inbox, without which no lock is retainable.
    guarded(retain(&locks)).await;
    let _retainable = locks.acquire("retainable", &RETAINED).await?;
    assert_eq!(masked(&server.cli(&["GET", "retainable"])), "cl2:MANAGER:IDr");
    Ok(())
}

#[tokio::test]
async fn fencing_tokens_rise_from_a_stored_fence_and_are_written_to_it() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;

    for (key, fence) in FENCES {
        store(&server, fence, "8000000000000000");

        assert_eq!(locks.acquire(key, &PATIENT).await?.token().as_i64(), FENCE + 1, "{key}");
        assert_eq!(server.cli(&["GET", fence]), "8000000000000001", "{key}");
    }
    Ok(())
}

#[test]
fn fencing_token_is_serialized_as_an_integer() -> Outcome {
    let token: cache_lock::FencingToken = serde_json::from_str("8000000000000000")?;

    assert_eq!(token.as_i64(), FENCE);
    assert_eq!(serde_json::to_string(&token)?, "8000000000000000");
    Ok(())
}

/// Processes that spell a key differently would not exclude each other.
#[test]
fn parts_of_a_key_keep_their_spelling() {
    let key = LockKey::new("a").part("b:c").part(7_u8).part(true).part('F');

    assert_eq!(key.as_str(), "a:b%3Ac:7:true:F");
}
