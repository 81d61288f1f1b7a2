//! Leases that are retained after their sections.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use test_support::{Direction, Fault, Proxy, RedisServer, wait_until};

use super::{LONG, SECOND, kill_inboxes, wait_until_clean, wait_until_idle};
use crate::common::{
    fleet::{guarded, release},
    monitor::Monitor,
};

const RETAINED: LockOptions = LONG.retain(SECOND);
/// Shorter than the retained lease, and longer than a claim.
const DEMANDING: LockOptions = LONG.expire(Duration::from_secs(600));
const FENCE: &str = "room:{room}:fence";

fn integer(server: &RedisServer, command: &[&str]) -> i64 {
    server.cli(command).parse().expect("an integer")
}

pub(super) async fn manager(server: &RedisServer) -> LockManager {
    LockManager::connect(&server.url()).await.expect("the server runs")
}

/// Makes a manager retain the lock. A manager retains only once its inbox is open, and only soon after a request to the server.
pub(super) async fn retain(locks: &LockManager) {
    let before = locks.stats().retained;
    while locks.stats().retained == before {
        release(locks.acquire("room", &RETAINED).await.expect("it gets its turn")).await;
    }
}

/// The manager sends ten requests a second. The test starts again if the machine is too busy for that.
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
            // Without retention there would be two calls per cycle.
            if monitor.calls(&server).len() - calls < CYCLES / 2 {
                return assert!(locks.stats().reused > 0);
            }
        }
    };
    guarded(cycles).await;
    wait_until_clean(&server);
    wait_until_idle(&locks);
}

/// On a busy machine the retention may end before the other manager requests the lock.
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

/// On a busy machine the retention may end before the demand, so the test repeats.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn demanded_lock_is_claimed_with_its_own_lease_and_fencing_token() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server).await, manager(&server).await);
    let monitor = Monitor::of(&server);
    let is_demanded_and_claimed = async |fenced: bool| {
        retain(&here).await;
        let (demanded, last) = (here.stats().demanded, integer(&server, &["GET", FENCE]));
        let (number, guard) = if fenced {
            let guard = there.acquire("room", &DEMANDING).await.expect("it gets its turn");
            assert!(guard.token().as_i64() > last);
            (guard.token().as_i64(), guard.into())
        } else {
            (last, there.acquire_unfenced("room", &DEMANDING).await.expect("it gets its turn"))
        };
        assert_eq!(integer(&server, &["GET", FENCE]), number);
        let left = integer(&server, &["PTTL", "room"]);
        assert!(guard.remaining().as_millis() as i64 <= left && left <= 600_000, "{left}");
        let token = server.cli(&["GET", "room"]);
        let scripts = monitor.calls(&server).iter().filter(|call| call.owner == token).count();
        guard.release().await.expect("the server responds");
        // The request that demands the lock, and the claim.
        scripts == 2 && here.stats().demanded > demanded
    };
    for fenced in [true, false] {
        guarded(async { while !is_demanded_and_claimed(fenced).await {} }).await;
    }
    wait_until_clean(&server);
    wait_until_idle(&there);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn demanded_lock_needs_the_confirmation_of_replicas() {
    let server = RedisServer::start();
    let here = manager(&server).await;
    let strict = LockManager::builder().replicas(1).connect(&server.url()).await.expect("it runs");
    let demands = async {
        while here.stats().demanded < 3 {
            retain(&here).await;
            let options = DEMANDING.expire(SECOND / 2).timeout(SECOND / 10);
            strict.acquire("room", &options).await.expect_err("there is no replica");
        }
    };
    guarded(demands).await;
}

