//! Records that other clients have left under our key names. They are recognised as foreign, and
//! never modified.

use std::{assert_matches, ops::ControlFlow};

use cache_lock::{
    BackendErrorKind, LockError, LockManager, LostReason, ReleaseOutcome, cache_lock,
};
use test_support::{LONG_LEASE, RedisServer};

use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::ONCE,
};

simulated! {
    alone:
        record_without_expiry_is_held_and_reported,
        #[cfg(feature = "heavy")] record_without_expiry_causes_one_warning;
}

const FENCE: &str = "room:{room}:fence";

async fn start() -> (RedisServer, LockManager) {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    (server, locks)
}

async fn assert_foreign(server: &RedisServer, locks: &LockManager, key: &str, why: &str) {
    let before = server.command(&["DUMP", key]);
    let error = locks.acquire("room", &ONCE).await.expect_err(why);
    let LockError::Backend { source, .. } = &error else { panic!("{why}: {error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::ForeignRecord, "{why}: {error}");
    assert!(!error.is_retryable() && !error.is_contended());
    assert!(error.to_string().contains("is not a lock"), "{error}");
    assert_eq!(server.command(&["DUMP", key]), before, "{why}: it was touched");
    assert_eq!(server.cli(&["KEYS", "*"]), key, "{why}: something else was left");
}

const OTHER_TYPES: [&[&str]; 4] =
    [&["RPUSH", "", "x"], &["SADD", "", "x"], &["HSET", "", "x", "y"], &["ZADD", "", "1", "x"]];

/// A command on `key` that makes a record of another type.
fn on<'a>(command: &[&'a str], key: &'a str) -> Vec<&'a str> {
    command.iter().map(|&word| if word.is_empty() { key } else { word }).collect()
}

#[tokio::test]
async fn other_type_under_name_of_lock_is_left_alone() {
    let (server, locks) = start().await;
    for command in OTHER_TYPES {
        server.cli(&on(command, "room"));
        assert_foreign(&server, &locks, "room", command[0]).await;
        server.cli(&["DEL", "room"]);
    }
    locks.acquire("room", &ONCE).await.expect("it is gone").release().await.expect("it responds");
}

#[tokio::test]
async fn other_type_under_name_of_fence_is_left_alone() {
    let (server, locks) = start().await;
    for command in OTHER_TYPES {
        server.cli(&on(command, FENCE));
        assert_foreign(&server, &locks, FENCE, command[0]).await;
        server.cli(&["DEL", FENCE]);
    }
    locks.acquire("room", &ONCE).await.expect("it is gone").release().await.expect("it responds");
}

/// Values that are not a valid fence, and a fence that cannot be incremented.
#[tokio::test]
async fn fence_that_is_no_number_is_left_alone() {
    let (server, locks) = start().await;
    let numbers = ["", "hello", "-1", "1.5", " 7", "7 ", "0x10", "1e3", "inf", "nan"];
    let beyond = ["9007199254740991", "9007199254740992", "10000000000000000", "1e300"];
    for fence in numbers.into_iter().chain(beyond) {
        server.cli(&["SET", FENCE, fence]);
        assert_foreign(&server, &locks, FENCE, fence).await;
    }
}

#[tokio::test]
async fn fencing_tokens_keep_every_digit() {
    let (server, locks) = start().await;
    for fence in ["0", "1", "1700000000000000"] {
        server.cli(&["SET", FENCE, fence]);
        let guard = locks.acquire("room", &ONCE).await.expect("it is free");
        assert!(guard.token().as_i64() > fence.parse().expect("a number"));
        let seconds: i64 = server.cli(&["TIME"]).lines().next().expect("two").parse().expect("one");
        assert!(guard.token().as_i64() / 1_000_000 <= seconds, "it is ahead of the clock");
        assert_eq!(server.cli(&["GET", FENCE]), guard.token().to_string());
        guard.release().await.expect("it responds");
    }
    // These fences are far ahead of any clock, so tokens rise from them one by one, up to the
    // precision of a double.
    for fence in [8_888_888_888_888_888, 9_007_199_254_739_999, (1 << 53) - 3, (1 << 53) - 2_i64] {
        server.cli(&["SET", FENCE, &fence.to_string()]);
        let guard = locks.acquire("room", &ONCE).await.expect("it is free");
        assert_eq!(guard.token().as_i64(), fence + 1);
        assert_eq!(server.cli(&["GET", FENCE]), (fence + 1).to_string());
        guard.release().await.expect("it responds");
    }
}

async fn record_without_expiry_is_held_and_reported() {
    let (server, locks) = start().await;
    server.cli(&["SET", "room", "foreign"]);
    let waiting = ONCE.timeout(ms(300));

    for options in [ONCE, waiting] {
        let error = locks.acquire("room", &options).await.expect_err("it is held");
        assert_matches!(error, LockError::Contended { no_expiry: true, .. });
        assert!(error.to_string().contains("has no expiry"), "{error}");
    }
    assert_eq!(server.cli(&["GET", "room"]), "foreign");
    assert_eq!(server.cli(&["PTTL", "room"]), "-1");

    server.cli(&["PEXPIRE", "room", "3600000"]);
    let error = locks.acquire("room", &waiting).await.expect_err("it is held");
    assert_matches!(error, LockError::Contended { no_expiry: false, .. });
    assert!(!error.to_string().contains("expiry"), "{error}");
}

/// A job that was skipped for such a record would never run.
#[tokio::test(flavor = "multi_thread")]
async fn record_without_expiry_is_an_error_for_calls_that_skip() {
    #[cache_lock(prefix = "room", key = "1", skip_if_locked, with = locks)]
    async fn job(locks: &LockManager) -> Result<Option<()>, LockError> {
        Ok(Some(()))
    }

    #[cache_lock(prefix = "room", keys = [0, 1], skip_if_locked, with = locks)]
    async fn job_on_set(locks: &LockManager) -> Result<Option<()>, LockError> {
        Ok(Some(()))
    }

    async fn are_skipped(locks: &LockManager) -> [Result<bool, LockError>; 7] {
        let handle = locks.clone();
        let blocking = move || handle.blocking().try_lock("room:1").map(|guard| guard.is_none());

        [
            job(locks).await.map(|ran| ran.is_none()),
            job_on_set(locks).await.map(|ran| ran.is_none()),
            locks.try_lock("room:1").await.map(|guard| guard.is_none()),
            locks.try_acquire_unfenced("room:1", &ONCE).await.map(|guard| guard.is_none()),
            locks.try_acquire_read("room:1", &ONCE).await.map(|guard| guard.is_none()),
            locks.try_acquire_permit("room:1", 2, &ONCE).await.map(|guard| guard.is_none()),
            tokio::task::spawn_blocking(blocking).await.expect("no panic"),
        ]
    }

    let (server, locks) = start().await;
    server.cli(&["SET", "room:1", "other data"]);
    for result in are_skipped(&locks).await {
        assert_matches!(result, Err(LockError::Contended { no_expiry: true, .. }));
    }

    server.cli(&["PEXPIRE", "room:1", "3600000"]);
    for result in are_skipped(&locks).await {
        assert_matches!(result, Ok(true));
    }
}

/// A stranger deletes a lock that is held, and puts something else in its place.
#[tokio::test]
async fn replacement_of_held_lock_is_left_alone() {
    let (server, locks) = start().await;
    let strings: [&[&str]; 2] = [&["SET", "", "x"], &["SET", "", "x", "PX", "3600000"]];
    for command in OTHER_TYPES.into_iter().chain(strings) {
        for extend in [true, false] {
            let guard = locks.acquire("room", &ONCE).await.expect("it is free");
            server.cli(&["DEL", "room"]);
            server.cli(&on(command, "room"));
            let before = server.command(&["DUMP", "room"]);
            if extend {
                let lost = guard.extend(2 * LONG_LEASE).await;
                let gone = LostReason::Gone;
                assert_matches!(lost, Err(LockError::Lost { reason, .. }) if reason == gone);
            }
            assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::AlreadyExpired));
            assert_eq!(server.command(&["DUMP", "room"]), before, "{command:?} was touched");
            server.cli(&["DEL", "room"]);
        }
    }
}

#[cfg(feature = "heavy")]
async fn record_without_expiry_causes_one_warning() {
    let log = Log::record();
    let (server, locks) = start().await;
    server.cli(&["MSET", "skipped", "1", "led", "1"]);
    server.cli(&["SET", "expiring", "1", "EX", "100"]);

    for key in ["skipped", "expiring", "skipped"] {
        locks.acquire(key, &ONCE).await.expect_err("it is taken");
    }
    let campaign = locks.lead("led", &ONCE, async |_| ControlFlow::Break(()));
    assert!(tokio::time::timeout(ms(10_000), campaign).await.is_err());

    let warnings = log.matching(|record| record.message().contains("no expiry"));
    let keys = Vec::from_iter(warnings.iter().map(|warning| warning.field("key")));
    assert_eq!(keys, ["skipped", "led"]);
}
