//! `max_hold`, the limit on renewals.

use std::{
    cell::Cell,
    future::pending,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{LockGuard, LockManager, LockOptions, LostReason, OnLost};
use futures_util::FutureExt as _;
use test_support::{Direction, Fault, eventually, simulation::ROUND_TRIP};
use tokio::time::{Instant, advance, sleep, timeout};

use crate::common::{
    leases::{EXPIRE, RENEWED, extensions},
    proxied::behind_proxy,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, loss},
    timing::{SECOND, assert_within, first_script_call, pttl_of, validity, warm_manager, warm_up},
};

simulated! {
    each_store:
        hold_ends_at_its_bound,
        write_that_is_on_its_way_is_not_lost,
        hung_job_keeps_only_the_delay,
        parked_body_frees_its_key_after_the_delay,
        drop_just_before_the_bound_has_the_whole_delay,
        lease_without_renewal_has_no_delay,
        bound_of_one_lease_is_one_lease;
    alone:
        lease_that_expires_in_a_freeze_has_not_reached_its_bound,
        record_ends_at_bound,
        slow_renewal_does_not_pass_bound;
}

async fn hold_ends_at_its_bound(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let max_hold = 2 * EXPIRE;
    let mut renewed = false;
    let body = async |lock: &LockGuard| {
        let held_from = Instant::now();

        loop {
            let now = Instant::now();
            let remaining = lock.remaining();
            assert!(now + remaining <= held_from + max_hold, "it would be held for too long");

            renewed |= now + remaining > held_from + EXPIRE;
            sleep(ms(5)).await;
        }
    };

    let start = Instant::now();
    let error = here.run("job", &RENEWED.max_hold(max_hold), body).await;
    let error = error.expect_err("the body has no end");
    // The call also waits for the request that begins the lock delay.
    assert_within(start.elapsed(), max_hold..=max_hold + first_script_call(&store));
    assert_eq!(loss(&error), Some(LostReason::MaxHold));
    assert!(renewed, "until then it was renewed");

    drop(there.acquire("job", &PATIENT).await.expect("it is free"));
}

/// Each write arrives after 300 ms, even if its body has been dropped.
async fn write_that_is_on_its_way_is_not_lost(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let counter = Arc::new(AtomicU32::new(0));
    let sent = Cell::new(0);

    let increment = async || {
        let counter = Arc::clone(&counter);
        let value = counter.load(SeqCst) + 1;
        sent.update(|sent| sent + 1);

        let write = sleep(ms(300)).map(move |()| counter.store(value, SeqCst));
        tokio::spawn(write).await.expect("no panic");
    };
    let endless = async |_: &_| loop {
        increment().await
    };

    let options = PATIENT.expire(SECOND).max_hold(SECOND);
    let next = sleep(ms(100)).then(|()| there.run("job", &PATIENT, async |_| increment().await));
    let (first, next) = tokio::join!(biased; here.run("job", &options, endless), next);

    assert_eq!(loss(&first.expect_err("it has no end")), Some(LostReason::MaxHold));
    next.expect("it gets the lock");
    assert_eq!(counter.load(SeqCst), sent.get());
}

const BOUNDED: LockOptions = PATIENT.expire(SECOND).max_hold(ms(2000));

async fn assert_free_after(locks: &LockManager, time: Duration) {
    let waited = locks.acquire("job", &PATIENT).await.expect("it is released").waited();
    assert_within(waited, time.saturating_sub(ms(20))..=time + ms(160));
}

async fn hung_job_keeps_only_the_delay(store: TestStore) {
    let locks = warm_manager(&store).await;

    let options = BOUNDED.hold_at_least(30 * SECOND);
    locks.run("job", &options, async |_| pending::<()>().await).await.expect_err("it hangs");
    assert_eq!(locks.stats().lost, 1);

    assert_free_after(&locks, SECOND).await;
}

async fn parked_body_frees_its_key_after_the_delay(store: TestStore) {
    let locks = warm_manager(&store).await;

    let mut call = pin!(locks.run("job", &BOUNDED, async |_| pending::<()>().await));
    assert!(timeout(ms(100), &mut call).await.is_err());

    sleep(ms(1950)).await;
    assert_eq!(locks.stats().lost, 1, "the loss counts at `max_hold`");
    assert_free_after(&locks, ms(950)).await;
    assert_eq!(loss(&call.await.expect_err("it is lost")), Some(LostReason::MaxHold));
}

async fn drop_just_before_the_bound_has_the_whole_delay(store: TestStore) {
    let locks = warm_manager(&store).await;

    for on_lost in [OnLost::Cancel, OnLost::Finish] {
        let options = BOUNDED.on_lost(on_lost);
        let call = locks.run("job", &options, async |_| pending::<()>().await);
        assert!(timeout(ms(1900), call).await.is_err());

        assert_free_after(&locks, SECOND).await;
    }
}

async fn lease_without_renewal_has_no_delay(store: TestStore) {
    let locks = warm_manager(&store).await;

    let options = PATIENT.expire(SECOND).renew(false);
    let error = locks.run("job", &options, async |_| pending::<()>().await).await;
    assert_eq!(loss(&error.expect_err("it hangs")), Some(LostReason::Expired));

    assert_free_after(&locks, Duration::ZERO).await;
}

async fn bound_of_one_lease_is_one_lease(store: TestStore) {
    let locks = warm_manager(&store).await;
    let expire = ms(200);
    let before = store.server().map(extensions);

    let start = Instant::now();
    let guard = locks.acquire("job", &PATIENT.expire(expire).max_hold(expire)).await;
    assert_eq!(guard.expect("free").lost().await, LostReason::MaxHold);
    assert_eq!(start.elapsed(), validity(expire));

    assert_eq!(store.server().map(extensions), before);
}

async fn lease_that_expires_in_a_freeze_has_not_reached_its_bound() {
    let locks = LockManager::in_memory();
    let guard = locks.acquire("job", &BOUNDED).await.expect("it is free");

    advance(5 * SECOND).await;
    assert_eq!(guard.lost().await, LostReason::Expired);
}

/// The record on the server outlasts `max_hold` by at most the latency of the request that extended
/// it.
async fn record_ends_at_bound() {
    let (server, _proxy, locks) = behind_proxy().await;
    warm_up(&locks).await;
    let expire = ms(9000);
    let max_hold = expire + ms(300);

    let start = Instant::now();
    let _guard =
        locks.acquire("job", &PATIENT.expire(expire).max_hold(max_hold)).await.expect("free");
    sleep(expire / 2).await;
    assert_eq!(start.elapsed() + pttl_of(&server, "job"), max_hold + ROUND_TRIP / 2);
}

/// A renewal that waits for its connection is sent some time after its lease length was computed.
async fn slow_renewal_does_not_pass_bound() {
    let (server, proxy, locks) = behind_proxy().await;
    let expire = Duration::from_secs(6);
    let max_hold = expire + ms(500);
    let options = PATIENT.expire(expire).max_hold(max_hold);
    let guard = locks.acquire("job", &options).await.expect("free");
    let held_from = Instant::now();

    // The first renewal has to open its connection.
    proxy.set(Direction::Replies, Fault::Delay(ms(250)));
    eventually("it is renewed", || {
        extensions(&server) > 0 && (locks.in_hand().tasks == 0 || guard.is_lost())
    })
    .await;
    let now = Instant::now();
    let remaining = guard.remaining();
    assert!(now + remaining > held_from + expire, "it was renewed");
    assert!(now + remaining <= held_from + max_hold, "{:?}", now + remaining - held_from);
}
