//! Leases that are retained after their sections.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use test_support::{RedisServer, wait_until};

use super::{LONG, SECOND, kill_inboxes, wait_until_clean, wait_until_idle};
use crate::common::{
    fleet::{guarded, records, release},
    monitor::Monitor,
};

const RETAINED: LockOptions = LONG.retain(SECOND);

pub(super) async fn manager(server: &RedisServer) -> LockManager {
    LockManager::connect(&server.url()).await.expect("the server runs")
}

/// Has a manager retain the lock. It does so as soon as it listens, and while it has asked the server lately.
pub(super) async fn retain(locks: &LockManager) {
    let before = locks.stats().retained;
    while locks.stats().retained == before {
        release(locks.acquire("room", &RETAINED).await.expect("it gets its turn")).await;
    }
}

/// The server is asked ten times a second. On a machine that is too busy for that the test begins anew.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_that_comes_back_sends_next_to_nothing() {
    const CYCLES: usize = 200;
    let server = RedisServer::start();
    let locks = manager(&server).await;
    let monitor = Monitor::of(&server);
    let mut last = 0;
    let cycles = async {
        loop {
            retain(&locks).await;
            let calls = monitor.calls(&server).len();
            for _ in 0..CYCLES {
                let guard = locks.acquire("room", &RETAINED).await.expect("it is free");
                assert!(guard.token().as_i64() > last, "{:?} after {last}", guard.token());
                last = guard.token().as_i64();
                release(guard).await;
            }
            // It would be two for each.
            if monitor.calls(&server).len() - calls < CYCLES / 2 {
                return assert!(locks.stats().reused > 0);
            }
        }
    };
    guarded(cycles).await;
    wait_until_clean(&server);
    wait_until_idle(&locks);
}

/// On a busy machine the time may be over before the other manager asks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manager_that_waits_demands_the_lock() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server).await, manager(&server).await);
    let demands = async {
        while here.stats().demanded == 0 {
            retain(&here).await;
            release(there.acquire("room", &LONG).await.expect("it gets its turn")).await;
        }
    };
    guarded(demands).await;
    wait_until_clean(&server);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_that_does_not_wait_gets_a_lock_that_no_section_needs() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server).await, manager(&server).await);
    let tries = async {
        loop {
            retain(&here).await;
            let (held, demanded) = (records(&server) > 0, here.stats().demanded);
            let tried = there.try_acquire("room", &LONG).await.expect("the server answers");
            if let Some(guard) = tried {
                release(guard).await;
                if held && here.stats().demanded > demanded {
                    return;
                }
            }
        }
    };
    guarded(tries).await;
    // While a section runs it is refused.
    let guard = here.acquire("room", &RETAINED).await.expect("it is free");
    assert!(there.try_acquire("room", &LONG).await.expect("the server answers").is_none());
    release(guard).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retained_lease_that_is_taken_away_is_not_reused() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server).await, manager(&server).await);
    let taken_away = async {
        loop {
            retain(&here).await;
            let before = here.stats();
            there.force_release("room").await.expect("the server answers");
            // Without the demand the lease would be retained for a second more.
            wait_until("the retention ends", || {
                here.stats().demanded > before.demanded || here.in_hand().keys == 0
            });
            let guard = there.acquire("room", &LONG).await.expect("it is free");
            assert!(here.try_acquire("room", &LONG).await.expect("it answers").is_none());
            assert_eq!(here.stats().reused, before.reused);
            release(guard).await;
            // On a busy machine the time of the retention may be over before.
            if here.stats().demanded > before.demanded {
                return;
            }
        }
    };
    guarded(taken_away).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manager_that_ends_leaves_nothing_retained() {
    let server = RedisServer::start();
    let locks = manager(&server).await;
    guarded(retain(&locks)).await;
    locks.shutdown().await;
    wait_until_idle(&locks);
    wait_until_clean(&server);

    // No thread is left that a timer could wake.
    let locks = manager(&server).await;
    guarded(retain(&locks)).await;
    drop(locks);
    wait_until_clean(&server);
}

/// Another manager could not say that it waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manager_that_hears_nothing_retains_nothing() {
    let server = RedisServer::builder().user("silent", "silent", "resetchannels ~* +@all").start();
    let locks = LockManager::connect(&server.url_of_user("silent")).await.expect("it may lock");
    for _ in 0..20 {
        release(locks.acquire("room", &RETAINED).await.expect("it is free")).await;
    }
    assert_eq!(locks.stats().retained, 0);
    wait_until_clean(&server);

    // A manager that listened does so no more for a moment.
    let locks = manager(&server).await;
    guarded(retain(&locks)).await;
    kill_inboxes(&server);
    wait_until_clean(&server);
    guarded(retain(&locks)).await;
}

/// Such a lease fits what the manager says for all locks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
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
    guarded(async { while !once(&LONG.expire(SECOND)).await {} }).await;
    assert!(!once(&LONG.retain(Duration::ZERO)).await);
    assert!(!once(&LONG.timeout(Duration::ZERO)).await);
}
