//! The callers of a key's permits share one queue in their manager.

use std::{
    assert_matches,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{Contention, LockError, LockManager, LockOptions, LostReason, SharedGuard};
use futures_util::{FutureExt as _, future::join_all};
use test_support::{Direction, Fault, Proxy, RedisServer, eventually, simulation::ROUND_TRIP};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, guarded, on_each_store_but_quorum},
    timing::{HEAD_START, assert_at_most, assert_within, round_trip, validity},
    waiters::{assert_released, listed, wait_until_idle, wait_until_listed},
};

on_each_store_but_quorum!(
    writer_gets_in_between_hand_overs,
    forced_release_ends_all_permits,
    refusals_name_their_cause,
    shutdown_refuses_the_queue_and_leaves_nothing
);

simulated! {
    without_quorum:
        parked_callers_lose_their_turns,
        callers_are_served_in_order,
        raised_limit_applies_to_earlier_waiters,
        slow_caller_does_not_undo_a_raised_limit,
        lowered_limit_ends_hand_overs,
        expired_permit_is_replaced_while_its_guard_lives;
    alone:
        #[cfg(feature = "heavy")] parked_caller_keeps_no_other_from_a_free_permit,
        #[cfg(feature = "heavy")] overload_is_contention_without_a_script_call_per_caller,
        #[cfg(feature = "heavy")] permits_are_handed_over_without_requests,
        each_manager_waits_once_and_freed_permits_go_round,
        #[cfg(feature = "heavy")] thousand_permits_are_acquired_and_renewed_together,
        renewal_keeps_leases_of_different_lengths_in_order,
        #[cfg(feature = "heavy")] manager_without_channels_gets_turns,
        #[cfg(feature = "heavy")] single_tries_get_the_permits_that_their_manager_gives_back,
        #[cfg(feature = "heavy")] unanswered_request_for_several_permits_is_taken_back;
}

const KEY: &str = "room";
const TICK: Duration = Duration::from_millis(2);

/// It has no timeout, so a last try before the timeout cannot hide that a caller was stuck.
async fn permit(locks: &LockManager, permits: usize) -> SharedGuard {
    let options = PATIENT.timeout(Duration::MAX);
    guarded(locks.acquire_permit(KEY, permits, &options)).await.expect("a permit becomes free")
}

async fn all_permits(locks: &LockManager, permits: usize) -> Vec<SharedGuard> {
    join_all((0..permits).map(|_| permit(locks, permits))).await
}

/// A manager whose pushes arrive from its first request on.
async fn listening(url: &str) -> LockManager {
    let locks = LockManager::connect(url).await.expect("the server runs");
    assert!(locks.receives_pushes().await.expect("the server runs"));
    locks
}

fn scripts(server: &RedisServer) -> u64 {
    server.calls("evalsha") + server.calls("eval")
}

/// Callers that run short sections in a loop.
#[derive(Default)]
struct Load {
    callers: JoinSet<()>,
    sections: Arc<AtomicUsize>,
    has_ended: Arc<AtomicBool>,
}

impl Load {
    fn add(&mut self, locks: &LockManager, callers: usize, permits: usize) {
        for locks in vec![locks.clone(); callers] {
            let (sections, has_ended) = (Arc::clone(&self.sections), Arc::clone(&self.has_ended));
            self.callers.spawn(async move {
                while !has_ended.load(SeqCst) {
                    let _permit = permit(&locks, permits).await;
                    sections.fetch_add(1, SeqCst);
                    sleep(TICK).await;
                }
            });
        }
    }

    async fn wait_for(&self, more: usize) {
        let sections = self.sections.load(SeqCst) + more;
        while self.sections.load(SeqCst) < sections {
            sleep(TICK).await;
        }
    }

    async fn end(self) {
        self.has_ended.store(true, SeqCst);
        self.callers.join_all().await;
    }
}

async fn parked_callers_lose_their_turns(store: TestStore) {
    let locks = store.manager().await;
    let held = all_permits(&locks, 3).await;
    let mut parked = [(); 3].map(|()| Box::pin(locks.acquire_permit(KEY, 3, &PATIENT)));
    assert!(parked.iter_mut().all(|call| call.now_or_never().is_none()));

    let start = Instant::now();
    drop(held);
    drop(all_permits(&locks, 3).await);
    assert_within(start.elapsed(), HEAD_START..=HEAD_START + 3 * round_trip(&store));

    for call in parked {
        drop(call.await.expect("it queues again"));
    }
}

