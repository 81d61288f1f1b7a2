//! Flights whose repetition is harmless, as those of a cache, during and after an outage.

use std::{assert_matches, time::Duration};

use cache_lock::{
    BackendErrorKind, LockError, LockManager, MemoryStore, SingleFlight, SingleFlightError,
    single_flight::{Kind, Recorded},
};
use futures_util::future::join_all;
use test_support::{Cluster, Fault, Proxy, RedisServer};
use tokio::time::{Instant, sleep, timeout};

use super::{Failed, HOUR, Work, call, is_contended};
use crate::common::{
    log::Log,
    proxied::{behind_proxy, connect_through},
    simulated::{ms, simulated},
    store::{PATIENT, TestStore},
    timing::{ATTEMPT, assert_within},
};

simulated! {
    alone:
        dropped_computation_warns_only_if_it_is_not_repeatable,
        process_computes_once_for_its_callers_in_an_outage,
        known_outage_delays_no_key,
        flight_returns_to_normal_after_the_outage,
        outage_ends_a_long_wait_for_the_lock,
        full_server_serves_hits_and_misses,
        failed_write_is_not_retried,
        outage_of_one_node_leaves_the_others_in_use,
        quorum_is_used_again_after_its_outage,
        fenced_flight_still_needs_its_lock,
        denial_is_still_an_error,
        lost_lock_is_still_an_error,
        process_computes_once_beside_a_holder_that_does_not_finish,
        waiter_behind_a_hung_computation_gets_contended,
        waiters_get_the_record_of_a_slow_holder,
        lone_caller_does_not_watch_a_slow_holder,
        #[cfg(feature = "heavy")] views_are_served_in_a_lasting_overload,
        #[cfg(feature = "heavy")] burst_is_no_outage,
        late_second_request_is_no_outage,
        flight_computes_during_and_after_a_drain,
        caller_that_joins_late_gets_a_new_unrecordable_value,
        computation_without_the_server_cannot_wait_for_itself,
        drain_waits_for_a_computation_without_the_server;
}

/// Both have the default `timeout` of 2 s.
const IN_TURN: SingleFlight = SingleFlight::new().repeatable();
/// The options from docs/single-flight.md.
const CACHE: SingleFlight<Recorded> = SingleFlight::new().record(HOUR).repeatable();

const TIMEOUT: Duration = ms(2000);

async fn value<K: Kind<usize>>(
    locks: &LockManager,
    key: &str,
    options: SingleFlight<K>,
    computed: usize,
) -> Option<usize> {
    locks.single_flight(key, &options, async || Ok::<_, Failed>(computed)).await.ok()
}

fn failed_manager() -> LockManager {
    let store = MemoryStore::new();
    store.fail();
    LockManager::builder().in_memory(store).expect("the settings are valid")
}

async fn process_computes_once_for_its_callers_in_an_outage() {
    async fn check<K: Kind<usize>>(options: SingleFlight<K>, is_silent: bool) {
        let (_server, proxy, locks) = behind_proxy().await;
        if is_silent {
            proxy.set_both(Fault::Swallow)
        } else {
            proxy.refuse()
        }

        // With the time that it takes to notice a silent server, this exceeds the `timeout`.
        let work = Work::that_is_done();
        let compute = async || {
            sleep(ms(1900)).await;
            work.compute().await
        };
        let outcomes = join_all((0..20).map(|_| locks.single_flight("room", &options, compute)));

        for outcome in outcomes.await {
            assert_matches!(outcome, Ok(1));
        }
        assert_eq!(work.begun(), 1);
    }

    for is_silent in [false, true] {
        check(CACHE, is_silent).await;
        check(IN_TURN, is_silent).await;
    }
}

