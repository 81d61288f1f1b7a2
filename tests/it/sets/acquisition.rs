//! Several locks at once: all of them or none.

use std::{
    assert_matches,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    task::Poll,
    time::Duration,
};

use cache_lock::{
    LockError, LockKey, LockManager, LockOptions, LostReason, MemoryStore, ReleaseOutcome,
    cache_lock,
};
use test_support::{eventually, simulation::ROUND_TRIP, wait_until};
use tokio::time::{Instant, sleep};

use crate::common::{
    monitor::Monitor,
    poll::poll_once,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, on_each_store, release},
    waiters::{listed, wait_until_idle, wait_until_listed},
};

simulated! {
    each_store:
        set_with_taken_lock_leaves_others_free,
        set_that_is_dropped_while_it_waits_leaves_others_free,
        set_that_fails_keeps_no_lock,
        set_that_loses_lock_while_it_waits_restarts,
        set_is_lost_with_one_of_its_locks;
    alone:
        set_that_is_granted_during_shutdown_is_given_back,
        waiter_of_free_lock_follows_set_that_took_it,
        release_of_demanded_set_costs_one_request,
        set_of_fresh_manager_is_retained;
}

on_each_store!(
    #[cfg(feature = "heavy")]
    callers_with_opposite_orders_take_turns,
    late_release_of_set_leaves_next_holder_alone,
    sets_have_limits,
);

fn account(id: usize) -> LockKey {
    LockKey::new("account").part(id)
}

/// Each pair of accounts is locked in both orders, by callers of two processes. No two sections
/// have a lock in common.
async fn callers_with_opposite_orders_take_turns(store: TestStore) {
    const ACCOUNTS: usize = 5;
    let held: Arc<[AtomicU32; ACCOUNTS]> = Arc::default();
    let mut callers = Vec::new();
    for manager in 0..2 {
        let locks = store.manager().await;
        for caller in 0..20 {
            let (locks, held) = (locks.clone(), Arc::clone(&held));
            callers.push(tokio::spawn(async move {
                for round in 0..25 {
                    let from = (caller + round) % ACCOUNTS;
                    let to = (from + 1 + (round + manager) % (ACCOUNTS - 1)) % ACCOUNTS;
                    let set = locks.acquire_all([from, to].map(account), &PATIENT).await;
                    let set = set.expect("it gets its turn");
                    for id in [from, to] {
                        assert_eq!(held[id].fetch_add(1, Ordering::SeqCst), 0, "{id}");
                    }
                    tokio::task::yield_now().await;
                    for id in [from, to] {
                        held[id].fetch_sub(1, Ordering::SeqCst);
                    }
                    if let Err(error) = set.release().await {
                        assert!(error.is_retryable(), "{error}");
                    }
                }
            }));
        }
    }
    for caller in callers {
        caller.await.expect("no panic");
    }
}

async fn set_with_taken_lock_leaves_others_free(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;

    for locks in [&here, &there] {
        let taken = there.acquire(account(2), &PATIENT).await.expect("free");
        let soon = PATIENT.timeout(ms(50));

        let start = Instant::now();
        let error = locks.acquire_all([3, 2, 1].map(account), &soon).await.expect_err("taken");
        // One last request may have to show that the lock is still taken.
        assert!((ms(50)..=ms(50) + ROUND_TRIP).contains(&start.elapsed()), "{:?}", start.elapsed());
        assert!(error.is_contended() && error.key() == Some(&account(2)), "{error}");

        release(taken).await;
        // The lock before the taken one is released in the background.
        let all = locks.acquire_all([1, 2, 3].map(account), &PATIENT).await.expect("free");
        assert_eq!(all.len(), 3);

        all.release().await.expect("no failure");
        assert_eq!(store.records(), 0);
    }
}

async fn set_that_is_dropped_while_it_waits_leaves_others_free(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let taken = there.acquire(account(2), &PATIENT).await.expect("free");
    let waits = here.acquire_all([1, 2, 3].map(account), &PATIENT);
    let waits = tokio::time::timeout(ms(100), waits).await;
    assert!(waits.is_err(), "it waits");

    let others = there.acquire_all([1, 3].map(account), &PATIENT).await.expect("free");
    others.release().await.expect("no failure");
    release(taken).await;
    release(there.acquire(account(2), &PATIENT).await.expect("free")).await;
}

