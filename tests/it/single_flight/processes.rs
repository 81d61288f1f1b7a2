//! Single flights across real processes, one of which dies.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};

use cache_lock::{LockManager, LockOptions, SingleFlight, single_flight::Recorded};
use serde::{Deserialize, Serialize};
use test_support::{RedisServer, TempDir};
use tokio::task::JoinSet;

use super::{HOUR, Work, call, never};
use crate::common::{
    child::{next_message, report, start, task},
    store::{PATIENT, guarded},
};

/// The test that the child processes run.
const CHILD: &str = "single_flight::child";
const TASKS: usize = 50;
const PROCESSES: usize = 4;

/// Long enough for a busy machine to renew it, and short enough to wait for its end.
const RECORDED: SingleFlight<Recorded> = SingleFlight::new()
    .lock(LockOptions::new().timeout(Duration::from_secs(55)).expire(Duration::from_secs(2)))
    .record(HOUR);

/// Only a release lets the next process compute.
const RELEASED: SingleFlight<Recorded> = RECORDED.lock(PATIENT);

#[derive(Serialize, Deserialize)]
enum Task {
    Compute(PathBuf),
    Hang,
}

/// The entry point of the child processes.
pub(crate) async fn act() {
    match task().await {
        (locks, Task::Compute(attempts)) => compute(&locks, &attempts).await,
        (locks, Task::Hang) => hang(&locks).await,
    }
}

/// Counts an attempt of any process, and returns their number so far.
fn attempt(file: &Path) -> usize {
    let mut attempts = fs::File::options().create(true).append(true).open(file);
    attempts.as_mut().expect("it is writable").write_all(b"\n").expect("it is writable");
    fs::read(file).expect("it is there").len()
}

/// All tasks request the value, which names the process that computed it. The first attempts fail.
async fn compute(locks: &LockManager, attempts: &Path) {
    let mut tasks = JoinSet::new();
    for _ in 0..TASKS {
        let (locks, attempts) = (locks.clone(), attempts.to_owned());
        tasks.spawn(async move {
            let compute = || async {
                let number = attempt(&attempts);
                tokio::time::sleep(Duration::from_millis(20)).await;
                if number > 2 { Ok(std::process::id()) } else { Err(()) }
            };
            let value = locks.single_flight("room", &RELEASED, compute).await;
            report(&value.map_or("error".to_owned(), |process| process.to_string()));
        });
    }
    while let Some(task) = tasks.join_next().await {
        task.expect("no panic");
    }
    locks.shutdown().await;
}

/// Starts a computation that never ends.
async fn hang(locks: &LockManager) {
    let compute = || async {
        report("computing");
        never::<Result<usize, ()>>().await
    };
    let _ = locks.single_flight("room", &RECORDED, compute).await;
}

#[tokio::test]
async fn fleet_computes_once_and_only_failed_callers_get_errors() {
    let (server, dir) = (RedisServer::start(), TempDir::new("flight"));
    let attempts = dir.join("attempts");
    let task = Task::Compute(attempts.clone());
    let children: Vec<_> = (0..PROCESSES).map(|_| start(CHILD, &server, &task)).collect();
    let mut values = Vec::new();
    for mut child in children {
        for _ in 0..TASKS {
            values.push(next_message(&mut child).await.expect("one for each task"));
        }
        assert_eq!(next_message(&mut child).await, None);
    }
    assert_eq!(attempt(&attempts), 3 + 1, "two have failed, one has succeeded");
    let (errors, values): (Vec<_>, Vec<_>) = values.iter().partition(|value| *value == "error");
    assert_eq!((errors.len(), values.len()), (2, PROCESSES * TASKS - 2));
    assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_process_computes_when_one_is_killed() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let mut child = start(CHILD, &server, &Task::Hang);
    assert_eq!(next_message(&mut child).await.as_deref(), Some("computing"));
    let work = Work::that_is_done();
    let waiting = tokio::spawn(call(locks.clone(), RECORDED, work.clone()));
    child.process.kill().expect("it runs");
    let value = guarded(waiting).await.expect("no panic");
    assert_eq!(value.ok(), Some(1));
}