async fn known_outage_delays_no_key() {
    let log = Log::record();
    let (_server, proxy, locks) = behind_proxy().await;
    proxy.set_both(Fault::Swallow);

    let start = Instant::now();
    assert_eq!(value(&locks, "room", CACHE, 1).await, Some(1));
    assert_within(start.elapsed(), ATTEMPT..=ATTEMPT + ms(10));

    for number in 0..50 {
        let key = format!("room:{number}");
        let start = Instant::now();
        assert_eq!(value(&locks, &key, CACHE, number).await, Some(number));
        assert_eq!(value(&locks, &key, IN_TURN, number).await, Some(number));
        assert_eq!(start.elapsed(), Duration::ZERO);

        sleep(ms(130)).await;
    }

    assert_eq!(log.matching(|record| record.message().contains("without the server")).len(), 1);
}

async fn flight_returns_to_normal_after_the_outage() {
    let (server, proxy, locks) = behind_proxy().await;
    assert_eq!(value(&locks, "room", CACHE, 1).await, Some(1));

    for round in 0..2 {
        proxy.refuse();
        assert_eq!(value(&locks, "room", CACHE, 2).await, Some(2));
        sleep(ms(30_000)).await;
        assert_eq!(value(&locks, "room", CACHE, 3).await, Some(3));

        proxy.pass();
        sleep(ms(2000)).await;
        assert_eq!(value(&locks, "room", CACHE, 4).await, Some(1));

        let key = format!("house{round}");
        assert_eq!(value(&locks, &key, CACHE, 5).await, Some(5));
        assert_eq!(server.cli(&["GET", &format!("{key}:{{{key}}}:result")]), "5");
    }
}

async fn outage_ends_a_long_wait_for_the_lock() {
    let (server, proxy, locks) = behind_proxy().await;
    let other = LockManager::connect(&server.url()).await.expect("the server runs");
    let _held = other.acquire("room", &PATIENT).await.expect("it is free");

    let waiting = tokio::spawn(call(locks, CACHE.lock(PATIENT), Work::that_is_done()));
    sleep(ms(5000)).await;
    assert!(!waiting.is_finished());

    proxy.refuse();
    let start = Instant::now();
    assert_eq!(waiting.await.expect("no panic").ok(), Some(1));
    assert!(start.elapsed() < ms(2000), "{:?}", start.elapsed());
}

async fn full_server_serves_hits_and_misses() {
    let server = RedisServer::builder().config("maxmemory-policy", "noeviction").start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    assert_eq!(value(&locks, "room", CACHE, 1).await, Some(1));
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);

    let start = Instant::now();
    assert_eq!(value(&locks, "house", CACHE, 2).await, Some(2));
    assert!(start.elapsed() <= ms(10), "{:?}", start.elapsed());
    assert_eq!(value(&locks, "room", CACHE, 3).await, Some(1));
}

async fn failed_write_is_not_retried() {
    let server = RedisServer::builder().config("maxmemory-policy", "noeviction").start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let fill = async || Ok::<_, LockError>(server.cli(&["CONFIG", "SET", "maxmemory", "1"]));

    locks.single_flight("room", &CACHE, fill).await.expect("the value is returned");

    assert_eq!(server.cli(&["EXISTS", "room", "room:{room}:result"]), "0");
}

async fn outage_of_one_node_leaves_the_others_in_use() {
    let cluster = Cluster::from_stock();
    let locks = LockManager::connect(&cluster.url()).await.expect("the cluster runs");
    let keys = cluster.key_on_each_primary("room");
    for key in &keys {
        assert_eq!(value(&locks, key, CACHE, 1).await, Some(1));
    }

    let node = cluster.primary(cluster.slot(&keys[1]));
    node.stop();
    assert_eq!(value(&locks, &keys[1], CACHE, 2).await, Some(2));
    assert_eq!(value(&locks, &keys[0], CACHE, 2).await, Some(1));

    let start = Instant::now();
    assert_eq!(value(&locks, &keys[1], CACHE, 3).await, Some(3));
    assert_eq!(start.elapsed(), Duration::ZERO);
    node.cont();
}