/// The locks of a set share a token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_lock_of_a_retained_set_is_released_on_demand() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server).await, manager(&server).await);
    let are_both_demanded = async || {
        let demanded = here.stats().demanded;
        let set = here.acquire_all(["hall", "room"], &RETAINED).await.expect("they are free");
        assert_eq!(server.cli(&["GET", "hall"]), server.cli(&["GET", "room"]));
        set.release().await.expect("the server responds");
        for key in ["hall", "room"] {
            release(there.acquire(key, &DEMANDING).await.expect("it gets its turn")).await;
        }
        wait_until_idle(&here);
        here.stats().demanded == demanded + 2
    };
    guarded(async { while !are_both_demanded().await {} }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_command_of_a_demanded_release_leaves_no_holder_without_record() {
    let server = RedisServer::builder().user("app", "word", "~* &* +@all").start();
    let there = manager(&server).await;
    guarded(retain(&there)).await;
    let rules = ["-zrange", "-set", "-zrem", "-publish", "-pubsub"];
    for (rule, fenced) in rules.into_iter().flat_map(|rule| [(rule, true), (rule, false)]) {
        server.cli(&["ACL", "SETUSER", "app", "+@all"]);
        let here = LockManager::connect(&server.url_of_user("app")).await.expect("it may lock");
        guarded(retain(&here)).await;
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
        wait_until_clean(&server);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_learns_by_a_demanded_release_that_it_may_not_publish() {
    let server = RedisServer::builder().user("app", "word", "~* &* +@all").start();
    let there = manager(&server).await;
    guarded(retain(&there)).await;
    let here = LockManager::connect(&server.url_of_user("app")).await.expect("it may lock");
    guarded(retain(&here)).await;
    server.cli(&["ACL", "SETUSER", "app", "-publish"]);
    release(there.acquire("room", &DEMANDING).await.expect("its timer goes off")).await;
    wait_until_idle(&here);
    let guard = here.acquire("room", &DEMANDING).await.expect("it is free");
    assert!(here.stats().demanded == 0 || server.cli(&["GET", "room"]).starts_with("cl0:"));
    release(guard).await;
}

/// The holder's round trip is more than twice the caller's. Both are long, so that a busy machine changes little.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_that_does_not_wait_gets_the_idle_lock_of_a_distant_holder() {
    const TRIP: Duration = Duration::from_millis(1500);
    let server = RedisServer::start();
    let (far, near) = (Proxy::start(server.port()), Proxy::start(server.port()));
    let through = async |proxy: &Proxy| {
        let builder = LockManager::builder().attempt_timeout(60 * SECOND);
        builder.connect(&server.url_through(proxy.port())).await.expect("the server runs")
    };
    let (holder, locks) = (through(&far).await, through(&near).await);
    // This opens all connections, and loads the scripts.
    guarded(retain(&locks)).await;
    guarded(retain(&holder)).await;

    far.set(Direction::Requests, Fault::Delay(TRIP * 17 / 8));
    near.set(Direction::Replies, Fault::Delay(TRIP));
    let tried = guarded(locks.try_acquire("room", &LONG)).await.expect("the server responds");
    near.pass();
    release(tried.expect("no section needs the lock")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caller_that_does_not_wait_is_refused_while_a_section_runs() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server).await, manager(&server).await);
    guarded(retain(&here)).await;
    let guard = here.acquire("room", &RETAINED).await.expect("it is free");
    assert!(there.try_acquire("room", &LONG).await.expect("the server responds").is_none());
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
            there.force_release("room").await.expect("the server responds");
            // Without the demand the lease would be retained for a second more.
            wait_until("the retention ends", || {
                here.stats().demanded > before.demanded || here.in_hand().keys == 0
            });
            let guard = there.acquire("room", &LONG).await.expect("it is free");
            assert!(here.try_acquire("room", &LONG).await.expect("it responds").is_none());
            assert_eq!(here.stats().reused, before.reused);
            release(guard).await;
            // On a busy machine the retention may end before the demand.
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

    // After the drop, the manager has no thread on which a timer could end the retention.
    let locks = manager(&server).await;
    guarded(retain(&locks)).await;
    drop(locks);
    wait_until_clean(&server);
}

/// Without pushes, another manager could not demand the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manager_without_pushes_retains_nothing() {
    let server = RedisServer::builder().user("silent", "silent", "resetchannels ~* +@all").start();
    let locks = LockManager::connect(&server.url_of_user("silent")).await.expect("it may lock");
    for _ in 0..20 {
        release(locks.acquire("room", &RETAINED).await.expect("it is free")).await;
    }
    assert_eq!(locks.stats().retained, 0);
    wait_until_clean(&server);

    // A manager that had an inbox loses it for a moment.
    let locks = manager(&server).await;
    guarded(retain(&locks)).await;
    kill_inboxes(&server);
    wait_until_clean(&server);
    guarded(retain(&locks)).await;
}

/// The manager's `retain` setting is the default for all of its locks.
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
