//! A server that is dead, silent, loading, full, a replica, or has lost data. Each caller succeeds
//! or gets an error that names the cause, and none hangs.

use std::{
    assert_matches,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use cache_lock::{
    BackendErrorKind, LockError, LockManager, LockOptions, LostReason, ReleaseOutcome,
};
use test_support::{
    Data, Direction, Fault, LONG_LEASE, Proxy, RedisServer, Verdict, eventually,
    simulation::ROUND_TRIP, wait_until,
};
use tokio::time::{Instant, sleep};

use crate::common::{
    proxied::behind_proxy,
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, guarded},
    timing::ATTEMPT,
};

/// How long a request waits for a connection. It ends before the attempt, so that its error can
/// name the cause.
const CONNECTING: Duration = Duration::from_millis(900);

simulated! {
    alone:
        dead_server_is_unreachable,
        waiters_outlive_restart,
        waiters_of_server_that_stays_dead_get_errors,
        unpolled_caller_keeps_no_other_from_connecting,
        silent_network_is_timeout,
        frozen_server_is_timeout,
        calls_succeed_while_connections_are_killed,
        restart_without_data_ends_leases,
        flush_of_all_data_ends_leases,
        #[cfg(feature = "heavy")] waiters_outlive_refusal_that_passes;
}

/// The longest pause before a manager tries an unreachable server again.
const RECONNECT_PAUSE: Duration = ms(50);

async fn connect(server: &RedisServer) -> LockManager {
    LockManager::connect(&server.url()).await.expect("the server runs")
}

#[track_caller]
fn assert_backend(error: &LockError, kind: BackendErrorKind) {
    let LockError::Backend { source, .. } = error else { panic!("not of the backend: {error:?}") };
    assert_eq!(source.kind(), kind, "{error}");
    assert!(!error.is_contended());
}

/// Many tasks that contend for a lock and check that their sections do not overlap.
struct Hammer {
    inside: Arc<AtomicUsize>,
    tasks: Vec<tokio::task::JoinHandle<Result<i64, LockError>>>,
}

impl Hammer {
    fn start(locks: &LockManager, tasks: usize, rounds: usize, options: LockOptions) -> Self {
        let inside = Arc::new(AtomicUsize::new(0));
        let tasks = (0..tasks).map(|_| {
            let (locks, inside) = (locks.clone(), Arc::clone(&inside));
            tokio::spawn(async move {
                let mut token = 0;
                for _ in 0..rounds {
                    let guard = locks.acquire("room", &options).await?;
                    assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two are inside");
                    tokio::task::yield_now().await;
                    inside.fetch_sub(1, Ordering::SeqCst);
                    assert!(guard.token().as_i64() > token);
                    token = guard.token().as_i64();
                    // The release may fail, and then continues in the background.
                    let _ = guard.release().await;
                }
                Ok(token)
            })
        });
        let tasks = tasks.collect();
        Self { inside, tasks }
    }

    fn is_done(&self) -> bool {
        self.tasks.iter().all(tokio::task::JoinHandle::is_finished)
    }

    async fn outcomes(self) -> Vec<Result<i64, LockError>> {
        let mut outcomes = Vec::new();
        for task in self.tasks {
            outcomes.push(guarded(task).await.expect("no panic"));
        }
        assert_eq!(self.inside.load(Ordering::SeqCst), 0);
        outcomes
    }

    /// Calls `disturb` repeatedly while the tasks run, and asserts that they all succeed.
    async fn while_running(self, disturb: impl Fn()) {
        while !self.is_done() {
            disturb();
            sleep(Duration::from_millis(10)).await;
        }
        for outcome in self.outcomes().await {
            outcome.expect("it has time enough");
        }
    }
}

async fn dead_server_is_unreachable() {
    let server = RedisServer::start();
    let cold = LockManager::builder().connect_lazy(&server.url()).expect("a URL");
    let warm = connect(&server).await;
    let held = warm.acquire("held", &PATIENT).await.expect("it is free");

    server.kill();
    for locks in [&cold, &warm] {
        for timeout in [Duration::ZERO, ms(300)] {
            let options = ONCE.timeout(timeout);
            let start = Instant::now();
            let error = locks.acquire("room", &options).await.expect_err("it is dead");
            assert!(
                (timeout..=timeout.max(RECONNECT_PAUSE)).contains(&start.elapsed()),
                "{:?}",
                start.elapsed()
            );
            assert_backend(&error, BackendErrorKind::Unreachable);
            assert!(error.is_retryable());
            assert!(locks.try_acquire("room", &options).await.is_err(), "the server is dead");
        }
    }
    assert_backend(&held.release().await.expect_err("it is dead"), BackendErrorKind::Unreachable);

    server.restart(Data::Lose);
    for locks in [&cold, &warm] {
        locks.run("room", &PATIENT, async |_| ()).await.expect("it is back");
    }
}