async fn callers_are_served_in_order(store: TestStore) {
    let locks = store.manager().await;
    let served = AtomicUsize::new(0);
    let mut held = all_permits(&locks, 2).await;
    let call = async |number| {
        let _permit = permit(&locks, 2).await;
        assert_eq!(served.fetch_add(1, SeqCst), number);
    };

    let mut calls = pin!(join_all((0..25).map(call)));
    assert!(calls.as_mut().now_or_never().is_none());

    held.pop();
    calls.await;
}

async fn raised_limit_applies_to_earlier_waiters(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let _held = all_permits(&there, 2).await;
    let mut earlier = pin!(join_all((0..5).map(|_| permit(&here, 2))));
    assert!(earlier.as_mut().now_or_never().is_none());

    sleep(ms(50)).await;

    let start = Instant::now();
    let _all = tokio::join!(earlier, permit(&here, 8));
    assert_eq!(start.elapsed(), round_trip(&store));
    assert_eq!(here.holder(KEY).await.expect("it responds").map(|holder| holder.count), Some(8));
}

async fn slow_caller_does_not_undo_a_raised_limit(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let _held = all_permits(&there, 2).await;
    // On a cluster, this opens the connection.
    here.holder(KEY).await.expect("it responds");

    let start = Instant::now();
    let mut slow = pin!(permit(&here, 2));
    assert!(slow.as_mut().now_or_never().is_none());

    // The later caller gets the only free permit once the slow one has missed its turn.
    let later = permit(&here, 3).await;
    assert_within(start.elapsed(), HEAD_START..=HEAD_START + 5 * round_trip(&store));

    let mut next = pin!(permit(&here, 3));
    assert!(next.as_mut().now_or_never().is_none());
    assert!(slow.as_mut().now_or_never().is_none());

    drop(later);
    tokio::join!(async { drop(slow.await) }, async { drop(next.await) });
}

async fn lowered_limit_ends_hand_overs(store: TestStore) {
    let locks = store.manager().await;
    let mut held = all_permits(&locks, 4).await;
    let mut waiter = pin!(permit(&locks, 2));
    assert!(waiter.as_mut().now_or_never().is_none());

    held.truncate(2);
    assert!(tokio::time::timeout(ms(50), &mut waiter).await.is_err());

    let start = Instant::now();
    held.pop();
    drop(waiter.await);
    assert_eq!(start.elapsed(), round_trip(&store));
}

async fn writer_gets_in_between_hand_overs(store: TestStore) {
    let (locks, mut load) = (store.manager().await, Load::default());
    load.add(&locks, 12, 3);
    for writer in [&locks, &store.manager().await] {
        load.wait_for(20).await;
        let _writing = writer.acquire(KEY, &PATIENT).await.expect("the permits make way");
        let sections = load.sections.load(SeqCst);
        sleep(10 * TICK).await;
        assert_eq!(load.sections.load(SeqCst), sections);
    }
    load.end().await;
}

async fn expired_permit_is_replaced_while_its_guard_lives(store: TestStore) {
    let locks = store.manager().await;
    let short = PATIENT.expire(ms(500)).renew(false);
    let expired = locks.acquire_permit(KEY, 1, &short).await.expect("it is free");

    let start = Instant::now();
    let next = permit(&locks, 1).await;
    let waited = start.elapsed();
    assert!((validity(ms(500))..=ms(500)).contains(&waited), "{waited:?}");
    assert!(expired.is_lost());

    drop(expired);
    assert!(locks.try_acquire_permit(KEY, 1, &PATIENT).await.expect("it responds").is_none());
    assert!(!next.is_lost());
}

async fn forced_release_ends_all_permits(store: TestStore) {
    let locks = store.manager().await;
    locks.receives_pushes().await.expect("it responds");
    let held = all_permits(&locks, 3).await;
    let mut waiters = pin!(all_permits(&locks, 3));
    assert!(waiters.as_mut().now_or_never().is_none());
    assert!(store.manager().await.force_release(KEY).await.expect("it responds").is_some());
    assert_eq!(join_all(held.iter().map(SharedGuard::lost)).await, [LostReason::Gone; 3]);
    assert!(!waiters.await.iter().any(SharedGuard::is_lost));
}

