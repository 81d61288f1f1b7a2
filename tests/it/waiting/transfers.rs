//! Retained leases that go to the request that demands them.
//!
//! On a busy machine a retention may end before the demand, or a transfer come too late. So the tests repeat.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use test_support::RedisServer;

use super::{
    LONG, SECOND, acquiring, inbox, listed,
    retained::{manager, retain},
    wait_until_clean, wait_until_idle, wait_until_listed,
};
use crate::common::{
    fleet::{guarded, release},
    monitor::Monitor,
};

/// Shorter than the retained lease, and longer than a claim.
const ASKED: LockOptions = LONG.expire(Duration::from_secs(600));
const FENCE: &str = "room:{room}:fence";
const WAITING: &str = "room:{room}:waiting";
/// A holder that may retain the lock, and reads no demand.
const SILENT: &str = "cl2:silent:00000000000000070r";
const ROUNDS: u64 = 10;

fn integer(server: &RedisServer, command: &[&str]) -> i64 {
    server.cli(command).parse().expect("an integer")
}

/// How many scripts the holder of the lock has called under its token.
fn calls_of_holder(server: &RedisServer, monitor: &Monitor) -> usize {
    let holder = server.cli(&["GET", "room"]);
    monitor.calls(server).iter().filter(|call| call.owner == holder).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_request_gets_its_own_lease_and_number() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server).await, manager(&server).await);
    let monitor = Monitor::of(&server);
    for fenced in [true, false] {
        guarded(async {
            loop {
                retain(&here).await;
                let (demanded, last) = (here.stats().demanded, integer(&server, &["GET", FENCE]));
                let (number, guard) = if fenced {
                    let guard = there.acquire("room", &ASKED).await.expect("it gets its turn");
                    assert!(guard.token().as_i64() > last);
                    (guard.token().as_i64(), guard.into())
                } else {
                    (last, there.acquire_unfenced("room", &ASKED).await.expect("it gets its turn"))
                };
                assert_eq!(integer(&server, &["GET", FENCE]), number);
                let left = integer(&server, &["PTTL", "room"]);
                assert!(guard.remaining().as_millis() as i64 <= left && left <= 600_000, "{left}");
                let calls = calls_of_holder(&server, &monitor);
                guard.release().await.expect("the server answers");
                if calls == 1 && here.stats().demanded > demanded {
                    return;
                }
            }
        })
        .await;
    }
    wait_until_clean(&server);
    wait_until_idle(&there);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_begins_no_section_that_replicas_have_to_confirm() {
    let server = RedisServer::start();
    let here = manager(&server).await;
    let strict = LockManager::builder().replicas(1).connect(&server.url()).await.expect("it runs");
    guarded(async {
        while here.stats().demanded < ROUNDS {
            retain(&here).await;
            let options = ASKED.expire(SECOND / 2).timeout(SECOND / 10);
            strict.acquire("room", &options).await.expect_err("there is no replica");
        }
    })
    .await;
}

/// With the secret from one lock of the set, a subscriber could forge the transfer of another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_of_a_set_is_not_transferred() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server).await, manager(&server).await);
    let monitor = Monitor::of(&server);
    guarded(async {
        while here.stats().demanded < ROUNDS {
            let set = here.acquire_all(["hall", "room"], &LONG.retain(SECOND)).await;
            let token = server.cli(&["GET", "room"]);
            assert_eq!(server.cli(&["GET", "hall"]), token);
            let before = monitor.calls(&server).len();
            set.expect("they are free").release().await.expect("the server answers");
            for key in ["hall", "room"] {
                release(there.acquire(key, &ASKED).await.expect("it gets its turn")).await;
            }
            // A transfer names the lock, its waiting list and its fence.
            let calls = monitor.calls(&server).split_off(before);
            assert!(!calls.iter().any(|call| call.owner == token && call.keys == 3));
            wait_until_idle(&here);
        }
    })
    .await;
}