async fn waiters_outlive_restart() {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    let holder = connect(&server).await;
    let held = holder.acquire("room", &PATIENT).await.expect("it is free");
    let waiters = Hammer::start(&locks, 100, 1, PATIENT);
    eventually("they wait", || locks.in_hand().tasks >= 100 && server.calls("zadd") > 0).await;

    server.kill();
    sleep(ms(200)).await;
    assert!(!waiters.is_done());

    server.restart(Data::Lose);
    for outcome in waiters.outcomes().await {
        let token = outcome.expect("it has time enough");
        assert!(token > held.token().as_i64());
    }

    // The manager has checked the lease as soon as it could.
    assert_eq!(held.lost().await, LostReason::Gone);
    assert_eq!(held.release().await.ok(), Some(ReleaseOutcome::AlreadyExpired));
}

async fn waiters_of_server_that_stays_dead_get_errors() {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    let holder = connect(&server).await;
    let held = holder.acquire("room", &PATIENT).await.expect("it is free");

    let start = Instant::now();
    let waiters = Hammer::start(&locks, 100, 1, PATIENT.timeout(Duration::from_secs(3)));
    eventually("they wait", || locks.in_hand().tasks >= 100 && server.calls("zadd") > 0).await;

    server.kill();
    for outcome in waiters.outcomes().await {
        assert_backend(&outcome.expect_err("it is dead"), BackendErrorKind::Unreachable);
    }
    assert_eq!(start.elapsed(), Duration::from_secs(3));

    drop(held);
}

/// A future that is left unpolled, as in a `select!`, while the connection is being opened for it.
async fn unpolled_caller_keeps_no_other_from_connecting() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());

    proxy.set(Direction::Replies, Fault::Delay(ms(50)));
    let locks =
        LockManager::builder().connect_lazy(&server.url_through(proxy.port())).expect("a URL");
    let mut unpolled = std::pin::pin!(locks.acquire("unpolled", &PATIENT));
    std::future::poll_fn(|context| {
        assert!(unpolled.as_mut().poll(context).is_pending());
        std::task::Poll::Ready(())
    })
    .await;
    locks.run("room", &PATIENT, async |_| ()).await.expect("it is free");
    assert_eq!(proxy.accepted(), 1, "they share a connection");

    drop(unpolled.await.expect("it is free"));
}

async fn silent_network_is_timeout() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let url = server.url_through(proxy.port());
    let cold = LockManager::builder().connect_lazy(&url).expect("a URL");
    let warm = LockManager::connect(&url).await.expect("the server runs");
    let held = warm.acquire("held", &PATIENT).await.expect("it is free");

    proxy.swallow();
    for (locks, attempt) in [(&cold, CONNECTING), (&warm, ATTEMPT)] {
        for timeout in [Duration::ZERO, ms(2500)] {
            let start = Instant::now();
            let acquired = locks.acquire("room", &ONCE.timeout(timeout)).await;
            assert_eq!(start.elapsed(), timeout.max(attempt));
            let error = acquired.expect_err("it is silent");
            assert_backend(&error, BackendErrorKind::Timeout);
            assert!(error.is_retryable());
        }
    }

    let start = Instant::now();
    let extended = held.extend(2 * LONG_LEASE).await;
    // The manager has abandoned its connection by now.
    assert_eq!(start.elapsed(), CONNECTING);
    assert_backend(&extended.expect_err("it is silent"), BackendErrorKind::Timeout);
    assert!(!held.is_lost(), "no reply reported a loss");

    let start = Instant::now();
    let error = held.release().await.expect_err("it is silent");
    assert_eq!(start.elapsed(), CONNECTING);
    assert_backend(&error, BackendErrorKind::Timeout);

    proxy.pass();
    for locks in [&cold, &warm] {
        locks.run("room", &PATIENT, async |_| ()).await.expect("it is back");
    }
    eventually("the release was tried again", || server.cli(&["EXISTS", "held"]) == "0").await;
}