async fn quorum_is_used_again_after_its_outage() {
    let store = TestStore::quorum();
    let locks = store.manager().await;
    let TestStore::Quorum(servers) = &store else { unreachable!() };
    let has_lock = async || {
        let held = servers.iter().filter(|server| server.cli(&["EXISTS", "house"]) == "1");
        Ok::<_, Failed>(held.count() >= 2)
    };

    servers[0].stop();
    servers[1].stop();
    assert_eq!(value(&locks, "room", IN_TURN, 1).await, Some(1));
    sleep(ms(3000)).await;

    let start = Instant::now();
    assert_eq!(value(&locks, "room", IN_TURN, 2).await, Some(2));
    assert_eq!(start.elapsed(), Duration::ZERO);

    servers[0].cont();
    servers[1].cont();
    sleep(ms(3000)).await;
    assert_eq!(locks.single_flight("house", &IN_TURN, has_lock).await.ok(), Some(true));
}

async fn fenced_flight_still_needs_its_lock() {
    let locks = failed_manager();
    assert_eq!(value(&locks, "room", CACHE, 1).await, Some(1));

    let work = Work::that_is_done();
    let recorded = locks.single_flight_fenced("room", &CACHE, async |_| work.compute().await).await;
    let locked = locks.single_flight_fenced("room", &IN_TURN, async |_| work.compute().await).await;

    for outcome in [recorded, locked] {
        assert_matches!(outcome, Err(SingleFlightError::Lock(LockError::Backend { .. })));
    }
    assert_eq!(work.begun(), 0);
}

async fn denial_is_still_an_error() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let work = Work::that_is_done();

    server.cli(&["ACL", "SETUSER", "default", "resetkeys"]);
    let outcome = call(locks, CACHE, work.clone()).await;
    let Err(SingleFlightError::Lock(LockError::Backend { source, .. })) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(source.kind(), BackendErrorKind::Denied);
    assert_eq!(work.begun(), 0);
}

async fn lost_lock_is_still_an_error() {
    let locks = LockManager::in_memory();
    let computing = tokio::spawn(call(locks.clone(), CACHE, Work::that_waits()));
    sleep(ms(10)).await;

    locks.force_release("room").await.expect("no failure").expect("it was held");
    let outcome = computing.await.expect("no panic");
    assert_matches!(outcome, Err(SingleFlightError::Lock(LockError::Lost { .. })));
}

async fn process_computes_once_beside_a_holder_that_does_not_finish() {
    async fn check<K: Kind<usize>>(options: SingleFlight<K>) {
        let store = TestStore::redis();
        let (locks, paused) = (store.manager().await, store.manager().await);
        let _held = paused.acquire("room", &PATIENT).await.expect("it is free");

        let work = Work::that_is_done();
        let compute = async || {
            sleep(ms(1900)).await;
            work.compute().await
        };
        let start = Instant::now();
        let outcomes = join_all((0..20).map(|_| locks.single_flight("room", &options, compute)));

        for outcome in outcomes.await {
            assert_matches!(outcome, Ok(1));
        }
        assert_within(start.elapsed(), ms(3900)..=ms(3950));
    }

    check(CACHE).await;
    check(IN_TURN).await;
}

async fn waiter_behind_a_hung_computation_gets_contended() {
    for locks in [LockManager::in_memory(), failed_manager()] {
        let work = Work::that_waits();
        let _hung = tokio::spawn(call(locks.clone(), CACHE, work.clone()));
        sleep(ms(10)).await;

        let start = Instant::now();
        assert!(is_contended(&call(locks, CACHE, work.clone()).await));
        assert_within(start.elapsed(), TIMEOUT * 2..=TIMEOUT * 2 + ms(10));
        assert_eq!(work.begun(), 1);
    }
}

