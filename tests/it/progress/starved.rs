//! A process that is paused or has a CPU limit. The tests stop and continue a child process, as the
//! kernel does with a container that has used up its quota.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use cache_lock::{LockGuard, LockKey, LockManager, LockOptions, ReleaseOutcome};
use child_process::Child;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use test_support::{Direction, Fault, Proxy, RedisServer, wait_until};
use tokio::{task::JoinSet, time::sleep};

use crate::common::{
    proxied::behind_proxy,
    simulated::ms,
    store::{PATIENT, url_of},
};

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Job {
    /// Acquires locks, reports, and releases them when it is ordered to.
    Release,
    /// Holds leases, while calls arrive at this multiple of the rate that it can serve.
    Overload(f64),
    /// Acquires this many leases at once, and holds them.
    Hold(u32),
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Report {
    /// Leases that were lost, or whose release failed.
    failed: usize,
    /// Calls a second, from 500 callers at a time and under overload.
    capacity: f64,
    served: f64,
}

fn start(url: &str, job: Job) -> Child<Report> {
    let arguments = ["--ignored", "progress::starved::child", "--nocapture"];
    Child::start(&arguments, &(url, job)).expect("the child starts")
}

fn next_report(child: &mut Child<Report>) -> Report {
    child.blocking_next().expect("the child has not failed").expect("the child reports")
}

fn send(process: Pid, signal: Signal) {
    kill_process(process, signal).expect("the child exists");
}

#[test]
fn pause_fails_no_release_and_keeps_connection() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let mut child = start(&server.url_through(proxy.port()), Job::Release);
    let process = Pid::from_child(&child.process);
    next_report(&mut child);
    let connections = proxy.accepted();

    // The replies arrive during the pause.
    proxy.set(Direction::Replies, Fault::Hold);
    child.send(&()).expect("the child reads");
    wait_until("a reply is on its way", || proxy.has_held());
    send(process, Signal::STOP);
    proxy.pass();
    thread::sleep(ms(1500));
    send(process, Signal::CONT);

    assert_eq!(next_report(&mut child).failed, 0);
    assert_eq!(proxy.accepted(), connections);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_trickles_bytes_still_times_out() {
    let (_server, proxy, locks) = behind_proxy().await;
    let guard = locks.acquire("room", &PATIENT).await.expect("free");

    // Each reply becomes one more byte of a line that never ends.
    proxy.set(Direction::Replies, Fault::Replace("+"));
    let mut pings = JoinSet::new();
    let release = tokio::spawn(guard.release());
    test_support::eventually("the release has timed out", || {
        let locks = locks.clone();
        pings.spawn(async move { locks.ping().await });
        release.is_finished()
    })
    .await;

    let error = release.await.expect("no panic").expect_err("no reply is complete");
    assert!(error.is_retryable(), "{error}");
}

/// Runs a job for 5 ms in every 100, which on two cores is a tenth of a core. It must
/// neither lose a lease nor reconnect.
fn run_limited(servers: usize, job: Job) -> Report {
    let servers = Vec::from_iter((0..servers).map(|_| RedisServer::start()));
    let url = if let [server] = &servers[..] { server.url() } else { url_of(&servers) };
    // Each handshake publishes once, and these locks have no waiters to notify. `HELLO` would also
    // count the inbox's probes.
    let connections = || servers.iter().map(|server| server.calls("publish")).sum::<u64>();

    let mut child = start(&url, job);
    let process = Pid::from_child(&child.process);
    next_report(&mut child);
    let before = connections();
    assert!(before > 0, "connections are counted");

    child.send(&()).expect("the child reads");
    let report = thread::scope(|scope| {
        let report = scope.spawn(|| next_report(&mut child));
        while !report.is_finished() {
            send(process, Signal::STOP);
            thread::sleep(ms(95));
            send(process, Signal::CONT);
            thread::sleep(ms(5));
        }
        report.join().expect("no panic")
    });

    let reconnects = connections() - before;
    println!("{job:?} on {} servers: {report:.0?}, {reconnects} reconnects", servers.len());
    assert_eq!((report.failed, reconnects), (0, 0));
    report
}

#[test]
#[ignore = "scripts/test.sh --soak runs it alone"]
fn limited_process_keeps_its_leases_at_twice_its_capacity() {
    run_limited(1, Job::Overload(2.0));
}

#[test]
#[ignore = "scripts/test.sh --soak runs it alone"]
fn limited_process_keeps_its_leases_at_ten_times_its_capacity() {
    run_limited(1, Job::Overload(10.0));
}

#[test]
#[ignore = "scripts/test.sh --soak runs it alone"]
fn limited_process_keeps_half_of_its_capacity_on_quorum() {
    let Report { capacity, served, .. } = run_limited(3, Job::Overload(1.4));
    assert!(served >= capacity / 2.0);
}

#[test]
#[ignore = "scripts/test.sh --soak runs it alone"]
fn unoptimised_process_keeps_burst_of_leases_on_quorum() {
    run_limited(3, Job::Hold(2000));
}

/// The default lease.
const EXPIRE: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the tests of this file run it as a child process"]
async fn child() {
    let ((url, job), mut orders) = child_process::accept::<(String, Job), ()>().expect("a job");
    let locks = LockManager::connect(&url).await.expect("the servers run");
    locks.receives_pushes().await.expect("the servers run");

    let options = match job {
        Job::Release => PATIENT,
        Job::Overload(_) => PATIENT.expire(ms(3000)),
        Job::Hold(_) => PATIENT.expire(EXPIRE),
    };
    let mut held = acquire_at_once(&locks, "held", 100, options).await;
    let mut report = Report::default();
    child_process::report(&report).expect("the parent reads");
    orders.recv().await;

    match job {
        Job::Release => {
            let releases: JoinSet<_> = held.drain(..).map(LockGuard::release).collect();
            let mut outcomes = releases.join_all().await;
            outcomes.retain(|outcome| !matches!(outcome, Ok(ReleaseOutcome::Released)));
            report.failed = outcomes.len();
        }
        Job::Overload(factor) => {
            report.capacity = measure_capacity(&locks).await;
            report.served = overload(&locks, report.capacity * factor).await;
        }
        Job::Hold(count) => {
            held.extend(acquire_at_once(&locks, "burst", count, options).await);
            sleep(2 * EXPIRE).await;
        }
    }

    report.failed += held.iter().filter(|guard| guard.is_lost()).count();
    child_process::report(&report).expect("the parent reads");
    orders.recv().await;
}

async fn acquire_at_once(
    locks: &LockManager,
    prefix: &'static str,
    count: u32,
    options: LockOptions,
) -> Vec<LockGuard> {
    let mut calls = JoinSet::new();
    for number in 0..count {
        let locks = locks.clone();
        let key = LockKey::new(prefix).part(number);
        calls.spawn(async move { locks.acquire(key, &options).await.expect("free") });
    }
    calls.join_all().await
}

async fn call(locks: LockManager, served: Arc<AtomicU64>) {
    let key = LockKey::new("order").part(fastrand::u64(..));
    if locks.run(key, &LockOptions::new(), async |_| ()).await.is_ok() {
        served.fetch_add(1, SeqCst);
    }
}

async fn measure_capacity(locks: &LockManager) -> f64 {
    let served = Arc::new(AtomicU64::new(0));
    let start = Instant::now();

    let mut calls = JoinSet::new();
    while start.elapsed() < EXPIRE {
        if calls.len() == 500 {
            calls.join_next().await;
        }
        calls.spawn(call(locks.clone(), Arc::clone(&served)));
    }
    calls.join_all().await;

    served.load(SeqCst) as f64 / start.elapsed().as_secs_f64()
}

/// Returns the rate at which calls are served once a backlog has built up.
async fn overload(locks: &LockManager, calls_per_second: f64) -> f64 {
    let served = Arc::new(AtomicU64::new(0));
    let admit_for = async |time| {
        let start = Instant::now();
        let mut admitted = 0.0;

        while start.elapsed() < time {
            let due = start.elapsed().as_secs_f64() * calls_per_second;
            while admitted < due {
                tokio::spawn(call(locks.clone(), Arc::clone(&served)));
                admitted += 1.0;
            }
            sleep(ms(1)).await;
        }
        served.swap(0, SeqCst) as f64 / start.elapsed().as_secs_f64()
    };

    admit_for(2 * EXPIRE).await;
    admit_for(EXPIRE).await
}
