//! Connections that hang, break while they are set up, or lead to a server that refuses.

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use cache_lock::{BackendErrorKind, LockError, LockManager, LostReason, ReleaseOutcome};
use test_support::{
    Data, Direction, Fault, LONG_LEASE, Proxy, RedisServer, Verdict, eventually,
    simulation::ROUND_TRIP, wait_until,
};
use tokio::time::{Instant, sleep};

use super::ATTEMPT;
use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{LONG, guarded},
    timing::{assert_at_most, assert_within},
    waiters::wait_until_listed,
};

simulated! {
    alone:
        mute_connection_delays_caller_by_one_attempt,
        lease_survives_mute_connection,
        restart_without_data_ends_leases_at_once,
        #[cfg(feature = "heavy")] retries_on_a_replica_share_connection_attempts,
        holder_behind_replica_finds_primary,
        manager_is_idle_while_full_server_refuses_to_subscribe,
        #[cfg(feature = "heavy")] pushes_have_a_connection_of_their_own;
}

async fn connect(port: u16) -> LockManager {
    let url = format!("redis://127.0.0.1:{port}/");
    LockManager::connect(&url).await.expect("the server is there")
}

fn lazy(port: u16) -> LockManager {
    LockManager::builder().connect_lazy(&format!("redis://127.0.0.1:{port}/")).expect("a URL")
}

/// A connection that was opened while replies were lost stays mute, but the next connection works.
async fn mute_connection_delays_caller_by_one_attempt() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());

    proxy.set(Direction::Replies, Fault::Swallow);
    let locks = lazy(proxy.port());

    let start = Instant::now();
    let caller = tokio::spawn(async move {
        let options = LONG.timeout(ms(4500));
        locks.acquire("room", &options).await?.release().await
    });
    eventually("a connection is mute", || proxy.commands() > 0).await;

    sleep(ms(300)).await;
    proxy.pass();
    let released = caller.await.expect("no panic").expect("the next connection works");
    // Connecting, acquiring and releasing take two round trips each on a new server.
    assert_within(start.elapsed(), ATTEMPT..=ATTEMPT + 6 * ROUND_TRIP);
    assert_eq!(released, ReleaseOutcome::Released);
}

async fn lease_survives_mute_connection() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let locks = connect(proxy.port()).await;
    let guard = locks.acquire("room", &LONG.expire(Duration::from_secs(6))).await;
    let guard = guard.expect("it is free");
    let connections = proxy.accepted();
    sleep(ms(1200)).await;

    proxy.set(Direction::Replies, Fault::Swallow);
    eventually("the renewer opens its connection", || proxy.accepted() > connections).await;

    sleep(ms(300)).await;
    proxy.pass();
    eventually("the lease is renewed", || {
        guard.is_lost() || guard.remaining() > Duration::from_secs(5)
    })
    .await;
    assert!(!guard.is_lost());
    assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::Released));
}

/// The holder's next renewal is twenty minutes away.
async fn restart_without_data_ends_leases_at_once() {
    let server = RedisServer::start();
    let locks = connect(server.port()).await;
    let other = connect(server.port()).await;
    let renewed = locks.acquire("room", &LONG).await.expect("it is free");
    let fixed = locks.acquire("hall", &LONG.renew(false)).await.expect("it is free");

    let start = Instant::now();
    server.restart(Data::Lose);
    assert_eq!(renewed.lost().await, LostReason::Gone);
    assert_eq!(fixed.lost().await, LostReason::Gone);
    assert_at_most(start.elapsed(), 3 * ROUND_TRIP);

    other.run("room", &LONG, async |_| ()).await.expect("it is free");
}

