//! The recipe for a job that a fleet runs once a night, compared with `skip_if_locked`.

#[path = "../../../examples/once_a_night.rs"]
#[expect(dead_code, reason = "its `main` is not run here")]
mod recipe;

use std::{
    future::pending,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use anyhow::ensure;
use cache_lock::{LockError, LockManager, cache_lock};
use test_support::RedisServer;
use tokio::{sync::oneshot, time::sleep};

use self::recipe::once;
use super::sweep::{Fleet, fail_each_request};
use crate::common::{
    simulated::{ms, simulate},
    store::guarded,
};

/// Two processes of a fleet. The recipe's lease outlasts [`guarded`].
async fn fleet(server: &RedisServer) -> [LockManager; 2] {
    let builder = LockManager::builder();
    let connect =
        async || builder.clone().connect(&server.url()).await.expect("the server is there");
    [connect().await, connect().await]
}

/// Counts the run, and returns the number of runs so far as the row count.
async fn import(runs: &AtomicU64) -> Result<u64, !> {
    Ok(runs.fetch_add(1, SeqCst) + 1)
}

#[tokio::test]
async fn run_that_has_ended_is_not_repeated_in_its_night() {
    let server = RedisServer::start();
    let runs = AtomicU64::new(0);
    for night in ["2026-12-01", "2026-12-02"] {
        let mut rows = Vec::new();
        for locks in &fleet(&server).await {
            let outcome = once(locks, night, async |_| import(&runs).await).await;
            rows.push(outcome.expect("the server responds"));
            locks.shutdown().await;
        }
        assert_eq!(rows[0], rows[1], "{night}");
    }
    assert_eq!(runs.load(SeqCst), 2);
}

#[tokio::test]
async fn run_that_fails_is_another_process_turn() {
    let server = RedisServer::start();
    let [first, second] = fleet(&server).await;
    let failed = once(&first, "2026-12-01", async |_| Err("no connection")).await;
    assert!(failed.is_err());
    let runs = AtomicU64::new(0);
    let rows = guarded(once(&second, "2026-12-01", async |_| import(&runs).await)).await;
    assert_eq!(rows.expect("the server responds"), 1);
}

#[tokio::test]
async fn run_that_a_deploy_interrupts_is_repeated() {
    let server = RedisServer::start();
    let [old, new] = fleet(&server).await;
    let (started, has_started) = oneshot::channel();
    let endless = once(&old, "2026-12-01", async |_| {
        started.send(()).expect("the test waits");
        pending::<Result<u64, !>>().await
    });
    let deploy = async {
        has_started.await.expect("the job starts");
        old.shutdown().await;
    };
    assert!(guarded(async { tokio::join!(endless, deploy).0 }).await.is_err());
    let runs = AtomicU64::new(0);
    for _ in 0..2 {
        let rows = guarded(once(&new, "2026-12-01", async |_| import(&runs).await)).await;
        assert_eq!(rows.expect("the server responds"), 1);
    }
}

#[cache_lock(prefix = "import", key = "", skip_if_locked)]
async fn import_alone(runs: &AtomicU64) -> Result<Option<u64>, LockError> {
    Ok(Some(runs.fetch_add(1, SeqCst) + 1))
}

/// `skip_if_locked` prevents overlap, but not a second run.
#[tokio::test]
async fn skip_if_locked_repeats_run_that_has_ended() {
    let server = RedisServer::start();
    let runs = AtomicU64::new(0);
    for (locks, count) in fleet(&server).await.iter().zip(1..) {
        let run = locks.scope(import_alone(&runs)).await;
        assert_eq!(run.expect("the server responds"), Some(count));
    }
}

/// The second timer fires while the job runs, or long after it. Each process exits after its call.
#[cfg(feature = "heavy")]
#[test]
fn job_runs_once_whichever_request_fails() {
    for skew in [ms(50), ms(20_000)] {
        fail_each_request(async |fleet: &Fleet| {
            let runs = AtomicU64::new(0);
            let job = async |_| {
                let rows = import(&runs).await;
                sleep(ms(500)).await;
                rows
            };
            let process = async |number: usize, timer| {
                sleep(timer).await;
                let rows = once(&fleet.processes[number], "2026-12-01", &job).await;
                fleet.exit(number);
                rows
            };

            let rows = tokio::try_join!(biased; process(0, ms(0)), process(1, skew))?;

            let runs = runs.load(SeqCst);
            ensure!(runs == 1 && rows == (1, 1), "{runs} runs");
            Ok(())
        });
    }
}

/// The stall begins just before a renewal, and the job ends during it or after it.
#[cfg(feature = "heavy")]
#[test]
fn job_runs_once_through_a_stall_of_45_seconds() {
    for length in [ms(25_000), ms(90_000)] {
        simulate(async {
            let server = RedisServer::start();
            let [first, second] = fleet(&server).await;
            let runs = AtomicU64::new(0);

            let job = async |_| {
                let rows = import(&runs).await;
                sleep(length).await;
                rows
            };
            let stall = async {
                sleep(ms(23_000)).await;
                server.stop();
                sleep(ms(45_000)).await;
                server.cont();
            };
            let (one, other, ()) = tokio::join!(biased; once(&first, "night", &job), once(&second, "night", &job), stall);

            assert_eq!((one.ok(), other.ok(), runs.load(SeqCst)), (Some(1), Some(1), 1));
        });
    }
}