async fn frozen_server_is_timeout() {
    let server = RedisServer::start();
    let cold = LockManager::builder().connect_lazy(&server.url()).expect("a URL");
    let warm = connect(&server).await;

    server.stop();
    for (locks, attempt) in [(&cold, CONNECTING), (&warm, ATTEMPT)] {
        let start = Instant::now();
        let error = locks.acquire("room", &ONCE).await.expect_err("it is silent");
        assert_eq!(start.elapsed(), attempt);
        assert_backend(&error, BackendErrorKind::Timeout);
    }

    server.cont();
    for locks in [&cold, &warm] {
        locks.run("room", &PATIENT, async |_| ()).await.expect("it is back");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn loading_server_is_waited_for() {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    server.restart_loading();
    let error = guarded(locks.acquire("room", &ONCE)).await.expect_err("it is loading");
    assert_backend(&error, BackendErrorKind::Loading);
    assert!(error.is_retryable());
    let waiter = Hammer::start(&locks, 1, 1, PATIENT);
    server.finish_loading();
    for outcome in waiter.outcomes().await {
        outcome.expect("it has time enough");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_server_grants_nothing_and_keeps_what_it_has() {
    let server = RedisServer::builder().config("maxmemory-policy", "noeviction").start();
    let locks = connect(&server).await;
    let held = locks.acquire("held", &PATIENT).await.expect("it is free");
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    let error = guarded(locks.acquire("room", &ONCE)).await.expect_err("it is full");
    assert_backend(&error, BackendErrorKind::OutOfMemory);
    assert!(error.is_retryable());
    assert_eq!(server.cli(&["EXISTS", "room", "room:{room}:fence"]), "0");
    let contended = guarded(locks.acquire("held", &ONCE)).await.expect_err("it is held");
    assert!(contended.is_contended(), "it is ours, whatever the server says: {contended}");
    guarded(held.extend(2 * LONG_LEASE)).await.expect("that takes no memory");
    assert_eq!(guarded(held.release()).await.ok(), Some(ReleaseOutcome::Released));
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    guarded(locks.run("room", &ONCE, async |_| ())).await.expect("there is room again");
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_that_became_replica_is_read_only() {
    let (server, primary) = (RedisServer::start(), RedisServer::start());
    let locks = connect(&server).await;
    guarded(locks.run("room", &ONCE, async |_| ())).await.expect("it is free");
    server.cli(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    let error = guarded(locks.acquire("room", &ONCE)).await.expect_err("it takes no writes");
    assert_backend(&error, BackendErrorKind::ReadOnly);
    assert!(error.is_retryable());
    let waiter = Hammer::start(&locks, 1, 1, PATIENT);
    server.cli(&["REPLICAOF", "NO", "ONE"]);
    for outcome in waiter.outcomes().await {
        outcome.expect("it takes writes again");
    }
}

/// Signals a thread to stop on drop, so also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread")]
async fn calls_succeed_while_scripts_are_flushed() {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::SeqCst) {
                server.cli(&["SCRIPT", "FLUSH"]);
            }
        });
        let _stop = Stop(&done);
        let hammering = async {
            for _ in 0..500 {
                // Without retries, since no call may fail.
                let guard = guarded(locks.acquire("room", &ONCE)).await.expect("it is free");
                guarded(guard.extend(2 * LONG_LEASE)).await.expect("it is held");
                assert_eq!(guarded(guard.release()).await.ok(), Some(ReleaseOutcome::Released));
            }
        };
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(hammering));
    });
    Hammer::start(&locks, 20, 5, PATIENT)
        .while_running(|| drop(server.cli(&["SCRIPT", "FLUSH"])))
        .await;
}

/// On the wall clock, a busy machine could take longer to connect than a connection lives.
async fn calls_succeed_while_connections_are_killed() {
    let (server, proxy, locks) = behind_proxy().await;
    let hammer = Hammer::start(&locks, 20, 10, PATIENT);

    // The cuts fall on each step of connecting, acquiring and releasing.
    for pause in (1..=20).cycle().take_while(|_| !hammer.is_done()) {
        sleep(ms(pause)).await;
        proxy.cut();
    }

    for outcome in hammer.outcomes().await {
        outcome.expect("it has time enough");
    }
    assert!(proxy.accepted() > 5, "{} connections", proxy.accepted());
    eventually("all is released", || server.cli(&["EXISTS", "room"]) == "0").await;
}