/// Another manager has the lock by the time the holder reconnects. Only the holder's first request
/// after that gets a reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_without_data_leaves_two_holders_for_one_trip() {
    let server = RedisServer::start();
    let (is_shut, allowed) =
        (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(usize::MAX)));
    let front = Proxy::with_rule(server.port(), {
        let (is_shut, allowed) = (Arc::clone(&is_shut), Arc::clone(&allowed));
        move |parts, _| match parts.first().map(String::as_str) {
            None if is_shut.load(Ordering::SeqCst) => Verdict::Close(""),
            Some("EVAL" | "EVALSHA") if parts[2] != "0" => {
                let left = |left: usize| left.checked_sub(1);
                match allowed.try_update(Ordering::SeqCst, Ordering::SeqCst, left) {
                    Ok(_) => Verdict::Pass,
                    Err(_) => Verdict::Refuse("BUSY Redis is busy running a script."),
                }
            }
            _ => Verdict::Pass,
        }
    });
    let locks = connect(front.port()).await;
    let guard = locks.acquire("room", &LONG).await.expect("it is free");
    is_shut.store(true, Ordering::SeqCst);
    allowed.store(1, Ordering::SeqCst);
    server.restart(Data::Lose);
    let next = connect(server.port()).await.acquire("room", &LONG).await.expect("it is free");
    assert!(!guard.is_lost(), "its manager has sent no request");
    is_shut.store(false, Ordering::SeqCst);
    assert_eq!(guarded(guard.lost()).await, LostReason::Gone);
    assert_eq!(guarded(next.release()).await.ok(), Some(ReleaseOutcome::Released));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_with_data_ends_no_lease() {
    let server = RedisServer::start();
    let locks = connect(server.port()).await;
    let renewed = locks.acquire("room", &LONG).await.expect("it is free");
    let fixed = locks.acquire("hall", &LONG.renew(false)).await.expect("it is free");
    let left = || server.cli(&["PTTL", "hall"]).parse::<u64>().expect("a number");
    let before = left();
    server.restart(Data::Keep);
    wait_until("the leases are looked at", || server.calls("get") >= 2);
    assert!(left() <= before, "a lease that is not renewed is not made longer");
    for guard in [renewed, fixed] {
        assert!(!guard.is_lost());
        assert_eq!(guarded(guard.release()).await.ok(), Some(ReleaseOutcome::Released));
    }
}

/// Callers that all retry for four seconds share their connection attempts, and find the server
/// once it is back.
#[cfg(feature = "heavy")]
async fn retries_on_a_replica_share_connection_attempts() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let locks = connect(proxy.port()).await;
    server.cli(&["REPLICAOF", "127.0.0.1", "1"]);
    let callers = |timeout| -> Vec<_> {
        let caller = |key: usize| {
            let locks = locks.clone();
            let options = LONG.timeout(timeout);
            tokio::spawn(
                async move { locks.run(format!("room:{key}"), &options, async |_| ()).await },
            )
        };
        (0..100).map(caller).collect()
    };

    let start = Instant::now();
    for caller in callers(Duration::from_secs(4)) {
        let error = caller.await.expect("no panic").expect_err("it takes no writes");
        let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::ReadOnly, "{error}");
    }
    assert_eq!(start.elapsed(), Duration::from_secs(4));
    assert!(proxy.accepted() < 200, "{} connections", proxy.accepted());

    let before = proxy.accepted();
    let callers = callers(Duration::from_secs(50));
    eventually("they retry", || proxy.accepted() > before + 2).await;

    server.cli(&["REPLICAOF", "NO", "ONE"]);
    for caller in callers {
        caller.await.expect("no panic").expect("it takes writes again");
    }
}