/// No section ran, so there is no reason to keep any lock.
async fn set_that_fails_keeps_no_lock(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let taken = there.acquire(account(2), &PATIENT).await.expect("free");
    let hour = PATIENT.hold_at_least(Duration::from_hours(1));
    let soon = hour.timeout(ms(50));
    here.acquire_all([1, 2].map(account), &soon).await.expect_err("taken");
    let waits = tokio::time::timeout(ms(50), here.acquire_all([1, 2].map(account), &hour));
    assert!(waits.await.is_err(), "it waits");

    release(there.acquire(account(1), &PATIENT).await.expect("free")).await;
    release(taken).await;
    let all = here.acquire_all([1, 2].map(account), &hour).await.expect("free");
    all.release().await.expect("no failure");

    for id in [1, 2] {
        assert!(there.try_acquire(account(id), &PATIENT).await.expect("no failure").is_none());
    }
}

async fn set_that_loses_lock_while_it_waits_restarts(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let taken = there.acquire(account(2), &PATIENT).await.expect("free");
    let waits = tokio::spawn({
        let here = here.clone();
        // The set loses its first lock, since that lease is not renewed.
        let brief = PATIENT.expire(ms(300)).renew(false);
        async move { here.acquire_all([1, 2].map(account), &brief).await }
    });
    eventually("the set has its first lock", || here.stats().acquired > 0).await;

    sleep(ms(300) + ROUND_TRIP).await;
    let first = there.try_acquire(account(1), &PATIENT).await.expect("no failure");
    let first = first.expect("the lease has expired");

    release(taken).await;
    sleep(ms(50)).await;
    assert!(!waits.is_finished(), "another holder has the first lock");

    release(first).await;
    let set = waits.await.expect("no panic").expect("free");
    assert_eq!(set.len(), 2);
}

async fn set_is_lost_with_one_of_its_locks(store: TestStore) {
    let locks = store.manager().await;
    let watched = PATIENT.expire(ms(600));
    let set = locks.acquire_all([1, 2].map(account), &watched).await.expect("free");
    let [first, second] = &set[..] else { panic!("{set:?}") };
    assert_eq!(set.guard(account(2)).map(|lock| lock.token()), Some(second.token()));
    assert!(set.guard(account(3)).is_none());
    assert!(!set.is_lost());

    let start = Instant::now();
    locks.force_release(account(1)).await.expect("the store replies").expect("it was held");
    assert_eq!(first.lost().await, LostReason::Gone);
    // The holder notices at the latest with its next renewal, after a third of the lease.
    assert!(start.elapsed() <= ms(200) + ROUND_TRIP, "{:?}", start.elapsed());
    assert!(set.is_lost() && !second.is_lost());
    assert_eq!(set.release().await.expect("no failure"), ReleaseOutcome::AlreadyExpired);
}

async fn sets_have_limits(store: TestStore) {
    let locks = store.manager().await;
    let of = async |count| locks.acquire_all((0..count).map(account), &PATIENT).await;
    assert_matches!(of(0).await, Err(LockError::InvalidSet { locks: 0, .. }));
    assert_matches!(of(1001).await, Err(LockError::InvalidSet { locks: 1001, .. }));
    let all = of(1000).await.expect("free");
    assert_eq!(all.len(), 1000);
    drop(all);
    let twice = locks.acquire_all([1, 1].map(account), &PATIENT).await.expect("free");
    assert_eq!(twice.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn free_locks_cost_one_request() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    let server = store.server().expect("it is one");
    // Load the scripts.
    let all = async || locks.acquire_all((0..8).map(account), &PATIENT).await.expect("free");
    all().await.release().await.expect("no failure");
    let monitor = Monitor::of(server);
    let set = all().await;
    assert_eq!(set.len(), 8);
    let calls = monitor.calls(server);
    assert_eq!(calls.len(), 1, "{calls:?}");
    set.release().await.expect("no failure");
    let keys: Vec<_> = monitor.calls(server).iter().map(|call| call.keys).collect();
    assert_eq!(keys, [16, 8], "no request names a waiting list");
}

/// One key holds a record that is not a lock. The locks before it are released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_with_foreign_record_leaves_others_free() {
    let store = TestStore::redis();
    let (here, there) = (store.manager().await, store.manager().await);
    store.server().expect("it is one").cli(&["RPUSH", "account:2", "no lock"]);
    for _ in 0..2 {
        let error = here.acquire_all([1, 2, 3].map(account), &PATIENT).await.expect_err("no lock");
        assert!(!error.is_contended() && error.key() == Some(&account(2)), "{error}");
    }
    let soon = PATIENT.timeout(Duration::from_secs(20));
    for id in [1, 3] {
        release(there.acquire(account(id), &soon).await.expect("nothing is left behind")).await;
    }
}