/// The forger reads the records, and publishes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_transfer_begins_no_section() {
    let server = RedisServer::start();
    let locks = manager(&server).await;
    server.cli(&["SET", "room", SILENT, "PX", "3600000"]);
    let mut forged = 0;
    while forged < ROUNDS {
        let locks = locks.clone();
        let options = ASKED.timeout(SECOND / 4);
        let waiter = tokio::spawn(async move { locks.acquire("room", &options).await });
        while !waiter.is_finished() {
            let token = server.cli(&["ZRANGE", WAITING, "0", "0"]);
            if token.starts_with("cl2:") {
                let echoes = if token.ends_with('g') { ":echoes" } else { "" };
                let channel = format!("{}{echoes}", inbox(&token));
                server.cli(&["PUBLISH", &channel, &format!("transfer:7:1:1 {token} room")]);
                forged += 1;
                break;
            }
        }
        let error = waiter.await.expect("no panic").expect_err("the lock is taken");
        assert!(error.is_retryable(), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_transfer_leaves_no_holder_without_record() {
    let server = RedisServer::builder().user("app", "word", "~* &* +@all").start();
    let there = manager(&server).await;
    guarded(retain(&there)).await;
    let rules = ["-zrange", "-pttl", "-time", "-set", "-zrem", "-publish", "-pubsub"];
    for (rule, fenced) in rules.into_iter().flat_map(|rule| [(rule, true), (rule, false)]) {
        server.cli(&["ACL", "SETUSER", "app", "+@all"]);
        let here = LockManager::connect(&server.url_of_user("app")).await.expect("it may lock");
        guarded(retain(&here)).await;
        let last = integer(&server, &["GET", FENCE]);
        server.cli(&["ACL", "SETUSER", "app", rule]);
        let guard = if fenced {
            let guard = there.acquire("room", &ASKED).await.expect(rule);
            assert!(guard.token().as_i64() > last, "{rule}");
            guard.into()
        } else {
            there.acquire_unfenced("room", &ASKED).await.expect(rule)
        };
        guard.extend(SECOND).await.expect(rule);
        guard.release().await.expect(rule);
        wait_until_clean(&server);
    }
}

/// The record is as a transfer leaves it whose push was lost, and whose waiter has made way for another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_shortens_a_lease_to_that_of_its_waiter() {
    let server = RedisServer::start();
    let locks = manager(&server).await;
    for pushed in [true, false] {
        server.cli(&["SET", "room", SILENT, "PX", "3600000"]);
        let waiter = tokio::spawn(acquiring(&locks, ASKED));
        wait_until_listed(&server, 1);
        let token = &listed(&server)[0];
        let transfer = "redis.call('DEL', KEYS[2]) redis.call('SET', KEYS[1], ARGV[1], 'KEEPTTL')";
        server.cli(&["EVAL", transfer, "2", "room", WAITING, token]);
        if pushed {
            server.cli(&["PUBLISH", inbox(token), &format!("grant {token} room")]);
        }
        let guard = waiter.await.expect("no panic").expect("the record is its own");
        assert!(integer(&server, &["PTTL", "room"]) <= 600_000);
        release(guard).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_learns_by_a_transfer_that_it_may_not_publish() {
    let server = RedisServer::builder().user("app", "word", "~* &* +@all").start();
    let there = manager(&server).await;
    guarded(retain(&there)).await;
    let here = LockManager::connect(&server.url_of_user("app")).await.expect("it may lock");
    guarded(retain(&here)).await;
    server.cli(&["ACL", "SETUSER", "app", "-publish"]);
    release(there.acquire("room", &ASKED).await.expect("its timer goes off")).await;
    wait_until_idle(&here);
    let guard = here.acquire("room", &ASKED).await.expect("it is free");
    assert!(here.stats().demanded == 0 || server.cli(&["GET", "room"]).starts_with("cl0:"));
    release(guard).await;
}

/// An inbox on a replica receives a push that the primary does not count. So the lock must not be freed after the push.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_that_counts_as_dead_is_told_of_no_transfer() {
    let server = RedisServer::start();
    let here = manager(&server).await;
    let monitor = Monitor::of(&server);
    // A standing request, and its demand.
    let ask = "local holder = redis.call('GET', KEYS[1]) if not holder then return 0 end \
               redis.call('APPEND', KEYS[1], '+') redis.call('ZADD', KEYS[2], '-10000001', ARGV[1]) \
               redis.call('PEXPIRE', KEYS[2], 5000) \
               return redis.call('PUBLISH', holder:match('(.+):'), 'demand ' .. holder .. ' room')";
    while here.stats().demanded < ROUNDS {
        guarded(retain(&here)).await;
        server.cli(&["EVAL", ask, "2", "room", WAITING, SILENT]);
        wait_until_clean(&server);
    }
    assert!(monitor.has_seen(&server, r#""cl2:silent" "grant "#));
    assert!(!monitor.has_seen(&server, r#""cl2:silent" "transfer"#));
}