/// A release or an extension that reaches a replica is retried on the next connection.
async fn holder_behind_replica_finds_primary() {
    let server = Arc::new(RedisServer::start());
    let proxy = Arc::new(Proxy::start(server.port()));
    let locks = LockManager::connect(&server.url_through(proxy.port())).await.expect("it is there");
    let guard = locks.acquire("room", &LONG).await.expect("it is free");

    // The server is a replica until another connection was tried.
    let fail_over = || {
        let server = Arc::clone(&server);
        let proxy = Arc::clone(&proxy);
        let before = proxy.accepted();
        server.cli(&["REPLICAOF", "127.0.0.1", "1"]);
        tokio::spawn(async move {
            eventually("another connection is tried", || proxy.accepted() > before + 1).await;
            server.cli(&["REPLICAOF", "NO", "ONE"]);
        })
    };
    let promoted = fail_over();
    let extended = guard.extend(Duration::from_hours(2)).await;
    extended.expect("the primary is there again");
    promoted.await.expect("no panic");
    let promoted = fail_over();
    let released = guard.release().await;
    assert_eq!(released.expect("the primary is there again"), ReleaseOutcome::Released);

    promoted.await.expect("no panic");
}

/// A manager still gets pushes later if the server is busy or loading when it first subscribes.
#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_is_busy_is_listened_to_later() {
    let log = Log::record();
    for (command, error) in [
        ("SUBSCRIBE", "BUSY Redis is busy running a script. You can only call SCRIPT KILL"),
        ("PUBLISH", "BUSY Redis is busy running a script. You can only call SCRIPT KILL"),
        ("SUBSCRIBE", "LOADING Redis is loading the dataset in memory"),
    ] {
        let server = RedisServer::start();
        let (busy, refused) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicUsize::new(0)));
        let front = Proxy::with_rule(server.port(), {
            let (busy, refused) = (Arc::clone(&busy), Arc::clone(&refused));
            move |parts, _| {
                let judged = parts.first().is_some_and(|name| name == command);
                if judged && busy.load(Ordering::SeqCst) {
                    refused.fetch_add(1, Ordering::SeqCst);
                    return Verdict::Refuse(error);
                }
                Verdict::Pass
            }
        });
        let (holder, locks) = (connect(server.port()).await, connect(front.port()).await);
        let guard = holder.acquire("room", &LONG).await.expect("it is free");
        let waiter = tokio::spawn({
            let locks = locks.clone();
            async move { locks.run("room", &LONG, async |_| ()).await }
        });
        wait_until("it is refused", || refused.load(Ordering::SeqCst) > 2);
        busy.store(false, Ordering::SeqCst);
        wait_until_listed(&server, 1).await;
        guard.release().await.expect("the server responds");
        guarded(waiter).await.expect("no panic").expect("it is notified");
        assert_eq!(log.count(front.port(), "no push notifications"), 0, "{command}: {error}");
    }
}

/// A full Redis 8.8 rejects SUBSCRIBE with this error. The retries keep no state for a caller that
/// has gone.
async fn manager_is_idle_while_full_server_refuses_to_subscribe() {
    let server = RedisServer::start();
    let is_full = Arc::new(AtomicBool::new(true));
    let front = Proxy::with_rule(server.port(), {
        let is_full = Arc::clone(&is_full);
        move |parts, _| match parts.first() {
            Some(name) if name == "SUBSCRIBE" && is_full.load(Ordering::SeqCst) => {
                Verdict::Refuse("OOM command not allowed when used memory > 'maxmemory'.")
            }
            _ => Verdict::Pass,
        }
    });
    let locks = connect(front.port()).await;
    assert!(!locks.receives_pushes().await.expect("the server responds"));

    // Several times in a row, as no timer is set during a retry.
    let mut idle = 0;
    eventually("it stays idle", || {
        idle = if locks.in_hand().timers == 0 { idle + 1 } else { 0 };
        idle == 250
    })
    .await;

    is_full.store(false, Ordering::SeqCst);
    eventually("it subscribes", || server.cli(&["PUBSUB", "CHANNELS"]).contains("cl2:")).await;
}