/// The locks are granted to a caller that is polled only after the shutdown has begun.
async fn set_that_is_granted_during_shutdown_is_given_back() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    let brief = PATIENT.timeout(Duration::from_secs(5));
    let mut set = Box::pin(locks.acquire_all([1, 2].map(account), &brief));
    assert!(poll_once(set.as_mut()).await.is_none());

    // The driver completes the request, since the caller is not polled. Only the call itself
    // remains.
    eventually("the driver has the reply", || locks.in_hand().tasks == 1).await;
    let mut shutdown = pin!(locks.shutdown());
    assert!(poll_once(shutdown.as_mut()).await.is_none());

    let error = set.await.expect_err("the manager has ended");
    assert_matches!(error, LockError::ShutDown, "{error}");

    shutdown.await;
    assert_eq!(store.records(), 0);
}

/// Each call gets its locks immediately, and the thread still runs other tasks.
#[tokio::test]
async fn calls_that_need_not_wait_leave_other_tasks_their_turns() {
    let locks = TestStore::memory().manager().await;
    let other = tokio::spawn(async {});
    for _ in 0..10_000 {
        if other.is_finished() {
            return;
        }
        drop(locks.acquire_all([1, 2].map(account), &PATIENT).await.expect("free"));
    }
    panic!("the other task has had no turn");
}

/// The body runs under every lock of the set.
#[tokio::test]
async fn body_of_set_ends_with_one_of_its_locks() {
    let store = TestStore::memory();
    let TestStore::Memory(memory) = &store else { unreachable!("it is in memory") };
    let locks = store.manager().await;
    let error = locks.scope(lose_one(memory.clone())).await.expect_err("a lock is lost");
    assert!(error.is_lost() && error.key() == Some(&account(1)), "{error}");
    wait_until("the lock delay has ended", || store.records() == 0);
}

#[cache_lock(prefix = "account", keys = [1, 2, 3])]
async fn lose_one(store: MemoryStore) -> Result<(), LockError> {
    let locks = LockManager::current()?;
    for id in 1..=3 {
        locks.assert_held(account(id));
        let nested = locks.try_acquire(account(id), &PATIENT).await;
        assert_matches!(nested, Err(LockError::Nested { .. }));
    }
    store.lose(account(1));
    std::future::pending().await
}

#[cache_lock(prefix = "seat", keys = seats, bind = set)]
async fn book_all(seats: &[(&str, u32)]) -> Result<Vec<String>, LockError> {
    for &(row, number) in seats {
        let second = book(row, number).await;
        assert_matches!(second, Err(LockError::Nested { .. }), "{second:?} beside the set");
    }
    Ok(set.iter().map(|lock| lock.key().to_string()).collect())
}

#[cache_lock(prefix = "seat", key = "{row}:{number}")]
async fn book(row: &str, number: u32) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test]
async fn tuples_name_the_same_locks_as_a_template() {
    let store = TestStore::redis();
    let keys = store.manager().await.scope(book_all(&[("3", 7), ("a:b", 1)])).await;
    assert_eq!(keys.expect("free"), ["seat:3:7", "seat:a%3Ab:1"]);
}

/// The clock is read before each poll, as for a single lock.
#[tokio::test]
async fn body_of_set_is_not_polled_after_end() {
    const LEASE: LockOptions = PATIENT.expire(Duration::from_secs(2)).renew(false);
    let locks = TestStore::memory().manager().await;
    assert!(locks.scope(outlive(LEASE)).await.expect_err("the leases have expired").is_lost());
}

#[cache_lock(prefix = "account", keys = [1, 2], options = options)]
async fn outlive(options: LockOptions) -> Result<(), LockError> {
    let mut polls = 0;
    std::future::poll_fn(|context| {
        polls += 1;
        assert_eq!(polls, 1, "it is polled again");
        std::thread::sleep(Duration::from_millis(2100));
        // Wake immediately, so that no other wake-up comes first.
        context.waker().wake_by_ref();
        Poll::<()>::Pending
    })
    .await;
    Ok(())
}

/// The set does not read the waiting list, so the waiter's timer has to mark its record.
async fn waiter_of_free_lock_follows_set_that_took_it() {
    let store = TestStore::redis();
    let here = store.manager().await;
    let there = store.manager().await;
    let server = store.server().expect("it is on Redis");
    server.cli(&["SET", "room", "cl2:elsewhere.1.2:3", "EX", "3600"]);
    let waits = tokio::spawn(async move {
        release(there.acquire("room", &PATIENT).await.expect("it gets its turn")).await;
    });
    wait_until_listed(server, 1).await;

    server.cli(&["DEL", "room"]);
    let set = here.acquire_all(["other", "room"], &PATIENT).await.expect("both are free");
    assert!(!waits.is_finished(), "the set acquires the lock before the waiter retries");

    // A waiter retries after a second, plus up to a sixteenth of jitter.
    sleep(ms(1000) * 17 / 16 + ROUND_TRIP).await;
    assert!(server.cli(&["GET", "room"]).ends_with('+'), "the record is marked");

    assert_eq!(set.release().await.expect("no failure"), ReleaseOutcome::Released);
    assert_eq!(listed(server), [""; 0], "the release grants the lock");

    waits.await.expect("no panic");
    assert_eq!(store.records(), 0);
}