async fn refusals_name_their_cause(store: TestStore) {
    #[track_caller]
    fn assert_cause<T>(refused: Result<T, LockError>, expected: Contention, text: &str) {
        let error = refused.map(drop).expect_err("the lock is taken");
        assert_matches!(error, LockError::Contended { cause, .. } if cause == expected);
        assert!(error.to_string().contains(text), "{error}");
    }
    let (here, there) = (store.manager().await, store.manager().await);
    let held = all_permits(&here, 8).await;
    for locks in [&here, &there] {
        let refused = locks.acquire_permit(KEY, 8, &ONCE).await;
        assert_cause(refused, Contention::AllPermits(8), "`room`: all 8 permits are in use");
        assert_cause(locks.acquire(KEY, &ONCE).await, Contention::PermitHolders, "with permits");
    }
    join_all(held.into_iter().map(SharedGuard::release)).await;

    let _reading = here.acquire_read(KEY, &PATIENT).await.expect("it is free");
    assert_cause(there.acquire(KEY, &ONCE).await, Contention::Readers, "is held by readers");
    let mut writer = pin!(there.acquire(KEY, &PATIENT));
    assert!(writer.as_mut().now_or_never().is_none());
    for locks in [&there, &here] {
        while locks.acquire_read(KEY, &ONCE).await.is_ok() {
            sleep(TICK).await;
        }
        let refused = locks.acquire_read(KEY, &ONCE).await;
        assert_cause(refused, Contention::WaitingWriter, "a writer is waiting");
    }
}

async fn shutdown_refuses_the_queue_and_leaves_nothing(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let (ours, theirs) = (permit(&here, 2).await, permit(&there, 2).await);
    let mut waiters = pin!(join_all((0..20).map(|_| here.acquire_permit(KEY, 2, &PATIENT))));
    assert!(waiters.as_mut().now_or_never().is_none());
    let holder = async { assert_eq!({ ours }.lost().await, LostReason::ShutDown) };
    let (refused, (), ()) = tokio::join!(waiters, here.shutdown(), holder);
    assert!(refused.iter().all(|waiter| matches!(waiter, Err(LockError::ShutDown))));
    theirs.release().await.expect("it responds");
    assert_eq!(store.records(), 0);
}

#[cfg(feature = "heavy")]
async fn overload_is_contention_without_a_script_call_per_caller() {
    let server = RedisServer::start();
    let holder = listening(&server.url()).await;
    let mut callers = JoinSet::new();
    let _held = all_permits(&holder, 8).await;

    let before = scripts(&server);
    for _ in 0..4 {
        for locks in vec![listening(&server.url()).await; 1250] {
            let options = LockOptions::new().timeout(Duration::from_secs(2));
            callers.spawn(async move { locks.acquire_permit(KEY, 8, &options).await.map(drop) });
        }
    }

    for refused in callers.join_all().await {
        assert!(refused.as_ref().is_err_and(LockError::is_contended), "{refused:?}");
    }
    assert_eq!(scripts(&server) - before, 4 * 6);
}

#[cfg(feature = "heavy")]
async fn permits_are_handed_over_without_requests() {
    let server = RedisServer::start();
    let locks = listening(&server.url()).await;
    let held = all_permits(&locks, 4).await;
    let mut callers = pin!(join_all((0..2000).map(async |_| drop(permit(&locks, 4).await))));
    assert!(callers.as_mut().now_or_never().is_none());

    let start = Instant::now();
    drop(held);
    callers.await;
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_released(&locks, &server).await;
    assert_eq!(scripts(&server), 14);
}

async fn each_manager_waits_once_and_freed_permits_go_round() {
    let server = RedisServer::start();
    let holder = listening(&server.url()).await;
    let mut held = all_permits(&holder, 4).await;
    let mut callers = JoinSet::new();

    for manager in 0..2 {
        for locks in vec![listening(&server.url()).await; 10] {
            callers.spawn(async move { (manager, permit(&locks, 4).await) });
        }
        wait_until_listed(&server, manager + 1).await;
    }

    let mut served = Vec::new();
    for expected in [0, 1, 0, 1] {
        let start = Instant::now();
        held.pop();
        let (manager, permit) = callers.join_next().await.expect("one waits").expect("no panic");
        assert_eq!((manager, listed(&server).len()), (expected, 2));

        // A release and a claim. The first release also loads its script.
        assert_at_most(start.elapsed(), if served.is_empty() { 3 } else { 2 } * ROUND_TRIP);
        served.push(permit);
    }
}

#[cfg(feature = "heavy")]
async fn thousand_permits_are_acquired_and_renewed_together() {
    let server = RedisServer::start();
    let locks = listening(&server.url()).await;
    let options = PATIENT.expire(Duration::from_secs(4));

    let mut held = Vec::new();
    // At different times, so that their renewals are not due together.
    for _ in 0..10 {
        let calls = join_all((0..100).map(|_| locks.acquire_permit(KEY, 1000, &options)));

        held.extend(calls.await);
        sleep(10 * TICK).await;
    }
    assert_eq!(scripts(&server), 23);

    let reads = server.calls("get");
    sleep(ms(4500)).await;
    // A renewal is due every 1.3 s.
    assert_eq!(server.calls("get") - reads, 3);
    assert!(held.iter().all(|permit| permit.as_ref().is_ok_and(|permit| !permit.is_lost())));

    // The renewals may have raised the connection's limit so far that no release has to queue. So
    // `many_permits` counts the scripts of releases.
    drop(held);
    assert_released(&locks, &server).await;
}

