//! Grants that reach the waiter's own runtime, and the manager's thread behind it.
//!
//! On a busy machine the head start of a runtime may be over before it reads its echo. So the tests repeat.

use std::{
    sync::{
        Arc, Barrier,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    thread,
    time::Duration,
};

use cache_lock::{LockError, LockGuard, LockManager};
use test_support::{RedisServer, wait_until};
use tokio::{runtime, task::JoinHandle};

use super::{
    LONG, acquiring, inbox, kill_inboxes, listed, retained::manager, turns::expired,
    wait_until_clean, wait_until_idle,
};
use crate::common::{
    fleet::{guarded, release},
    monitor::Monitor,
};

/// The connections that subscribe to an echo channel alone.
fn echo_connections(server: &RedisServer) -> usize {
    server.cli(&["CLIENT", "LIST"]).matches(" sub=1 ").count()
}

/// Whether the server has got a claim under a token: a request for a lease of [`LONG`] whose last argument tells of a grant.
fn was_claimed(server: &RedisServer, monitor: &Monitor, token: &str) -> bool {
    monitor.has_seen(server, &format!(r#""{token}" "3600000" "1" "1" "2""#))
}

/// Whether a token's first two requests went over different connections. Only then has its waiter expected an echo, and the
/// driver stepped in: after a yield, for one, the driver sends both.
fn driver_stepped_in(server: &RedisServer, monitor: &Monitor, token: &str) -> bool {
    let mut calls = monitor.calls(server);
    calls.retain(|call| call.owner == token);
    matches!(&calls[..], [first, second, ..] if first.client != second.client)
}

/// Puts a caller on the waiting list, without blocking its runtime. Returns its token.
async fn wait(
    server: &RedisServer,
    locks: &LockManager,
) -> (JoinHandle<Result<LockGuard, LockError>>, String) {
    let waiter = tokio::spawn(acquiring(locks, LONG));
    loop {
        tokio::time::sleep(Duration::from_millis(2)).await;
        if let Some(token) = listed(server).pop() {
            // Behind the response on its connection, so the waiter has read that.
            locks.ping().await.expect("the server answers");
            tokio::task::yield_now().await;
            return (waiter, token);
        }
    }
}

/// Hands the lock from `holder` to `locks` once. Returns the token that has waited.
async fn hand_off(server: &RedisServer, holder: &LockManager, locks: &LockManager) -> String {
    let guard = holder.acquire("room", &LONG).await.expect("it is free");
    let (waiter, token) = wait(server, locks).await;
    release(guard).await;
    release(waiter.await.expect("no panic").expect("it gets its turn")).await;
    token
}

/// Hands the lock off until a request, its claim and its release go over one connection.
async fn until_echoed(server: &RedisServer, holder: &LockManager, locks: &LockManager) -> String {
    let monitor = Monitor::of(server);
    loop {
        let token = hand_off(server, holder, locks).await;
        let mut calls = monitor.calls(server);
        calls.retain(|call| call.owner == token);
        let is_claimed = was_claimed(server, &monitor, &token);
        if is_claimed && calls.len() == 3 && calls.iter().all(|call| call.client == calls[0].client)
        {
            return token;
        }
    }
}

/// A server, a manager to hold the lock, and a manager that receives echoes on the current runtime.
async fn echoing() -> (RedisServer, LockManager, LockManager) {
    let server = RedisServer::start();
    let (holder, locks) = (manager(&server).await, manager(&server).await);
    guarded(until_echoed(&server, &holder, &locks)).await;
    (server, holder, locks)
}

fn on_new_runtime<T>(future: impl Future<Output = T>) -> T {
    let runtime = runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(guarded(future))
}

#[test]
fn waiter_claims_over_its_own_connection_on_each_runtime_in_turn() {
    let server = RedisServer::start();
    let (holder, locks) =
        on_new_runtime(async { (manager(&server).await, manager(&server).await) });
    for _ in 0..2 {
        on_new_runtime(until_echoed(&server, &holder, &locks));
    }
    wait_until_clean(&server);
    wait_until_idle(&locks);
}

#[tokio::test]
async fn one_runtime_of_a_manager_receives_echoes() {
    let (server, holder, locks) = echoing().await;
    let on_second_runtime = async {
        for _ in 0..5 {
            let token = hand_off(&server, &holder, &locks).await;
            assert!(!token.ends_with('g'), "its echo would pile up for the idle runtime");
        }
        echo_connections(&server)
    };
    let subscribers =
        thread::scope(|scope| scope.spawn(|| on_new_runtime(on_second_runtime)).join());
    assert_eq!(subscribers.expect("no panic"), 1);
}

/// Keeps the manager's thread, the first time that the thread wakes it.
struct Brake {
    is_held: AtomicBool,
    go_on: Barrier,
}

impl Wake for Brake {
    fn wake(self: Arc<Self>) {
        let is_driver = thread::current().name() == Some("cache-lock");
        if is_driver && !self.is_held.swap(true, Ordering::SeqCst) {
            self.go_on.wait();
        }
    }
}

/// Runs `meanwhile` while the manager's thread stands still, in the waker of a wait for another key.
async fn without_driver<T>(locks: &LockManager, meanwhile: impl Future<Output = T>) -> T {
    let brake = Arc::new(Brake { is_held: AtomicBool::new(false), go_on: Barrier::new(2) });
    let waker = Waker::from(Arc::clone(&brake));
    let hall = locks.acquire("hall", &LONG).await.expect("it is free");
    let options = LONG.timeout(Duration::from_millis(20));
    while !brake.is_held.load(Ordering::SeqCst) {
        let mut waiter = Box::pin(locks.acquire("hall", &options));
        let _ = waiter.as_mut().poll(&mut Context::from_waker(&waker));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let outcome = meanwhile.await;
    brake.go_on.wait();
    release(hall).await;
    outcome
}

#[tokio::test]
async fn grant_needs_no_driver_and_its_late_push_costs_no_request() {
    let (server, holder, locks) = echoing().await;
    let monitor = Monitor::of(&server);
    let token = guarded(without_driver(&locks, hand_off(&server, &holder, &locks))).await;
    // The driver reads its pushes in order, so it has read the late one when it has claimed another grant.
    let guard = holder.acquire("room", &LONG).await.expect("it is free");
    let (first, _) = guarded(wait(&server, &locks)).await;
    let mut second = acquiring(&locks, LONG);
    super::poll_once(&mut second);
    release(guard).await;
    release(guarded(first).await.expect("no panic").expect("it gets its turn")).await;
    release(guarded(second).await.expect("it gets its turn")).await;
    wait_until_idle(&locks);
    assert_eq!(monitor.calls(&server).iter().filter(|call| call.owner == token).count(), 3);
}

/// The manager's thread claims the grant, and passes the lock on when the waiter is not polled.
#[tokio::test]
async fn blocked_runtime_lets_no_grant_run_out() {
    let (server, holder, locks) = echoing().await;
    let monitor = Monitor::of(&server);
    let rounds = async {
        loop {
            let guard = holder.acquire("room", &LONG).await.expect("it is free");
            let (waiter, token) = wait(&server, &locks).await;
            tokio::time::sleep(Duration::from_millis(2)).await;
            let before = expired(&server);
            thread::scope(|scope| drop(scope.spawn(|| on_new_runtime(release(guard)))));
            wait_until("the lock is free", || server.cli(&["EXISTS", "room"]) == "0");
            let is_claimed = was_claimed(&server, &monitor, &token);
            let is_in_time = is_claimed
                && driver_stepped_in(&server, &monitor, &token)
                && expired(&server) == before;
            release(waiter.await.expect("no panic").expect("it asks anew")).await;
            if is_in_time {
                return;
            }
        }
    };
    guarded(rounds).await;
    wait_until_idle(&locks);
}

#[tokio::test]
async fn echoes_follow_a_manager_to_its_new_name() {
    let server = RedisServer::start();
    let (holder, locks) = (manager(&server).await, manager(&server).await);
    let old = guarded(until_echoed(&server, &holder, &locks)).await;
    let renamed = async {
        loop {
            wait_until_idle(&locks);
            kill_inboxes(&server);
            if inbox(&until_echoed(&server, &holder, &locks).await) != inbox(&old) {
                return;
            }
        }
    };
    guarded(renamed).await;
    assert_eq!(server.cli(&["PUBSUB", "CHANNELS", &format!("{}*", inbox(&old))]), "");
}

#[tokio::test]
async fn refused_subscription_costs_no_turn_and_is_not_repeated() {
    let server = RedisServer::builder().user("app", "word", "~* &* +@all").start();
    let holder = manager(&server).await;
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it may lock");
    guarded(super::retained::retain(&locks)).await;
    server.cli(&["ACL", "SETUSER", "app", "-subscribe"]);
    for _ in 0..5 {
        guarded(hand_off(&server, &holder, &locks)).await;
    }
    let calls = server.cli(&["INFO", "commandstats"]);
    let subscribe = calls.lines().find(|line| line.starts_with("cmdstat_subscribe:"));
    assert!(subscribe.is_some_and(|line| line.contains("rejected_calls=1,")), "{calls}");
}

#[tokio::test]
async fn echo_of_a_transfer_needs_no_claim() {
    let (server, holder, locks) = echoing().await;
    let monitor = Monitor::of(&server);
    let rounds = async {
        loop {
            super::retained::retain(&holder).await;
            let demanded = holder.stats().demanded;
            let guard = locks.acquire("room", &LONG).await.expect("it gets its turn");
            let token = server.cli(&["GET", "room"]);
            let calls = monitor.calls(&server).iter().filter(|call| call.owner == token).count();
            release(guard).await;
            if calls == 1 && holder.stats().demanded > demanded && token.ends_with('g') {
                return;
            }
        }
    };
    guarded(rounds).await;
    assert!(monitor.has_seen(&server, r#":echoes" "transfer:"#));
}

#[tokio::test]
async fn driver_claims_a_grant_whose_echo_is_lost() {
    let (server, holder, locks) = echoing().await;
    let monitor = Monitor::of(&server);
    let rounds = async {
        loop {
            let held = holder.acquire("room", &LONG).await.expect("it is free");
            let (waiter, token) = wait(&server, &locks).await;
            let clients = server.cli(&["CLIENT", "LIST"]);
            let line =
                clients.lines().find(|line| line.contains(" sub=1 ")).expect("it subscribes");
            server.cli(&["CLIENT", "KILL", "ID", line.split([' ', '=']).nth(1).expect("an id")]);
            release(held).await;
            let turn = waiter.await.expect("no panic").expect("it gets its turn");
            let is_claimed = was_claimed(&server, &monitor, &token)
                && driver_stepped_in(&server, &monitor, &token);
            release(turn).await;
            until_echoed(&server, &holder, &locks).await;
            if is_claimed {
                return;
            }
        }
    };
    guarded(rounds).await;
}

/// G6. The driver stands still, so it does not take the claim over.
#[tokio::test]
async fn timeout_holds_while_the_waiter_claims() {
    const TIMEOUT: Duration = Duration::from_millis(300);
    let (_server, holder, locks) = echoing().await;
    let guard = holder.acquire("room", &LONG).await.expect("it is free");
    let late_poll = async {
        let mut waiter = acquiring(&locks, LONG.timeout(TIMEOUT));
        // On a busy machine its time may be over already.
        if let Ok(outcome) = tokio::time::timeout(TIMEOUT / 10, &mut waiter).await {
            return Poll::Ready(outcome);
        }
        release(guard).await;
        // Behind the echo on its connection.
        locks.ping().await.expect("the server answers");
        // Beyond the time of an attempt as well, for which a waiter may wait for its first response.
        thread::sleep(TIMEOUT + super::SECOND);
        waiter.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    };
    let outcome = guarded(without_driver(&locks, late_poll)).await;
    assert!(matches!(outcome, Poll::Ready(Err(_))), "{outcome:?}");
}

/// As at the end of a `block_on` whose `select!` has taken another branch.
#[tokio::test]
async fn waiter_that_leaves_after_its_echo_lets_no_grant_run_out() {
    let (server, holder, locks) = echoing().await;
    let monitor = Monitor::of(&server);
    for is_sent in [false, true] {
        let rounds = async {
            loop {
                let guard = holder.acquire("room", &LONG).await.expect("it is free");
                let mut waiter = acquiring(&locks, LONG);
                let polled = tokio::time::timeout(Duration::from_millis(20), &mut waiter).await;
                assert!(polled.is_err());
                let token = listed(&server).pop().unwrap_or_default();
                release(guard).await;
                // Behind the echo on its connection.
                locks.ping().await.expect("the server answers");
                let before = expired(&server);
                if is_sent
                    && waiter.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
                {
                    continue;
                }
                drop(waiter);
                wait_until("the lock is free", || server.cli(&["EXISTS", "room"]) == "0");
                // The driver sends a claim that was never polled, and releases the lock of one that stands still.
                let is_claimed = was_claimed(&server, &monitor, &token);
                let stepped_in = driver_stepped_in(&server, &monitor, &token);
                if expired(&server) == before && stepped_in && is_claimed != is_sent {
                    return;
                }
            }
        };
        guarded(rounds).await;
    }
}

#[cfg(feature = "serde")]
#[tokio::test]
async fn manager_that_reads_records_subscribes_no_runtime() {
    let server = RedisServer::start();
    let (holder, locks) = (manager(&server).await, manager(&server).await);
    let options = cache_lock::SingleFlight::new().record(super::SECOND);
    let compute = async || Ok::<_, std::convert::Infallible>(7);
    locks.single_flight("price", &options, compute).await.expect("it is computed");
    for _ in 0..5 {
        guarded(hand_off(&server, &holder, &locks)).await;
    }
    assert_eq!(echo_connections(&server), 0);
}