/// This process gives up on the lock after 2 s, and its own computation ends after 7 s.
async fn waiters_get_the_record_of_a_slow_holder() {
    let store = TestStore::redis();
    let (locks, other) = (store.manager().await, store.manager().await);
    let start = Instant::now();

    let view = async |locks: &LockManager, at: u64, computed: usize| {
        sleep(ms(at)).await;
        let compute = async || {
            sleep(ms(5000)).await;
            Ok::<_, Failed>(computed)
        };
        (locks.single_flight("room", &CACHE, compute).await.ok(), start.elapsed())
    };

    let waiters = join_all((15..70).map(|tenth| view(&locks, tenth * 100, 3)));
    let (holder, leader, waiters) = tokio::join!(view(&other, 0, 1), view(&locks, 50, 2), waiters);
    assert_eq!((holder.0, leader.0), (Some(1), Some(2)));

    for ((value, ended), tenth) in waiters.into_iter().zip(15..) {
        assert_eq!(value, Some(1), "the call at {tenth}00 ms");
        assert!(ended <= ms(5120).max(ms(tenth * 100 + 20)), "{tenth}00 ms: {ended:?}");
    }
}

async fn lone_caller_does_not_watch_a_slow_holder() {
    let (server, proxy, locks) = behind_proxy().await;
    let holder = LockManager::connect(&server.url()).await.expect("it runs");
    let _held = holder.acquire("room", &PATIENT).await.expect("it is free");

    let requests = async || {
        sleep(ms(100)).await;
        let before = proxy.commands();
        sleep(ms(3000)).await;
        Ok::<_, Failed>(proxy.commands() - before)
    };
    assert_eq!(locks.single_flight("room", &CACHE, requests).await.ok(), Some(0));
}

/// The views need four times what the link carries, and a client waits for 1.5 s.
#[cfg(feature = "heavy")]
async fn views_are_served_in_a_lasting_overload() {
    let server = RedisServer::start();
    let view = async |locks: &LockManager, page: u64| {
        let compute = async || Ok::<_, Failed>("x".repeat(80_000));
        locks.single_flight(format!("page:{page}"), &CACHE, compute).await.is_ok()
    };

    let writer = LockManager::connect(&server.url()).await.expect("it runs");
    join_all((0..480).map(|page| view(&writer, page))).await;

    let link = Proxy::with_bandwidth(server.port(), 800_000);
    let locks = connect_through(&server, &link).await;
    let client = async |page| {
        sleep(ms(25 * page)).await;
        timeout(ms(1500), view(&locks, page)).await == Ok(true)
    };

    let outcomes = join_all((0..480).map(client)).await;
    let served = outcomes[160..].iter().filter(|&&is_served| is_served).count();
    assert!(served >= 300, "{served} of 320");
}

/// The values need 4 s on this link, which is several attempts.
#[cfg(feature = "heavy")]
async fn burst_is_no_outage() {
    let server = RedisServer::start();
    let link = Proxy::with_bandwidth(server.port(), 5_000_000);
    let options = CACHE.lock(PATIENT.timeout(ms(30_000)));
    let work = Work::that_is_done();

    let view_all = async |locks: LockManager| {
        let compute = async || work.compute().await.map(|_| "x".repeat(100_000));
        let views =
            (0..200).map(|page| locks.single_flight(format!("page:{page}"), &options, compute));
        assert!(join_all(views).await.iter().all(Result::is_ok));
    };

    view_all(LockManager::connect(&server.url()).await.expect("it runs")).await;
    view_all(connect_through(&server, &link).await).await;
    assert_eq!(work.begun(), 200);
}

/// A large value takes a second request, and the two take longer than one attempt.
async fn late_second_request_is_no_outage() {
    let server = RedisServer::start();
    let writer = LockManager::connect(&server.url()).await.expect("it runs");
    let large = async || Ok::<_, Failed>("x".repeat(100_000));
    writer.single_flight("large", &CACHE, large).await.expect("it computes");

    let link = Proxy::with_latency(server.port(), ms(300));
    let locks = connect_through(&server, &link).await;

    let read = locks.single_flight("large", &CACHE, async || Ok::<_, Failed>(String::new()));
    assert_eq!(read.await.expect("it is recorded").len(), 100_000);
}

