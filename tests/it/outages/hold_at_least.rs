//! A section with `hold_at_least` that ends during an outage: who waits for the retries, for how
//! long, and what is logged.

use std::{assert_matches, time::Duration};

use cache_lock::{LockError, LockManager, LockOptions, MemoryStore, ReleaseOutcome};
use test_support::{Direction, Fault, Proxy, RedisServer, quorum_url, simulation::ROUND_TRIP};
use tokio::time::{Instant, sleep};

use crate::common::{
    log::Log,
    proxied::behind_proxy,
    simulated::{ms, simulated},
    timing::{ATTEMPT, assert_within, pttl_of, validity},
};

simulated! {
    alone:
        call_waits_while_its_lease_lasts_for_at_most_30_s,
        retry_follows_the_end_of_a_long_outage_at_once,
        lost_reply_causes_no_warning,
        lost_record_causes_a_warning,
        full_server_neither_delays_nor_warns,
        drain_waits_within_its_grace,
        call_waits_for_a_quorum,
        failed_minority_does_not_prolong_the_hold,
        call_waits_for_a_failed_memory_store,
        later_calls_report_the_outage_and_not_contention,
        lock_that_is_kept_after_an_outage_is_reported_as_taken,
        ticket_does_not_wait;
}

const ONCE: LockOptions = LockOptions::new().hold_at_least(ms(600_000));
const LEASE: Duration = ms(10_000);

async fn warm_behind_proxy() -> (RedisServer, Proxy, LockManager) {
    let (server, proxy, locks) = behind_proxy().await;

    // The server learns the scripts.
    locks.run("other", &ONCE, async |_| ()).await.expect("it is free");
    (server, proxy, locks)
}

fn warnings(log: &Log) -> usize {
    log.matching(|record| record.message().contains("`hold_at_least`")).len()
}

async fn call_waits_while_its_lease_lasts_for_at_most_30_s() {
    for (expire, limit) in [(LEASE, validity(LEASE) - ROUND_TRIP), (ms(100_000), ms(30_000))] {
        let log = Log::record();
        let (_server, proxy, locks) = warm_behind_proxy().await;
        let job = async |_: &_| {
            proxy.refuse();
            Instant::now()
        };

        let ended = locks.run("job", &ONCE.expire(expire), job).await.expect("its value stays");

        assert_eq!(ended.elapsed(), limit);
        assert_eq!(warnings(&log), 1);
    }
}

async fn retry_follows_the_end_of_a_long_outage_at_once() {
    let log = Log::record();
    let (server, proxy, locks) = warm_behind_proxy().await;
    let guard = locks.acquire("job", &ONCE).await.expect("it is free");

    proxy.refuse();
    let outage = async {
        sleep(ms(9000)).await;
        proxy.pass();
    };
    let (released, ()) = tokio::join!(biased; guard.release(), outage);

    assert_eq!(released.expect("a retry succeeds"), ReleaseOutcome::Released);
    assert!(pttl_of(&server, "job") > LEASE);
    assert_eq!(warnings(&log), 0);
}

async fn lost_reply_causes_no_warning() {
    let log = Log::record();
    let (server, proxy, locks) = warm_behind_proxy().await;
    let guard = locks.acquire("job", &ONCE).await.expect("it is free");

    proxy.set(Direction::Replies, Fault::Swallow);
    let outage = async {
        sleep(ms(100)).await;
        proxy.pass();
    };
    let (released, ()) = tokio::join!(biased; guard.release(), outage);

    assert_eq!(released.expect("a retry succeeds"), ReleaseOutcome::Released);
    assert!(pttl_of(&server, "job") > LEASE);
    assert_eq!(warnings(&log), 0);
}

async fn lost_record_causes_a_warning() {
    let log = Log::record();
    let (server, _proxy, locks) = warm_behind_proxy().await;

    locks.run("job", &ONCE, async |_| server.cli(&["DEL", "job"])).await.expect_err("it is lost");

    assert_eq!(warnings(&log), 1);
}

/// Such a server still extends the holder's record.
async fn full_server_neither_delays_nor_warns() {
    let log = Log::record();
    let (server, _proxy, locks) = warm_behind_proxy().await;
    let job = async |_: &_| {
        server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
        Instant::now()
    };

    let ended = locks.run("job", &ONCE, job).await.expect("it is free");

    assert_eq!(ended.elapsed(), ROUND_TRIP);
    assert!(pttl_of(&server, "job") > LEASE);
    assert_eq!(warnings(&log), 0);
}

