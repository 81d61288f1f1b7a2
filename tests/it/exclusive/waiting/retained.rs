//! Leases that are retained after their sections. The tests that need a retention to last are in
//! the runtime's `api/tests.rs`.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use test_support::{Direction, Fault, Proxy, RedisServer};

use super::kill_inboxes;
use crate::common::{
    simulated::{ms, simulated},
    store::{LONG, release},
    timing::SECOND,
    waiters::{RETAINED, retain, wait_until_clean, wait_until_idle},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] refused_command_of_a_demanded_release_leaves_no_holder_without_record,
        caller_that_does_not_wait_is_refused_while_a_section_runs,
        manager_without_pushes_retains_nothing,
        manager_that_ends_leaves_nothing_retained,
        caller_that_does_not_wait_gets_the_idle_lock_of_a_distant_holder,
        manager_retains_what_its_callers_leave_open;
}

/// Shorter than the retained lease, and longer than a claim.
const DEMANDING: LockOptions = LONG.expire(Duration::from_mins(10));
const FENCE: &str = "room:{room}:fence";

fn integer(server: &RedisServer, command: &[&str]) -> i64 {
    server.cli(command).parse().expect("an integer")
}

pub(super) async fn manager(server: &RedisServer) -> LockManager {
    LockManager::connect(&server.url()).await.expect("the server runs")
}

#[cfg(feature = "heavy")]
async fn refused_command_of_a_demanded_release_leaves_no_holder_without_record() {
    let server = RedisServer::builder().user("app", "word", "~* &* +@all").start();
    let there = manager(&server).await;

    retain(&there).await;
    let rules = ["-zrange", "-set", "-zrem", "-publish", "-pubsub"];

    for (rule, fenced) in rules.into_iter().flat_map(|rule| [(rule, true), (rule, false)]) {
        server.cli(&["ACL", "SETUSER", "app", "+@all"]);
        let here = LockManager::connect(&server.url_of_user("app")).await.expect("it may lock");
        retain(&here).await;
        let last = integer(&server, &["GET", FENCE]);
        server.cli(&["ACL", "SETUSER", "app", rule]);
        let guard = if fenced {
            let guard = there.acquire("room", &DEMANDING).await.expect(rule);
            assert!(guard.token().as_i64() > last, "{rule}");

            guard.into()
        } else {
            there.acquire_unfenced("room", &DEMANDING).await.expect(rule)
        };
        guard.extend(SECOND).await.expect(rule);
        guard.release().await.expect(rule);
        wait_until_clean(&server).await;
    }
}

/// The holder's round trip is more than twice the caller's.
async fn caller_that_does_not_wait_gets_the_idle_lock_of_a_distant_holder() {
    const TRIP: Duration = ms(100);
    let server = RedisServer::start();
    let far = Proxy::start(server.port());
    let near = Proxy::start(server.port());
    let through = async |proxy: &Proxy| {
        LockManager::connect(&server.url_through(proxy.port())).await.expect("the server runs")
    };
    let holder = through(&far).await;
    let locks = through(&near).await;
    // This opens all connections, and loads the scripts.
    retain(&locks).await;
    retain(&holder).await;

    far.set(Direction::Requests, Fault::Delay(TRIP * 17 / 8));
    near.set(Direction::Replies, Fault::Delay(TRIP));
    let tried = locks.try_acquire("room", &LONG).await.expect("the server responds");
    near.pass();
    release(tried.expect("no section needs the lock")).await;
}

async fn caller_that_does_not_wait_is_refused_while_a_section_runs() {
    let server = RedisServer::start();
    let here = manager(&server).await;
    let there = manager(&server).await;

    retain(&here).await;
    let guard = here.acquire("room", &RETAINED).await.expect("it is free");
    assert!(there.try_acquire("room", &LONG).await.expect("the server responds").is_none());

    release(guard).await;
}

async fn manager_that_ends_leaves_nothing_retained() {
    let server = RedisServer::start();
    let locks = manager(&server).await;
    retain(&locks).await;
    locks.shutdown().await;
    assert_eq!(server.cli(&["EXISTS", "room"]), "0");
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;

    // After the drop, the manager has no thread on which a timer could end the retention.
    let locks = manager(&server).await;
    retain(&locks).await;
    drop(locks);
    wait_until_clean(&server).await;
}

/// Without pushes, another manager could not demand the lock.
async fn manager_without_pushes_retains_nothing() {
    let server = RedisServer::builder().user("silent", "silent", "resetchannels ~* +@all").start();
    let locks = LockManager::connect(&server.url_of_user("silent")).await.expect("it may lock");
    for _ in 0..20 {
        release(locks.acquire("room", &RETAINED).await.expect("it is free")).await;
    }
    assert_eq!(locks.stats().retained, 0);
    wait_until_clean(&server).await;

    // A manager that had an inbox loses it for a moment.
    let locks = manager(&server).await;
    retain(&locks).await;
    kill_inboxes(&server);
    wait_until_clean(&server).await;
    retain(&locks).await;
}

/// The manager's `retain` setting is the default for all of its locks.
async fn manager_retains_what_its_callers_leave_open() {
    let server = RedisServer::start();
    let builder = LockManager::builder().retain(SECOND);
    let locks = builder.connect(&server.url()).await.expect("the server runs");
    let once = async |options: &LockOptions| {
        let before = locks.stats().retained;

        for _ in 0..20 {
            release(locks.acquire("room", options).await.expect("it is free")).await;
        }
        locks.stats().retained > before
    };

    assert!(once(&LONG.expire(SECOND)).await);
    assert!(!once(&LONG.retain(Duration::ZERO)).await);
    assert!(!once(&LONG.timeout(Duration::ZERO)).await);
}