async fn flight_computes_during_and_after_a_drain() {
    let locks = LockManager::in_memory();
    assert_eq!(value(&locks, "house", CACHE, 1).await, Some(1));
    let guard = locks.acquire("job", &PATIENT).await.expect("it is free");

    let check = async || {
        assert_eq!(value(&locks, "house", CACHE, 2).await, Some(1));

        let work = Work::that_is_done();
        let compute = async || {
            sleep(ms(10)).await;
            work.compute().await
        };
        let outcomes = join_all((0..5).map(|_| locks.single_flight("room", &CACHE, compute))).await;
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Ok(1))), "{outcomes:?}");
    };

    // The drain must not wait for this computation, which never ends.
    let during = async {
        check().await;
        let hung = tokio::spawn(call(locks.clone(), IN_TURN.lock(PATIENT), Work::that_waits()));
        sleep(ms(10)).await;
        hung.abort_handle()
    };
    let (interrupted, ()) = tokio::join!(biased; locks.drain(ms(25_000)), async {
        let hung = during.await;
        drop(guard);
        sleep(ms(100)).await;
        assert!(!hung.is_finished());
        hung.abort();
    });

    assert_eq!(interrupted, 0);
    check().await;
}

/// Without a write, the process cannot know whether the value was invalidated before that call.
async fn caller_that_joins_late_gets_a_new_unrecordable_value() {
    let (locks, work) = (LockManager::in_memory(), Work::that_waits());
    let options = CACHE.max_size(0);

    // The guards make both callers of a pair wait until their computation begins.
    let guard = locks.lock("room").await.expect("it is free");
    let early = [(); 2].map(|()| tokio::spawn(super::calling(&locks, options, &work)));
    drop(guard);
    sleep(ms(10)).await;
    assert_eq!(work.begun(), 1);

    let late = [(); 2].map(|()| tokio::spawn(super::calling(&locks, options, &work)));
    let (guard, ()) = tokio::join!(biased; locks.lock("room"), async { work.let_go() });
    sleep(ms(10)).await;
    drop(guard.expect("the computation ends"));

    let outcomes = join_all(early.into_iter().chain(late)).await;
    let values = Vec::from_iter(outcomes.into_iter().map(|it| it.expect("no panic").ok()));
    assert_eq!(values, [1, 1, 2, 2].map(Some));
}

async fn computation_without_the_server_cannot_wait_for_itself() {
    let locks = failed_manager();

    let outer = async || {
        let inner = call(locks.clone(), CACHE, Work::that_is_done()).await;
        assert_matches!(inner, Err(SingleFlightError::Lock(LockError::Nested { .. })));
        Ok::<usize, Failed>(7)
    };

    assert_eq!(locks.single_flight("room", &CACHE, outer).await.ok(), Some(7));
}

async fn drain_waits_for_a_computation_without_the_server() {
    let locks = failed_manager();
    let work = Work::that_waits();
    let computing = tokio::spawn(call(locks.clone(), CACHE, work.clone()));
    sleep(ms(100)).await;

    let finish = async {
        sleep(ms(5000)).await;
        work.let_go();
    };
    assert_eq!(tokio::join!(biased; locks.drain(ms(25_000)), finish).0, 0);
    assert_eq!(computing.await.expect("no panic").ok(), Some(1));
}

async fn dropped_computation_warns_only_if_it_is_not_repeatable() {
    let log = Log::record();

    for (options, warnings) in [(super::LOCKED.repeatable(), 0), (super::LOCKED, 1)] {
        let work = Work::that_waits();
        let locks = LockManager::in_memory();
        drop(super::calling(&locks, options, &work));
        sleep(ms(10)).await;

        assert_eq!(work.begun(), 1);
        assert_eq!(
            log.matching(|record| record.message().contains("dropped before its end")).len(),
            warnings
        );
    }
}