/// Some servers take no other commands on a connection that is subscribed, as in RESP2.
#[cfg(feature = "heavy")]
async fn pushes_have_a_connection_of_their_own() {
    let log = Log::record();
    let server = RedisServer::start();
    let front = Proxy::with_rule(server.port(), |parts, subscribed| match parts.first() {
        Some(name) if subscribed && name != "SUBSCRIBE" => Verdict::Refuse(
            "ERR Can't execute 'publish': only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT are \
             allowed in this context",
        ),
        _ => Verdict::Pass,
    });
    let holder = connect(front.port()).await;
    let locks = connect(front.port()).await;
    let lease = LONG.expire(Duration::from_secs(2));
    let guard = holder.acquire("room", &lease).await.expect("it is free");
    let waiter = tokio::spawn({
        let locks = locks.clone();
        async move { locks.run("room", &LONG, async |_| ()).await }
    });
    wait_until_listed(&server, 1).await;

    let renewals = server.calls("pexpire");
    eventually("it is renewed", || guard.is_lost() || server.calls("pexpire") > renewals + 1).await;

    guard.extend(LONG_LEASE).await.expect("it is not lost");
    assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::Released));

    waiter.await.expect("no panic").expect("it is notified");
    assert_eq!(log.count(front.port(), "no push notifications"), 0);
}

/// The connection breaks at SUBSCRIBE: that says nothing about the user's rights.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_that_breaks_while_it_is_set_up_is_opened_again() {
    let log = Log::record();
    let server = RedisServer::start();
    let broken = Arc::new(AtomicUsize::new(0));
    let front = Proxy::with_rule(server.port(), {
        let broken = Arc::clone(&broken);
        move |parts, _| match parts.first() {
            Some(name) if name == "SUBSCRIBE" && broken.fetch_add(1, Ordering::SeqCst) < 2 => {
                Verdict::Close("")
            }
            _ => Verdict::Pass,
        }
    });
    let (holder, locks) = (connect(server.port()).await, connect(front.port()).await);
    let guard = holder.acquire("room", &LONG).await.expect("it is free");
    let waiter = tokio::spawn(async move { locks.run("room", &LONG, async |_| ()).await });
    wait_until_listed(&server, 1).await;
    guard.release().await.expect("the server responds");
    guarded(waiter).await.expect("no panic").expect("it is notified");
    assert!(broken.load(Ordering::SeqCst) > 2);
    assert_eq!(log.count(front.port(), "no push notifications"), 0);
}

async fn refusal(port: u16) -> (String, BackendErrorKind, bool) {
    let error = LockManager::connect(&format!("redis://127.0.0.1:{port}/")).await;
    let error = error.expect_err("no connection is taken");
    let LockError::Connect { source, .. } = &error else { panic!("{error:?}") };
    (error.to_string(), source.kind(), error.is_retryable())
}

/// The error includes the reason that a server gives before it closes a connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn error_includes_what_server_sends_before_it_closes() {
    let server = RedisServer::start();
    for (text, what, kind, retryable) in [
        (
            "-ERR max number of clients reached\r\n",
            "max number",
            BackendErrorKind::Unavailable,
            true,
        ),
        (
            "-DENIED Redis is running in protected mode because no password is set. Advice.\r\n",
            "protected mode",
            BackendErrorKind::Denied,
            false,
        ),
    ] {
        let front = Proxy::with_rule(server.port(), move |parts, _| match parts.is_empty() {
            true => Verdict::Close(text),
            false => Verdict::Pass,
        });
        // The two ends of the connection race, so repeat.
        for _ in 0..20 {
            let (message, found, retried) = refusal(front.port()).await;
            assert!(message.contains(what) && !message.contains("Advice"), "{message}");
            assert_eq!((found, retried), (kind, retryable), "{message}");
        }
    }
}

