//! A lease is extended for as long as it is held, and no longer.

use cache_lock::{LockGuard, LockKey, LockManager, LostReason, ReleaseOutcome};
use futures_util::future::try_join_all;
use test_support::{RedisServer, eventually, simulation::ROUND_TRIP};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use crate::common::{
    leases::{EXPIRE, RENEWED, extensions},
    simulated::{ms, simulated},
    store::{PATIENT, SHORT, SHORT_LEASE, TestStore, expired, loss, release},
    timing::{round_trip, validity, warm_manager, warm_up},
    waiters::wait_until_idle,
};

simulated! {
    each_store:
        body_longer_than_its_lease_keeps_it,
        without_renewal_lease_ends,
        manual_extension_counts,
        manual_extension_and_renewal_go_together,
        #[cfg(feature = "heavy")] many_leases_stay_held,
        leases_that_end_while_they_are_renewed_leave_nothing;
    alone:
        #[cfg(feature = "heavy")] renewal_ends_with_release,
        record_that_is_gone_is_noticed,
        first_mismatch_is_final;
}

async fn body_longer_than_its_lease_keeps_it(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let body = async |lock: &LockGuard| {
        sleep(3 * EXPIRE / 2).await;
        assert!(!lock.is_lost());

        there.try_acquire("job", &PATIENT).await.expect("no failure").is_none()
    };
    assert!(here.run("job", &RENEWED, body).await.expect("held to the end"), "exclusive");
    assert!(there.try_acquire("job", &PATIENT).await.expect("no failure").is_some());
}

async fn without_renewal_lease_ends(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let body = async |_: &LockGuard| std::future::pending::<()>().await;
    let start = Instant::now();
    let error = here.run("job", &SHORT_LEASE, body).await.expect_err("the body has no end");
    assert_eq!(start.elapsed(), validity(SHORT) + round_trip(&store), "it waits for its release");
    assert_eq!(loss(&error), Some(LostReason::Expired));

    there.acquire("job", &PATIENT).await.expect("free").release().await.expect("no failure");
}

async fn manual_extension_counts(store: TestStore) {
    let locks = warm_manager(&store).await;
    let guard = locks.acquire("job", &RENEWED.renew(false)).await.expect("free");

    let start = Instant::now();
    guard.extend(2 * EXPIRE).await.expect("held");
    sleep(EXPIRE).await;
    assert!(!guard.is_lost(), "its first end is past");
    assert_eq!(guard.lost().await, LostReason::Expired, "and its second one is noticed");
    assert_eq!(start.elapsed(), validity(2 * EXPIRE));
}

async fn manual_extension_and_renewal_go_together(store: TestStore) {
    let locks = warm_manager(&store).await;
    let guard = locks.acquire("job", &RENEWED).await.expect("free");

    guard.extend(2 * EXPIRE).await.expect("held");
    assert_eq!(guard.remaining(), validity(2 * EXPIRE) - round_trip(&store));

    sleep(5 * EXPIRE / 2).await;
    assert!(!guard.is_lost(), "renewal goes on from where the extension ends");
    assert_eq!(guard.release().await.expect("no failure"), ReleaseOutcome::Released);
}

async fn wait_until_released(store: &TestStore, locks: &LockManager) {
    wait_until_idle(locks).await;
    assert_eq!(store.records(), 0);

    if let Some(server) = store.server() {
        assert_eq!(expired(server), 0, "the records were released before their leases ended");
    }
}

#[cfg(feature = "heavy")]
async fn many_leases_stay_held(store: TestStore) {
    const LEASES: usize = 2000;
    let locks = store.manager().await;

    let keys = (0..LEASES).map(|number| LockKey::new("item").part(number));
    let guards = try_join_all(keys.map(|key| locks.acquire(key, &RENEWED))).await.expect("free");
    assert_eq!(locks.in_hand().leases, LEASES);

    sleep(3 * EXPIRE / 2).await;
    let lost = guards.iter().filter(|guard| guard.is_lost()).count();
    assert_eq!((lost, store.records()), (0, LEASES));

    let start = Instant::now();
    drop(guards);
    wait_until_released(&store, &locks).await;
    assert!(start.elapsed() < EXPIRE / 2, "no lease has had the time to expire");
}

/// Releases locks at every stage of a renewal.
async fn leases_that_end_while_they_are_renewed_leave_nothing(store: TestStore) {
    let expire = ms(150);
    let locks = store.manager().await;
    let options = PATIENT.expire(expire);
    let mut tasks = JoinSet::new();

    for number in 0..200_u64 {
        let locks = locks.clone();
        tasks.spawn(async move {
            let key = LockKey::new("item").part(number);
            let guard = locks.acquire(key, &options).await.expect("free");

            // From 10 ms before the renewal is due until 9 ms after that.
            let requested_at = Instant::now() + guard.remaining() - validity(expire);
            sleep_until(requested_at + expire / 3 - ms(10) + ms(number / 10)).await;
            if number % 2 == 0 {
                release(guard).await;
            }
        });
    }

    tasks.join_all().await;
    let start = Instant::now();
    wait_until_released(&store, &locks).await;
    assert!(start.elapsed() < expire / 3, "no lease has had the time to expire");
}

#[cfg(feature = "heavy")]
async fn renewal_ends_with_release() {
    for drops in [false, true] {
        let server = RedisServer::start();
        let locks = LockManager::connect(&server.url()).await.expect("the server is there");
        let guard = locks.acquire("job", &RENEWED).await.expect("free");
        eventually("it is renewed", || extensions(&server) > 0).await;

        if drops {
            drop(guard);
        } else {
            release(guard).await;
        }
        eventually("it is released", || locks.in_hand().tasks == 0).await;

        server.cli(&["CONFIG", "RESETSTAT"]);
        sleep(EXPIRE).await;
        assert_eq!(server.calls("evalsha"), 0, "no request for a released lock");
        assert_eq!(locks.in_hand().leases, 0);
    }
}

async fn record_that_is_gone_is_noticed() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server is there");
    warm_up(&locks).await;

    let body = async |_: &LockGuard| {
        server.cli(&["DEL", "job"]);

        std::future::pending::<()>().await;
    };

    let options = PATIENT.expire(SHORT);
    let start = Instant::now();
    let error = locks.run("job", &options, body).await.expect_err("the body has no end");
    assert_eq!(start.elapsed(), SHORT / 3 + ROUND_TRIP);
    assert_eq!(loss(&error), Some(LostReason::Gone));
    assert_eq!(server.cli(&["EXISTS", "job"]), "0", "it is not made again");
}

async fn first_mismatch_is_final() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server is there");
    let guard = locks.acquire("job", &RENEWED).await.expect("free");
    let token = server.cli(&["GET", "job"]);

    server.cli(&["SET", "job", "foreign", "PX", "600000"]);
    assert_eq!(guard.lost().await, LostReason::Gone);
    assert_eq!(server.cli(&["GET", "job"]), "foreign");

    // The lease stays lost even if the record is restored.
    server.cli(&["SET", "job", &token, "PX", "600000"]);
    server.cli(&["CONFIG", "RESETSTAT"]);
    sleep(EXPIRE).await;
    assert_eq!(guard.lost().await, LostReason::Gone);

    drop(guard);
    sleep(ms(100)).await;
    assert_eq!(server.calls("evalsha"), 0, "a lost lease sends no requests");
}