/// The server loses its data while a lock is held.
async fn data_is_lost(lose: impl Fn(&RedisServer), noticed_within: Duration) {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    let other = connect(&server).await;
    let options = PATIENT.expire(Duration::from_secs(6));
    let first = locks.acquire("room", &options).await.expect("it is free");
    let second = locks.acquire("hall", &options.renew(false)).await.expect("it is free");

    let start = Instant::now();
    lose(&server);
    let next = other.acquire("room", &options).await.expect("the record is gone");
    assert!(next.token() > first.token());
    assert_eq!(first.lost().await, LostReason::Gone);
    assert!(start.elapsed() <= noticed_within, "{:?}", start.elapsed());
    assert_matches!(
        second.extend(Duration::from_secs(6)).await,
        Err(LockError::Lost { reason: LostReason::Gone, .. })
    );
    assert_eq!(server.cli(&["EXISTS", "hall"]), "0", "what is gone is not made again");

    for guard in [first, second] {
        assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::AlreadyExpired));
    }
    assert_eq!(next.release().await.ok(), Some(ReleaseOutcome::Released), "the lock is ours");
}

async fn restart_without_data_ends_leases() {
    data_is_lost(|server| server.restart(Data::Lose), RECONNECT_PAUSE).await;
}

async fn flush_of_all_data_ends_leases() {
    // The holder notices at its next renewal, after a third of the lease.
    data_is_lost(|server| drop(server.cli(&["FLUSHALL"])), ms(2000) + ROUND_TRIP).await;
}

/// All callers of a key wait until a transient error ends.
#[cfg(feature = "heavy")]
async fn waiters_outlive_refusal_that_passes() {
    let refusals = [
        "BUSY Redis is busy running a script. You can only call SCRIPT KILL",
        "CLUSTERDOWN The cluster is down",
        "ERR max number of clients reached",
        "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
        "MISCONF Redis is configured to save RDB snapshots",
        "NOREPLICAS Not enough good replicas to write.",
        "TRYAGAIN Multiple keys request during rehashing of slot",
    ];
    for refusal in refusals {
        let server = RedisServer::start();
        let refuses = Arc::new(AtomicBool::new(true));
        let refused = Arc::new(AtomicUsize::new(0));
        let front = Proxy::with_rule(server.port(), {
            let refuses = Arc::clone(&refuses);
            let refused = Arc::clone(&refused);
            move |parts, _| match parts.first().map(String::as_str) {
                Some("EVAL" | "EVALSHA") if parts[2] != "0" && refuses.load(Ordering::SeqCst) => {
                    refused.fetch_add(1, Ordering::SeqCst);
                    Verdict::Refuse(refusal)
                }
                _ => Verdict::Pass,
            }
        });
        let url = server.url_through(front.port());
        let locks = LockManager::connect(&url).await.expect("the server runs");
        let error = locks.acquire("hall", &ONCE).await.expect_err(refusal);
        assert_backend(&error, BackendErrorKind::Unavailable);
        assert!(error.is_retryable(), "{error}");

        let waiters = Hammer::start(&locks, 10, 1, PATIENT);
        let requests = refused.load(Ordering::SeqCst);
        eventually("they retry", || refused.load(Ordering::SeqCst) > requests + 3).await;
        assert!(waiters.tasks.iter().all(|waiter| !waiter.is_finished()), "{refusal}");

        refuses.store(false, Ordering::SeqCst);
        for outcome in waiters.outcomes().await {
            outcome.expect(refusal);
        }
    }
}

/// MISCONF means that the last save has failed. The error is transient, so an acquisition waits
/// until it ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_outlive_failed_save() {
    let server = RedisServer::builder().config("save", "3600 1").start();
    let dir = server.cli(&["CONFIG", "GET", "dir"]);
    let dir = dir.split_whitespace().last().expect("it has one").trim_matches('"');
    let in_the_way = std::path::Path::new(dir).join("dump.rdb");
    let status = |status: &str| {
        server.cli(&["INFO", "persistence"]).contains(&format!("rdb_last_bgsave_status:{status}"))
    };
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    std::fs::create_dir(&in_the_way).expect("there is no dump");
    server.cli(&["BGSAVE"]);
    wait_until("the save has failed", || status("err"));
    let once = LockOptions::new().timeout(Duration::ZERO);
    let error = locks.acquire("room", &once).await.expect_err("the server takes no writes");
    assert!(
        error.is_retryable() && error.to_string().contains("does not accept writes"),
        "{error}"
    );
    let waiting = tokio::spawn({
        let locks = locks.clone();
        let options = LockOptions::new().timeout(Duration::from_mins(1));
        async move { locks.acquire("room", &options).await }
    });
    let requests = server.calls("evalsha");
    wait_until("it retries", || {
        assert!(!waiting.is_finished(), "it does not wait");
        server.calls("evalsha") > requests + 2
    });
    std::fs::remove_dir(&in_the_way).expect("it is empty");
    server.cli(&["BGSAVE"]);
    let guard = waiting.await.expect("no panic").expect("the save has succeeded");
    guard.release().await.expect("the server responds");
}