/// The first release finds a mark that its manager did not know of. From then on the manager
/// receives demands.
async fn release_of_demanded_set_costs_one_request() {
    let store = TestStore::redis();
    let here = store.manager().await;
    let there = store.manager().await;
    let server = store.server().expect("it is on Redis");

    for round in 0..4 {
        let set = here.acquire_all(["other", "room"], &PATIENT).await.expect("both are free");
        let token = server.cli(&["GET", "other"]);
        let waiter = there.clone();
        let waits = tokio::spawn(async move { waiter.acquire("room", &PATIENT).await });
        wait_until_listed(server, 1).await;

        // The demand reaches the holder.
        sleep(ROUND_TRIP).await;

        let monitor = Monitor::of(server);
        assert_eq!(set.release().await.expect("no failure"), ReleaseOutcome::Released);

        release(waits.await.expect("no panic").expect("it gets its turn")).await;
        // Only the request without the waiting lists has the token as its first argument.
        let is_extra = monitor.calls(server).iter().any(|call| call.owner == token);
        assert_eq!(is_extra, round == 0, "round {round}");

        let inboxes = || server.cli(&["CLIENT", "LIST"]).matches(" sub=1 ").count();
        eventually("both managers listen", || inboxes() == 2).await;
    }
}

async fn late_release_of_set_leaves_next_holder_alone(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let set = here.acquire_all(["job", "other"], &PATIENT).await.expect("both are free");
    there.force_release("job").await.expect("the store replies").expect("it was held");
    let next = there.acquire("job", &PATIENT).await.expect("it is free");
    assert_eq!(set.release().await.expect("no failure"), ReleaseOutcome::AlreadyExpired);
    assert!(here.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
    assert_eq!(next.release().await.expect("no failure"), ReleaseOutcome::Released);
    assert_eq!(store.records(), 0);
}

/// One fence is ahead of the server's clock, so the locks cannot share a fencing token.
#[tokio::test]
async fn each_lock_of_set_gets_token_above_its_fence() {
    let store = TestStore::redis();
    let (locks, server) = (store.manager().await, store.server().expect("it is on Redis"));
    let all = async || locks.acquire_all([1, 2, 3].map(account), &PATIENT).await;
    let now = all().await.expect("all are free")[0].token().as_i64();
    for ahead in [now + 3_600_000_000, 8_000_000_000_000_000] {
        wait_until_idle(&locks).await;
        server.cli(&["SET", "account:{account:2}:fence", &ahead.to_string()]);
        let set = all().await.expect("all are free");
        assert_eq!(set[1].token().as_i64(), ahead + 1);
        for lock in set.iter() {
            let fence = server.cli(&["GET", &format!("account:{{{}}}:fence", lock.key())]);
            assert_eq!(fence, lock.token().as_i64().to_string());
        }
    }
    // Compared as text, each of these values sorts before the current time.
    for foreign in [format!("{now}0"), format!("{}-abcde", now / 1_000_000 - 1)] {
        wait_until_idle(&locks).await;
        server.cli(&["SET", "account:{account:2}:fence", &foreign]);
        all().await.expect_err("it is no fencing number");
        assert_eq!(server.cli(&["GET", "account:{account:2}:fence"]), foreign);
    }
}

/// The lock that was waited for has another owner token than those before it, and than those after
/// it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_that_waited_releases_each_lock() {
    let store = TestStore::redis();
    let (here, there) = (store.manager().await, store.manager().await);
    let taken = there.acquire(account(3), &PATIENT).await.expect("it is free");
    let waits = tokio::spawn(async move { here.acquire_all((1..=5).map(account), &PATIENT).await });
    let server = store.server().expect("it is on Redis");
    wait_until("the set has the first locks", || server.cli(&["EXISTS", "account:2"]) == "1");
    release(taken).await;
    let set = waits.await.expect("no panic").expect("it gets its turn");
    assert_eq!(set.release().await.expect("no failure"), ReleaseOutcome::Released);
    assert_eq!(store.records(), 0);
}

async fn set_of_fresh_manager_is_retained() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    let options = PATIENT.retain(Duration::from_secs(1));

    // The inbox opens meanwhile.
    for _ in 0..3 {
        let set = locks.acquire_all([1, 2].map(account), &options).await.expect("both are free");
        set.release().await.expect("no failure");
    }
    assert_eq!(locks.stats().reused, 2);
}