async fn renewal_keeps_leases_of_different_lengths_in_order() {
    let server = RedisServer::start();
    let locks = listening(&server.url()).await;
    let of = |millis| PATIENT.expire(ms(millis));

    let mut held = Vec::new();
    for options in [of(3400), of(60_000), of(3000), of(3200), of(40_000)] {
        held.push(locks.acquire_permit(KEY, 8, &options).await.expect("one is free"));
    }

    let reads = server.calls("get");
    eventually("the short leases are renewed twice", || server.calls("get") >= reads + 2).await;

    let record = server.cli(&["GET", KEY]);
    let ends = record.split(' ').filter_map(|entry| entry.split_once('=')?.1.parse::<u64>().ok());
    let ends: Vec<_> = ends.collect();
    assert!(record.starts_with("cl3:p5,") && ends.len() == 5 && ends.is_sorted(), "{record}");
}

#[cfg(feature = "heavy")]
async fn manager_without_channels_gets_turns() {
    let server = RedisServer::builder().user("silent", "silent", "~* +@all").start();
    let mut load = Load::default();
    for _ in 0..3 {
        load.add(&listening(&server.url()).await, 24, 8);
    }

    let silent = LockManager::connect(&server.url_of_user("silent")).await.expect("it runs");

    for _ in 0..5 {
        load.wait_for(100).await;
        drop(permit(&silent, 8).await);
    }

    load.end().await;
}

#[cfg(feature = "heavy")]
async fn unanswered_request_for_several_permits_is_taken_back() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let holder = listening(&server.url()).await;
    let locks = listening(&server.url_through(proxy.port())).await;
    let writing = holder.acquire(KEY, &PATIENT).await.expect("it is free");

    let mut callers = JoinSet::new();
    for locks in vec![locks.clone(); 5] {
        callers.spawn(async move { permit(&locks, 8).await });
    }

    wait_until_listed(&server, 1).await;
    // The reply to that request still has to arrive.
    sleep(ms(50)).await;

    // The manager's timer sends the next request, since the push is held up too.
    proxy.set(Direction::Replies, Fault::Hold);
    drop(writing);
    eventually("it has five permits", || server.cli(&["GET", KEY]).starts_with("cl3:p5,")).await;

    callers.shutdown().await;
    eventually("they are taken back", || server.cli(&["EXISTS", KEY]) == "0").await;
    proxy.pass();
    wait_until_idle(&locks).await;
}

/// An untaken offer has a timer of 20 ms, with which the replies may coincide.
#[cfg(feature = "heavy")]
async fn parked_caller_keeps_no_other_from_a_free_permit() {
    let server = RedisServer::start();

    for latency in (0..=20).map(ms) {
        let proxy = Proxy::with_latency(server.port(), latency);
        let locks = LockManager::connect(&server.url_through(proxy.port())).await.expect("it runs");
        let key = format!("gateway:{latency:?}");

        let mut parked = pin!(locks.acquire_permit(&*key, 2, &PATIENT));
        assert!(parked.as_mut().now_or_never().is_none());
        sleep(3 * HEAD_START).await;

        let start = Instant::now();
        let _permit =
            locks.acquire_permit(&*key, 2, &ONCE.expire(ms(5000))).await.expect("one is free");
        assert!(start.elapsed() <= ROUND_TRIP + 2 * latency, "{latency:?}: {:?}", start.elapsed());
    }
}

/// The server refuses the first releases with `NOSCRIPT`, so they are sent again, behind later
/// requests. The sections are too long for a hand-over.
#[cfg(feature = "heavy")]
async fn single_tries_get_the_permits_that_their_manager_gives_back() {
    const PERMITS: u64 = 8;

    for stagger in 0..4 {
        let server = RedisServer::start();
        let proxy = Proxy::with_latency(server.port(), Duration::ZERO);
        let locks = LockManager::connect(&server.url_through(proxy.port())).await.expect("it runs");

        let caller = async |number| {
            sleep(ms(number * stagger)).await;
            for round in 0..12 {
                let permit = locks.acquire_permit(KEY, PERMITS as usize, &ONCE).await;
                let _permit = permit.unwrap_or_else(|error| panic!("{stagger} ms: {error}"));
                sleep(ms(120 + number * round % 3 * (stagger % 2))).await;
            }
        };
        join_all((0..PERMITS).map(caller)).await;
    }
}
