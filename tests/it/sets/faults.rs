//! Sets of locks with servers that refuse one of the locks, and with callers that are not polled.

use std::{
    assert_matches,
    task::{Context, Waker},
    time::Duration,
};

use cache_lock::{LockError, LockKey, LockManager, ReleaseOutcome};
use test_support::{RedisServer, eventually};
use tokio::time::sleep;

use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, release},
    waiters::{wait_until_clean, wait_until_idle},
};

simulated! {
    each_store:
        unpolled_set_stops_no_other_caller;
    alone:
        set_that_server_refuses_leaves_no_lock,
        large_set_waits_for_lock_in_its_middle;
}

/// The attempt timeout.
const LONG_ATTEMPT: Duration = Duration::from_mins(1);

fn account(id: usize) -> LockKey {
    LockKey::new("account").part(id)
}

async fn unpolled_set_stops_no_other_caller(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let taken = there.acquire(account(3), &PATIENT).await.expect("free");
    let mut unpolled = Box::pin(here.acquire_all([1, 2].map(account), &PATIENT));
    let is_ready = unpolled.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
    if !is_ready {
        for locks in [&here, &there] {
            release(locks.acquire(account(1), &PATIENT).await.expect("it gets its turn")).await;
            let both = locks.acquire_all([2, 1].map(account), &PATIENT).await;
            both.expect("it gets its turn").release().await.expect("no failure");
        }

        unpolled.await.expect("free").release().await.expect("no failure");
    }

    release(taken).await;
    wait_until_idle(&here).await;
}

/// The request is on the connection of a runtime whose only thread is blocked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_runtime_of_set_stops_no_other_caller() {
    let store = TestStore::redis();
    // The other callers must not have to wait for the attempt timeout.
    let locks = store.build(LockManager::builder().attempt_timeout(LONG_ATTEMPT)).await;
    let (requested, was_requested) = std::sync::mpsc::channel();
    let (end, ended) = std::sync::mpsc::channel::<()>();
    let thread = std::thread::spawn({
        let locks = locks.clone();
        move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("there are threads").block_on(async {
                let both = [1, 2].map(account);
                locks.acquire_all(both.clone(), &PATIENT).await.expect("free").release().await?;
                let mut set = Box::pin(locks.acquire_all(both, &PATIENT));
                assert!(set.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
                requested.send(()).expect("it is waited for");
                ended.recv().expect("the test ends it");
                set.await?.release().await
            })
        }
    });
    was_requested.recv().expect("it sends a request");
    let other = tokio::time::timeout(LONG_ATTEMPT / 2, locks.acquire(account(2), &PATIENT)).await;
    release(other.expect("it does not hang").expect("it gets its turn")).await;
    end.send(()).expect("it waits");
    thread.join().expect("no panic").expect("no failure");
    wait_until_clean(store.server().expect("it is one")).await;
    wait_until_idle(&locks).await;
}

/// The locks before and after the refused one are released.
async fn set_that_server_refuses_leaves_no_lock() {
    let server = RedisServer::builder().config("maxmemory-policy", "noeviction").start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let all = || [1, 2, 3].map(account);
    locks.acquire_all(all(), &PATIENT).await.expect("free").release().await.expect("no failure");
    let soon = PATIENT.timeout(ms(50));
    let refused = async |what: &str| {
        let error = locks.acquire_all(all(), &soon).await.expect_err(what);
        assert_matches!(error, LockError::Backend { .. }, "{what}: {error}");
        eventually(what, || server.cli(&["EXISTS", "account:1", "account:2", "account:3"]) == "0")
            .await;
        wait_until_idle(&locks).await;
    };
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    refused("the server is full").await;
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    server.cli(&["ACL", "SETUSER", "default", "-time"]);
    refused("there are no numbers").await;
    server.cli(&["ACL", "SETUSER", "default", "+time"]);
    server.cli(&["DEL", "account:{account:2}:fence"]);
    server.cli(&["RPUSH", "account:{account:2}:fence", "no number"]);
    refused("the fence is none").await;
    server.cli(&["DEL", "account:{account:2}:fence"]);
    locks.acquire_all(all(), &PATIENT).await.expect("free").release().await.expect("no failure");
}

