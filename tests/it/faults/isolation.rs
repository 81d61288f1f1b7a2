//! One request does not harm the others on its connection.

use std::time::Duration;

use cache_lock::{LockKey, LockManager};
use test_support::{Direction, Fault, Proxy, RedisServer, eventually, wait_until};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::ATTEMPT;
use crate::common::{
    monitor::Monitor,
    poll::poll_once,
    proxied::behind_proxy,
    simulated::{ms, simulated},
    store::{PATIENT, release},
    waiters::wait_until_listed,
};

simulated! {
    alone:
        forbidden_key_loses_only_its_own_lease,
        #[cfg(feature = "heavy")] pass_and_claim_overtake_first_acquisitions,
        malformed_record_breaks_no_connection;
}

async fn forbidden_key_loses_only_its_own_lease() {
    let server = RedisServer::builder().user("app", "secret", "~* &* +@all").start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it runs");

    // The leases of a set end together, so one script renews them.
    let keys = ["open:1", "open:2", "shut:1", "open:3"];
    let start = Instant::now();
    let set = locks.acquire_all(keys, &PATIENT.expire(Duration::from_secs(3))).await.expect("free");
    server.cli(&["ACL", "SETUSER", "app", "resetkeys", "~open:*"]);
    set.guard("shut:1").expect("it is in the set").lost().await;
    // A lease ends 1% + 2 ms early, for clock drift.
    assert_eq!(start.elapsed(), ms(3000 - 32));

    let lost: Vec<_> = set.iter().filter(|one| one.is_lost()).map(|one| one.key()).collect();
    assert_eq!(lost, [&LockKey::new("shut:1")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forbidden_key_keeps_no_other_lock_from_its_retried_release() {
    let server = RedisServer::builder().user("app", "secret", "~* &* +@all").start();
    let proxy = Proxy::start(server.port());
    let url = format!("redis://app:secret@127.0.0.1:{}", proxy.port());
    let locks = LockManager::connect(&url).await.expect("it runs");
    let set = locks.acquire_all(["open:1", "shut:1"], &PATIENT).await.expect("they are free");
    server.cli(&["ACL", "SETUSER", "app", "resetkeys", "~open:*"]);
    proxy.refuse();
    set.release().await.expect_err("the server is unreachable");
    proxy.pass();
    wait_until("the lock is released", || server.cli(&["EXISTS", "open:1"]) == "0");
}

#[cfg(feature = "heavy")]
async fn pass_and_claim_overtake_first_acquisitions() {
    const BACKLOG: usize = 3000;
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let other = LockManager::connect(&server.url()).await.expect("it runs");

    for (is_pass, retry_after) in [(true, 0), (false, 0), (false, 1200)] {
        // A new connection, whose limit on requests in flight has not grown yet. The attempt has to
        // outlast the time for which the proxy holds the requests.
        let builder = LockManager::builder().attempt_timeout(2 * ATTEMPT);
        let busy = builder.connect(&server.url_through(proxy.port())).await.expect("it runs");
        let holder = if is_pass { &busy } else { &other };
        let guard = holder.acquire("room", &PATIENT).await.expect("it is free");
        let mut next = Box::pin(busy.acquire("room", &PATIENT));
        assert!(poll_once(next.as_mut()).await.is_none());

        if !is_pass {
            wait_until_listed(&server, 1).await;
        }

        // The cohort ends, so the local waiter needs a pass.
        sleep(ms(110)).await;
        proxy.set(Direction::Requests, Fault::Hold);
        let mut backlog = Vec::new();

        for seat in 0..BACKLOG {
            let mut call = Box::pin(busy.acquire_unfenced(format!("seat:{seat}"), &PATIENT));
            assert!(poll_once(call.as_mut()).await.is_none());
            backlog.push(call);
        }

        // In the last case, the waiter's timer queues a retry before the grant arrives.
        sleep(ms(retry_after)).await;
        drop(guard);
        sleep(ms(200)).await;
        let monitor = Monitor::of(&server);

        proxy.pass();
        let guard = next.await.expect("it is next");
        let ahead = monitor.count_before(&server, "\"SET\" \"seat:", "room:{room}:fence");
        assert!(ahead < BACKLOG / 2, "{ahead} acquisitions came first; is_pass: {is_pass}");

        release(guard).await;
        drop(backlog);
        eventually("the backlog is gone", || busy.in_hand().keys == 0).await;
    }
}

async fn malformed_record_breaks_no_connection() {
    let (server, proxy, locks) = behind_proxy().await;
    assert!(locks.receives_pushes().await.expect("it runs"));

    let connections = proxy.accepted();
    let brief = PATIENT.timeout(ms(50));

    // Lua reads the escapes.
    for record in [
        r"cl2:\255:1",
        r"cl2:\255:1r",
        r"cl0:\255:1k",
        r"cl2:\255:1s0",
        r"cl3:p1,0, cl2:\255:1s1=600000",
        r"cl3:r0,600000,cl2:\255:1 cl2:a:1s0=600000",
        r"cl3:p5,0,",
        r"\255",
    ] {
        let set = format!("return redis.call('SET', 'room', '{record}', 'PX', 600000)");
        let mut calls = JoinSet::new();

        for kind in 0..2 {
            server.cli(&["EVAL", &set, "0"]);
            let locks = locks.clone();
            calls.spawn(async move {
                match kind {
                    0 => drop(locks.acquire("room", &brief).await),
                    _ => drop(locks.acquire_permit("room", 1, &brief).await),
                }
                drop(locks.holder("room").await);
            });
            calls.join_next().await.expect("one call").expect("it does not panic");
        }

        locks.ping().await.expect("it runs");
        assert_eq!(proxy.accepted(), connections, "{record}");
    }

    server.cli(&["EVAL", r"return redis.call('SET', 'room', 'cl2:\255:1')", "0"]);
    let error = locks.acquire("room", &brief).await.expect_err("it is taken");
    assert!(error.is_contended(), "{error}");
}