async fn drain_waits_within_its_grace() {
    const OUTAGE: Duration = ms(6000);

    for (grace, is_kept) in [(ms(25_000), true), (ms(1000), false)] {
        let log = Log::record();
        let (server, proxy, locks) = warm_behind_proxy().await;
        let guard = locks.acquire("job", &ONCE).await.expect("it is free");

        proxy.refuse();
        drop(guard);
        let start = Instant::now();
        let drain = async {
            assert_eq!(locks.drain(grace).await, 0);
            (start.elapsed(), pttl_of(&server, "job") > LEASE, warnings(&log))
        };
        let outage = async {
            sleep(OUTAGE).await;
            proxy.pass();
        };
        let ((waited, was_kept, warned), ()) = tokio::join!(biased; drain, outage);

        let end = if is_kept { OUTAGE } else { grace + 3 * ATTEMPT };
        assert_within(waited, end..=end + ATTEMPT);
        assert_eq!((was_kept, warned), (is_kept, usize::from(!is_kept)));
    }
}

async fn call_waits_for_a_quorum() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let proxies = servers.each_ref().map(|server| Proxy::start(server.port()));
    let url = quorum_url(proxies.iter().map(Proxy::port), "0");
    let locks = LockManager::connect(&url).await.expect("the servers run");
    let guard = locks.acquire("job", &ONCE).await.expect("it is free");

    proxies[0].refuse();
    proxies[1].refuse();
    let outage = async {
        sleep(ms(5000)).await;
        proxies[1].pass();
    };
    let (released, ()) = tokio::join!(biased; guard.release(), outage);

    assert_eq!(released.expect("a retry succeeds"), ReleaseOutcome::Released);
    assert!(servers[1..].iter().all(|server| pttl_of(server, "job") > LEASE));
}

async fn call_waits_for_a_failed_memory_store() {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("the settings are valid");
    let guard = locks.acquire("job", &ONCE).await.expect("it is free");

    store.fail();
    let start = Instant::now();
    let outage = async {
        sleep(ms(300)).await;
        store.recover();
    };
    let (released, ()) = tokio::join!(biased; guard.release(), outage);

    assert_eq!(released.expect("a retry succeeds"), ReleaseOutcome::Released);
    assert_eq!(start.elapsed(), ms(300));
}

async fn ticket_does_not_wait() {
    let log = Log::record();
    let (_server, proxy, locks) = warm_behind_proxy().await;
    let guard = locks.acquire("job", &ONCE).await.expect("it is free");

    proxy.set_both(Fault::Hold);
    let start = Instant::now();
    guard.into_ticket().await.expect_err("no reply arrives");

    assert_eq!(start.elapsed(), ATTEMPT);
    assert_eq!(warnings(&log), 0);
}

/// The lock has only two votes, and one of those servers fails before it has kept the lock.
async fn failed_minority_does_not_prolong_the_hold() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let url = quorum_url(servers.iter().map(RedisServer::port), "0");
    let locks = LockManager::connect(&url).await.expect("they run");

    servers[2].cli(&["SET", "job", "rival", "PX", "100"]);
    let guard = locks.acquire("job", &ONCE.hold_at_least(ms(200))).await.expect("two are free");
    servers[1].kill();
    drop(guard);

    let next = locks.lock("job").await.expect("a majority runs");
    assert_within(next.waited(), ms(180)..=ms(1000));
}

/// Otherwise `skip_if_locked` would skip its job in silence.
async fn later_calls_report_the_outage_and_not_contention() {
    let options = LockOptions::new().expire(ms(60_000));

    for is_ticket in [false, true] {
        for fail in [Proxy::refuse, Proxy::swallow] {
            let (_server, proxy, locks) = warm_behind_proxy().await;
            let options = if is_ticket { options } else { options.hold_at_least(ms(500)) };
            let guard = locks.acquire("job", &options).await.expect("it is free");

            fail(&proxy);
            if is_ticket {
                guard.into_ticket().await.expect_err("the server is away");
            } else {
                drop(guard);
            }

            for _ in 0..10 {
                sleep(2 * ATTEMPT).await;
                let tried = locks.try_lock("job").await;
                assert_matches!(tried, Err(LockError::Backend { .. }));
            }

            proxy.cut();
            proxy.pass();
            drop(locks.lock("job").await.expect("the server is back"));
        }
    }
}

async fn lock_that_is_kept_after_an_outage_is_reported_as_taken() {
    let (_server, proxy, locks) = warm_behind_proxy().await;
    let guard = locks.acquire("job", &ONCE).await.expect("it is free");

    proxy.refuse();
    drop(guard);
    let outage = async {
        sleep(ms(1500)).await;
        proxy.pass();
    };

    let (waited, ()) = tokio::join!(biased; locks.lock("job"), outage);
    assert!(waited.expect_err("it is kept").is_contended());
}
