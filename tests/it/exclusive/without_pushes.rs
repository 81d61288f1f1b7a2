//! Waiting without pushes: the manager polls the server.

use std::{assert_matches, time::Duration};

use cache_lock::{LockError, LockManager};
use test_support::{LONG_LEASE, Proxy, RedisServer, eventually};
use tokio::{task::JoinHandle, time::sleep};

use crate::common::{
    log::Log,
    monitor::Monitor,
    simulated::{ms, simulated},
    store::{LONG, release},
    timing::TICK,
    waiters::{listed, wait_until_clean, wait_until_idle, wait_until_listed},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] user_without_channels_takes_turns,
        server_with_resp2_only_takes_turns,
        user_that_may_only_subscribe_takes_turns,
        user_that_may_only_publish_takes_turns,
        user_with_channels_gets_pushes,
        #[cfg(feature = "heavy")] fleet_of_both_kinds_takes_turns,
        waiter_without_pushes_gets_turns_beside_two_with_them,
        #[cfg(feature = "heavy")] waiter_with_pushes_gets_turns_beside_one_without_them,
        waiter_whose_rights_are_given_while_it_waits_gets_its_turn,
        user_without_lists_takes_turns,
        #[cfg(feature = "heavy")] no_script_ends_half_done,
        closed_connections_do_not_downgrade_a_server,
        waiter_gets_lock_though_its_pass_was_never_sent;
}

/// The rights of a user without channels, on a server of version 7.
const RULES: &str = "~room* +evalsha +eval +set +get +pttl +pexpire +del +time +info \
                     +zcard +zadd +zscore +zrange +zrem";

fn limited(more: &str) -> RedisServer {
    RedisServer::builder().user("app", "word", &format!("resetchannels {RULES} {more}")).start()
}

async fn manager(url: &str) -> LockManager {
    LockManager::connect(url).await.expect("the user is let in")
}

/// Counts the "no push notifications" warnings about the server on a port.
fn warnings(log: &Log, port: u16) -> usize {
    log.count(port, "no push notifications")
}

fn sections(locks: &LockManager, callers: usize, each: usize) -> Vec<JoinHandle<()>> {
    (0..callers)
        .map(|_| {
            let locks = locks.clone();
            tokio::spawn(async move {
                for _ in 0..each {
                    let guard = locks.acquire("room", &LONG).await.expect("it gets its turn");
                    sleep(TICK).await;
                    release(guard).await;
                }
            })
        })
        .collect()
}

async fn all(callers: Vec<JoinHandle<()>>) {
    for caller in callers {
        caller.await.expect("no panic");
    }
}