/// A proxy that does not know HELLO replies with its own error text, or with none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_hello_older_protocol_is_spoken() {
    for verdict in [
        Verdict::Refuse("ERR unsupported command `hello`"),
        Verdict::Refuse("ERR invalid request"),
        Verdict::Refuse("ERR command 'hello' is not allowed"),
        Verdict::Refuse("NOPERM this user has no permissions to run the 'hello' command"),
        Verdict::Close(""),
    ] {
        let server = RedisServer::start();
        let front = Proxy::with_rule(server.port(), {
            let verdict = verdict.clone();
            move |parts, _| match parts.first() {
                Some(name) if name == "HELLO" => verdict.clone(),
                _ => Verdict::Pass,
            }
        });
        let locks = connect(front.port()).await;
        let (holder, waiter) = (locks.acquire("room", &LONG).await, locks.clone());
        let waiter = tokio::spawn(async move { waiter.run("room", &LONG, async |_| ()).await });
        let released = guarded(holder.expect("it is free").release()).await;
        assert_eq!(released.ok(), Some(ReleaseOutcome::Released), "{verdict:?}");
        guarded(waiter).await.expect("no panic").expect("it gets its turn");
    }
}

/// A proxy that closes a connection at each command that it does not know.
fn closes_at_unknown(parts: &[String], scripts: bool) -> Verdict {
    match parts.first().map(String::as_str) {
        Some("EVAL" | "EVALSHA") if scripts => Verdict::Pass,
        Some("GET") if !scripts => Verdict::Pass,
        Some(_) => Verdict::Close(""),
        None => Verdict::Pass,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_that_runs_only_scripts_is_enough() {
    let log = Log::record();
    let server = RedisServer::start();
    let front = Proxy::with_rule(server.port(), |parts, _| closes_at_unknown(parts, true));
    let locks = connect(front.port()).await;
    let waiter = locks.clone();
    let guard = guarded(locks.acquire("room", &LONG)).await.expect("it is free");
    let waiter = tokio::spawn(async move { waiter.run("room", &LONG, async |_| ()).await });
    assert_eq!(guarded(guard.release()).await.ok(), Some(ReleaseOutcome::Released));
    guarded(waiter).await.expect("no panic").expect("it gets its turn");
    // The inbox warns from the manager's thread, and is certain to open only once the server has
    // refused a lock.
    server.cli(&["SET", "taken", "rival", "PX", "3600000"]);
    assert!(guarded(locks.try_acquire("taken", &LONG)).await.expect("it runs").is_none());
    wait_until("it warns", || log.count(front.port(), "no push notifications") > 0);
    assert_eq!(log.count(front.port(), "no push notifications"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_that_closes_at_scripts_without_keys_is_enough() {
    let server = RedisServer::start();
    let front =
        Proxy::with_rule(server.port(), |parts, _| match parts.first().map(String::as_str) {
            Some("EVAL") if parts[2] == "0" => Verdict::Close(""),
            _ => Verdict::Pass,
        });
    let locks = lazy(front.port());
    let waiter = locks.clone();
    let guard = guarded(locks.acquire("room", &LONG)).await.expect("it is free");
    let waiter = tokio::spawn(async move { waiter.run("room", &LONG, async |_| ()).await });
    let released = guarded(guard.release()).await.expect("it is released");
    assert_eq!(released, ReleaseOutcome::Released);
    guarded(waiter).await.expect("no panic").expect("it gets its turn");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_without_scripts_over_several_keys_is_refused() {
    let server = RedisServer::start();
    let closes = Proxy::with_rule(server.port(), |parts, _| closes_at_unknown(parts, false));
    let refuses =
        Proxy::with_rule(server.port(), |parts, _| match parts.first().map(String::as_str) {
            Some("HELLO") => Verdict::Refuse("ERR unsupported command `hello`"),
            Some("EVAL" | "EVALSHA") => Verdict::Refuse("ERR scripts take one key at most"),
            _ => Verdict::Pass,
        });
    for front in [closes, refuses] {
        let (message, kind, retryable) = refusal(front.port()).await;
        assert!(message.contains("does not run scripts with several keys"), "{message}");
        assert_eq!((kind, retryable), (BackendErrorKind::Configuration, false), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_whose_server_is_down_is_a_retryable_error() {
    let server = RedisServer::start();
    let closes = Proxy::with_rule(server.port(), |_, _| Verdict::Close(""));
    let refuses =
        Proxy::with_rule(server.port(), |parts, _| match parts.first().map(String::as_str) {
            Some("GET" | "EVAL") => Verdict::Refuse("ERR Connection refused"),
            _ => Verdict::Close(""),
        });
    for front in [closes, refuses] {
        let (message, _, is_retryable) = refusal(front.port()).await;
        assert!(is_retryable && !message.contains("several keys"), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_server_is_reported_and_waited_for() {
    let server = RedisServer::builder().config("maxclients", "1").start();
    let mut only = loop {
        let mut client = TcpStream::connect(("127.0.0.1", server.port())).expect("it listens");
        let mut reply = [0; 5];
        // The server closes the connections that exceed its limit.
        if client.write_all(b"PING\r\n").and_then(|()| client.read_exact(&mut reply)).is_ok()
            && reply == *b"+PONG"
        {
            break client;
        }
    };
    let locks = lazy(server.port());
    let waiter = tokio::spawn(async move { locks.run("room", &LONG, async |_| ()).await });
    for _ in 0..5 {
        let (message, kind, retryable) = refusal(server.port()).await;
        assert!(message.contains("max number of clients reached"), "{message}");
        assert_eq!((kind, retryable), (BackendErrorKind::Unavailable, true), "{message}");
    }
    assert!(!waiter.is_finished(), "it waits for its turn");
    only.write_all(b"CONFIG SET maxclients 100\r\n").expect("it is let in");
    guarded(waiter).await.expect("no panic").expect("there is room");
}

/// A login service that is down refuses `HELLO`, which says nothing about the server's protocols.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transient_refusal_of_hello_does_not_end_pushes() {
    let server = RedisServer::start();
    let is_first = AtomicBool::new(true);
    let front = Proxy::with_rule(server.port(), move |parts, _| match parts.first() {
        Some(name) if name == "HELLO" && is_first.swap(false, Ordering::SeqCst) => {
            Verdict::Refuse("ERR IAM Authentication service is not available")
        }
        _ => Verdict::Pass,
    });
    let (holder, locks) = (connect(server.port()).await, connect(front.port()).await);
    let guard = holder.acquire("room", &LONG).await.expect("it is free");
    let waiter = tokio::spawn(async move { locks.run("room", &LONG, async |_| ()).await });
    // Only a manager that receives pushes joins the waiting list.
    wait_until_listed(&server, 1).await;
    guard.release().await.expect("the server replies");
    guarded(waiter).await.expect("no panic").expect("it is notified");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_server_is_not_reported_as_a_missing_database() {
    let server = RedisServer::start();
    let is_busy = Arc::new(AtomicBool::new(true));
    let front = Proxy::with_rule(server.port(), {
        let is_busy = Arc::clone(&is_busy);
        move |parts, _| match parts.first() {
            Some(name) if name == "SELECT" && is_busy.load(Ordering::SeqCst) => Verdict::Refuse(
                "BUSY Redis is busy running a script. You can only call SCRIPT KILL.",
            ),
            _ => Verdict::Pass,
        }
    });
    let url = format!("redis://127.0.0.1:{}/3", front.port());
    let error = LockManager::connect(&url).await.expect_err("the server is busy");
    assert!(error.is_retryable() && !error.to_string().contains("database"), "{error}");

    let locks = LockManager::builder().connect_lazy(&url).expect("a URL");
    let waiter = tokio::spawn(async move { locks.run("room", &LONG, async |_| ()).await });
    wait_until("it retries", || front.accepted() > 3 || waiter.is_finished());
    is_busy.store(false, Ordering::SeqCst);
    guarded(waiter).await.expect("no panic").expect("the script has ended");
}