/// The script has taken the first lock when it fails at the second. Without pushes, no demand frees
/// that lock later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_that_fails_in_its_middle_releases_the_locks_before() {
    let server = RedisServer::builder().user("silent", "silent", "resetchannels ~* +@all").start();
    let locks = LockManager::connect(&server.url_of_user("silent")).await.expect("it may lock");
    server.cli(&["SET", "account:{account:2}:fence", "no number"]);
    let options = PATIENT.timeout(Duration::from_secs(5)).expire(Duration::from_hours(1));
    let error = locks.acquire_all([1, 2, 3].map(account), &options).await.expect_err("no fence");
    assert!(!error.is_contended() && error.key() == Some(&account(2)), "{error}");
    wait_until_clean(&server).await;
}

/// The set holds the earlier locks while it waits, and the later ones stay free.
async fn large_set_waits_for_lock_in_its_middle() {
    let store = TestStore::redis();
    let here = store.manager().await;
    let there = store.manager().await;
    let taken = there.acquire(account(500), &PATIENT).await.expect("free");
    let waits = tokio::spawn({
        let here = here.clone();
        async move { here.acquire_all((0..1000).map(account), &PATIENT).await }
    });
    sleep(ms(300)).await;

    // The last in the order of the keys.
    release(there.acquire(account(999), &ONCE).await.expect("free")).await;
    release(taken).await;
    let set = waits.await.expect("no panic").expect("free in the end");
    assert_eq!((set.len(), set.is_lost()), (1000, false));

    set.release().await.expect("no failure");
    wait_until_clean(store.server().expect("it is one")).await;
    wait_until_idle(&here).await;
}

#[tokio::test]
async fn set_needs_no_more_rights_than_one_lock() {
    let rules = "~account:* +evalsha +eval +set +get +pttl +pexpire +del +time +info";
    let server = RedisServer::builder().user("locks", "locks", rules).start();
    let locks = LockManager::connect(&server.url_of_user("locks")).await.expect("it may lock");
    let set = locks.acquire_all([1, 2].map(account), &PATIENT).await.expect("both are free");
    assert_eq!(server.cli(&["EXISTS", "account:1", "account:2"]), "2");
    set.release().await.expect("no failure");
    assert_eq!(server.cli(&["EXISTS", "account:1", "account:2"]), "0");

    server.cli(&["SET", "account:2", "foreign"]);
    let taken = locks.acquire_all([1, 2].map(account), &PATIENT.timeout(Duration::ZERO)).await;
    assert!(taken.expect_err("one is taken").is_contended());
}

/// The pass script is loaded and the release script is not, so the server executes the pass first.
#[tokio::test]
async fn release_of_set_that_next_caller_overtakes_is_in_time() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    let first = locks.acquire("other", &PATIENT).await.expect("it is free");
    let (_, passed) = tokio::join!(biased; first.release(), locks.acquire("other", &PATIENT));
    release(passed.expect("it gets its turn")).await;

    let set = locks.acquire_all([1, 2].map(account), &PATIENT).await.expect("both are free");
    let (released, next) = tokio::join!(biased; set.release(), locks.acquire(account(1), &PATIENT));
    assert_eq!(released.expect("no failure"), ReleaseOutcome::Released);
    release(next.expect("it gets its turn")).await;
}

/// The first request finds a mark, and the caller does not send the second.
#[tokio::test]
async fn unpolled_release_of_set_frees_its_locks() {
    let store = TestStore::redis();
    let (here, there) = (store.manager().await, store.manager().await);
    let long = PATIENT.expire(Duration::from_hours(1));
    let both = async || here.acquire_all([1, 2].map(account), &long).await.expect("free");
    // Load the script.
    both().await.release().await.expect("no failure");
    let mut released = Box::pin(both().await.release());
    let server = store.server().expect("it is one");
    server.cli(&["APPEND", "account:2", "+"]);
    server.stop();
    assert!(released.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    server.cont();
    let next = there.acquire_all([1, 2].map(account), &PATIENT).await.expect("it gets its turn");
    assert_eq!(released.await.expect("no failure"), ReleaseOutcome::Released);
    assert_eq!(next.release().await.expect("no failure"), ReleaseOutcome::Released);
}