/// The lock goes back and forth between two managers, with callers of both waiting.
async fn takes_turns(server: &RedisServer, url: &str) {
    let log = Log::record();
    let managers = [manager(url).await, manager(url).await];

    for round in 0..4 {
        let [holder, waiter] = [&managers[round % 2], &managers[(round + 1) % 2]];
        let guard = holder.acquire("room", &LONG).await.expect("it is free");
        let callers = sections(waiter, 10, 2);
        eventually("they wait", || {
            waiter.in_hand().keys == 1 && warnings(&log, server.port()) == round.min(1) + 1
        })
        .await;
        assert!(listed(server).is_empty(), "a waiter without pushes is not listed");

        release(guard).await;
        all(callers).await;
        if round == 2 {
            // The warning is not repeated for new connections.
            server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
    }
    wait_until_clean(server).await;

    for locks in &managers {
        wait_until_idle(locks).await;
    }
    assert_eq!(warnings(&log, server.port()), 2, "one for each manager");
}

#[cfg(feature = "heavy")]
async fn user_without_channels_takes_turns() {
    for more in ["", "+subscribe +publish"] {
        let server = limited(more);
        takes_turns(&server, &server.url_of_user("app")).await;
    }
}

async fn user_that_may_only_subscribe_takes_turns() {
    let server = limited("&cl2:* +subscribe");
    takes_turns(&server, &server.url_of_user("app")).await;
}

async fn user_that_may_only_publish_takes_turns() {
    let server = limited("&cl2:* +publish");
    takes_turns(&server, &server.url_of_user("app")).await;
}

async fn server_with_resp2_only_takes_turns() {
    let renamed = RedisServer::builder().config("rename-command", "HELLO \"\"");
    for (builder, query) in [(renamed, ""), (RedisServer::builder(), "?protocol=resp2")] {
        let server = builder.start();

        takes_turns(&server, &format!("{}{query}", server.url())).await;
    }
}

/// The rights that the warning names are enough for pushes.
async fn user_with_channels_gets_pushes() {
    let log = Log::record();
    let server = limited("&cl2:* +subscribe +publish");
    let url = server.url_of_user("app");
    let holder = manager(&url).await;
    let locks = manager(&url).await;
    let guard = holder.acquire("room", &LONG).await.expect("it is free");
    let callers = sections(&locks, 1, 1);
    wait_until_listed(&server, 1).await;

    release(guard).await;
    all(callers).await;
    wait_until_clean(&server).await;
    assert_eq!(warnings(&log, server.port()), 0);
}

/// One manager has pushes. The other cannot subscribe, cannot publish, or both.
#[cfg(feature = "heavy")]
async fn fleet_of_both_kinds_takes_turns() {
    for more in ["", "&cl2:* +subscribe", "&cl2:* +publish"] {
        let server = limited(more);
        let notified = manager(&server.url()).await;
        let polling = manager(&server.url_of_user("app")).await;

        for [holder, waiter] in
            [[&notified, &polling], [&polling, &notified], [&notified, &polling]]
        {
            let guard = holder.acquire("room", &LONG).await.expect("it is free");
            let callers = sections(waiter, 5, 2);
            eventually("they wait", || waiter.in_hand().keys == 1).await;

            release(guard).await;
            all(callers).await;
        }

        let mut callers = sections(&notified, 10, 20);
        callers.extend(sections(&polling, 10, 20));
        all(callers).await;
        wait_until_clean(&server).await;

        for locks in &[notified, polling] {
            wait_until_idle(locks).await;
        }
    }
}

/// Managers with pushes hand the lock to each other. A waiter without pushes finds it free between
/// them.
async fn waiter_without_pushes_gets_turns_beside_two_with_them() {
    let server = limited("");
    let managers = [manager(&server.url()).await, manager(&server.url()).await];
    let callers: Vec<_> =
        managers.iter().flat_map(|locks| sections(locks, 20, usize::MAX)).collect();
    let polling = manager(&server.url_of_user("app")).await;

    all(sections(&polling, 1, 3)).await;
    callers.iter().for_each(JoinHandle::abort);
}

/// The reverse case: the owner tokens of the manager without pushes show that it cannot publish.
#[cfg(feature = "heavy")]
async fn waiter_with_pushes_gets_turns_beside_one_without_them() {
    let server = limited("");
    let polling = manager(&server.url_of_user("app")).await;
    let callers = sections(&polling, 20, usize::MAX);
    let notified = manager(&server.url()).await;

    for _ in 0..50 {
        all(sections(&notified, 1, 1)).await;
        let so_far = polling.stats().acquired;
        eventually("the others go on", || polling.stats().acquired > so_far + 20).await;
    }

    callers.iter().for_each(JoinHandle::abort);
}

/// Whether the owner tokens of a user with these rights announce hand-offs, before and after the
/// manager's first release.
async fn advertises_pushes(rules: &str) -> [bool; 2] {
    let server = RedisServer::builder().user("app", "word", rules).start();
    let locks = connected(&server).await;
    let mut advertised = [false; 2];
    for advertised in &mut advertised {
        let guard = locks.acquire("room", &LONG).await.expect("it is free");
        let holder = server.cli(&["GET", "room"]);
        *advertised = holder.starts_with("cl2:");
        assert!(*advertised || holder.starts_with("cl0:"), "{holder}");
        release(guard).await;
    }
    advertised
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owner_token_shows_that_holder_cannot_publish() {
    assert_eq!(advertises_pushes(RULES).await, [false, false]);
    assert_eq!(
        advertises_pushes(&format!("resetchannels {RULES} &cl2:* +subscribe")).await,
        [false, false]
    );
    assert_eq!(
        advertises_pushes(&format!("resetchannels {RULES} &cl2:* +publish")).await,
        [true, true]
    );
    // The manager learns that it may not use waiting lists only when a script accesses one.
    assert_eq!(advertises_pushes(&without_lists()).await, [true, false]);
}

/// A manager that has already tried to subscribe. A later attempt would reset what it knows about
/// the waiting lists.
async fn connected(server: &RedisServer) -> LockManager {
    let builder = LockManager::builder().attempt_timeout(Duration::from_secs(10));
    let locks = builder.connect(&server.url_of_user("app")).await.expect("the user is let in");
    locks.receives_pushes().await.expect("the server replies");
    locks
}

#[test]
fn what_is_known_of_lists_holds_for_all_runtimes() {
    let server = RedisServer::builder().user("app", "word", &without_lists()).start();
    let mut locks = None;
    for _ in 0..3 {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let is_first = locks.is_none();
            if is_first {
                locks = Some(connected(&server).await);
            }
            let locks = locks.as_ref().expect("there is one");
            // The first reply shows whether waiting lists are allowed.
            let guards = [
                locks.acquire("room", &LONG).await.expect("it is free"),
                locks.acquire("room2", &LONG).await.expect("it is free"),
            ];
            for (name, guard) in ["room", "room2"].into_iter().zip(guards) {
                let is_first = is_first && name == "room";
                assert_eq!(server.cli(&["GET", name]).starts_with("cl2:"), is_first, "{name}");
                release(guard).await;
            }
        });
    }
}

/// An owner token that is marked as without pushes gets no grant, so it joins no waiting list.
async fn waiter_whose_rights_are_given_while_it_waits_gets_its_turn() {
    let server = limited("");
    let url = server.url_of_user("app");
    let locks = manager(&url).await;
    let other = manager(&server.url()).await;
    let guard = other.acquire("room", &LONG).await.expect("it is free");
    let waiter = tokio::spawn({
        let locks = locks.clone();

        async move { locks.acquire("room", &LONG).await }
    });
    let monitor = Monitor::of(&server);
    let requests = || monitor.calls(&server).iter().filter(|call| call.is_acquire()).count();
    eventually("it sends a request", || requests() > 0).await;

    server.cli(&["ACL", "SETUSER", "app", "&cl2:*", "+subscribe", "+publish"]);
    server.cli(&["CLIENT", "KILL", "USER", "app"]);
    eventually("it listens", || !server.cli(&["PUBSUB", "CHANNELS"]).is_empty()).await;

    let before = requests();
    eventually("it retries", || requests() >= before + 2).await;

    let list = server.cli(&["ZRANGE", "room:{room}:waiting", "0", "-1"]);
    assert!(!list.contains("cl0:"), "{list}");

    release(guard).await;
    release(waiter.await.expect("no panic").expect("its turn")).await;
}

/// A pass is due while there is no connection, and the connection attempt outlasts the request's
/// timeout. No push notifies the manager that it is waiting for its own lock.
async fn waiter_gets_lock_though_its_pass_was_never_sent() {
    let server = limited("");
    let proxy = Proxy::start(server.port());
    let url = server.url_of_user("app");
    let url = url.replace(&server.port().to_string(), &proxy.port().to_string());
    let log = Log::record();
    let locks = manager(&url).await;
    let guard = locks.acquire("room", &LONG).await.expect("it is free");

    // A different lease length than the holder's, so the waiter needs a request.
    let waiter = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire("room", &LONG.expire(LONG_LEASE)).await }
    });

    let connections = |number| locks.in_hand().connections == number;
    // A connection that breaks during its setup is reopened without the manager noticing.
    let is_set_up = || warnings(&log, proxy.port()) == 1;
    eventually("it waits", || is_set_up() && connections(1) && proxy.open() == 1).await;

    proxy.swallow();
    proxy.cut();
    eventually("the manager has noticed", || connections(0)).await;

    drop(guard);
    let overdue = async {
        loop {
            match locks.try_acquire("room", &LONG).await {
                Ok(guard) => assert!(guard.is_none(), "there is no server"),
                Err(error) => break error,
            }
            sleep(ms(10)).await;
        }
    };

    let error = overdue.await;
    assert_matches!(error, LockError::Backend { .. });

    proxy.pass();
    proxy.cut();
    let guard = waiter.await.expect("no panic").expect("the lock that was passed on");
    release(guard).await;
    wait_until_clean(&server).await;
}

/// A user with access to channels, but not to waiting lists.
async fn user_without_lists_takes_turns() {
    let log = Log::record();
    let server = RedisServer::builder().user("app", "word", &without_lists()).start();
    let url = server.url_of_user("app");
    let managers = [manager(&url).await, manager(&url).await];
    let callers: Vec<_> = managers.iter().flat_map(|locks| sections(locks, 10, 5)).collect();

    all(callers).await;
    assert_eq!(server.cli(&["EXISTS", "room:{room}:waiting"]), "0");
    assert_eq!(warnings(&log, server.port()), 2, "one for each manager");
}

fn without_lists() -> String {
    let rules = RULES.replace(" +zcard +zadd +zscore +zrange +zrem", "");
    assert!(!rules.contains("+z"), "{rules}");
    format!("resetchannels {rules} &cl2:* +publish +subscribe")
}

/// A right is revoked while others wait. No script stops halfway, so the lock is either free or
/// handed off, and never stays taken until its lease expires. (A release that may not read the lock
/// does nothing.)
#[cfg(feature = "heavy")]
async fn no_script_ends_half_done() {
    for taken in [
        "-set", "-pttl", "-pexpire", "-del", "-time", "-publish", "-zadd", "-zscore", "-zrange",
        "-zrem", "-zcard",
    ] {
        let server = limited("&cl2:* +subscribe +publish");
        let limited = manager(&server.url_of_user("app")).await;
        let other = manager(&server.url()).await;

        for (holder, waiter) in [(&limited, &other), (&other, &limited)] {
            server.cli(&["ACL", "SETUSER", "app", &taken.replace('-', "+")]);
            let guard = holder.acquire("room", &LONG).await.expect("it is free");
            let caller = tokio::spawn({
                let waiter = waiter.clone();
                async move {
                    let guard = waiter.acquire("room", &LONG).await?;
                    guard.release().await
                }
            });
            wait_until_listed(&server, 1).await;

            server.cli(&["ACL", "SETUSER", "app", taken]);
            let released = guard.release().await;
            let served = caller.await.expect("no panic");
            if std::ptr::eq(waiter, &other) {
                served.unwrap_or_else(|error| panic!("{taken}: {error}, {released:?}"));
            }
            eventually(taken, || server.cli(&["EXISTS", "room"]) == "0").await;
            eventually(taken, || listed(&server).is_empty()).await;
        }
    }
}

/// A TCP proxy accepts and closes connections while its server restarts, as a server without
/// `HELLO` does.
async fn closed_connections_do_not_downgrade_a_server() {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    };

    for (closes, was_connected) in [(2, false), (2, true), (3, true), (7, true)] {
        let server = RedisServer::start();
        let to_close = Arc::new(AtomicUsize::new(0));
        let left = Arc::clone(&to_close);
        let front = Proxy::with_rule(server.port(), move |command, _| {
            let is_down = |left: usize| left.checked_sub(1);
            match command.first().is_some_and(|name| name == "HELLO")
                && left.try_update(SeqCst, SeqCst, is_down).is_ok()
            {
                true => test_support::Verdict::Close(""),
                false => test_support::Verdict::Pass,
            }
        });
        let locks = LockManager::builder().connect_lazy(&server.url_through(front.port()));
        let locks = locks.expect("it is a URL");
        if was_connected {
            locks.ping().await.expect("it runs");
        }
        to_close.store(closes, SeqCst);
        server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        let options = crate::common::store::PATIENT;
        drop(locks.acquire("room", &options).await.expect("the server is back"));
        assert!(locks.receives_pushes().await.expect("it runs"), "{closes}, {was_connected}");
    }
}
