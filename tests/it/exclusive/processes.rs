//! Locks among real processes, which crash and freeze.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use cache_lock::{LockGuard, LockManager, LockOptions};
use serde::{Deserialize, Serialize};
use test_support::{RedisServer, TempDir, signal};

use crate::common::child::{next_message, report, start, task};
use crate::common::store::PATIENT;

/// Long enough for a busy machine to renew it, and short enough to wait for its end.
const BRIEF: LockOptions = PATIENT.expire(Duration::from_secs(3));

const CHILD: &str = "exclusive::processes::child";
const PROCESSES: usize = 4;
const TASKS: usize = 50;
const ROUNDS: usize = 2;

#[derive(Serialize, Deserialize)]
enum Task {
    Hold,
    Hammer(PathBuf),
}

/// Not a test: the entry point of the child processes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the other tests as another process"]
async fn child() {
    match task().await {
        (locks, Task::Hold) => hold(&locks).await,
        (locks, Task::Hammer(dir)) => hammer(&locks, &dir).await,
    }
}

/// Holds the lock with a body that is polled continuously, and reports how the lock was lost.
async fn hold(locks: &LockManager) {
    let (polls, late_polls) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let body = async |lock: &LockGuard| {
        report(&lock.token().to_string());
        while late_polls.load(Ordering::SeqCst) < 100 {
            polls.fetch_add(1, Ordering::SeqCst);
            late_polls.fetch_add(usize::from(lock.is_lost()), Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let outcome = locks.run("room", &BRIEF, body).await;
    let outcome = match outcome {
        Err(error) if error.is_lost() => "lost".to_owned(),
        other => format!("{other:?}"),
    };
    // One poll may have been under way when the process was frozen.
    let in_time = polls.into_inner() > 0 && late_polls.into_inner() <= 1;
    report(&format!("{outcome}, {}", if in_time { "not polled again" } else { "polled again" }));
}

/// Increments a counter in a file under the lock. Overlapping sections would lose increments.
async fn hammer(locks: &LockManager, dir: &Path) {
    let tasks: Vec<_> = (0..TASKS)
        .map(|_| {
            let (locks, dir) = (locks.clone(), dir.to_owned());
            tokio::spawn(async move {
                for _ in 0..ROUNDS {
                    let count = async |lock: &LockGuard| count(&dir, lock).await;
                    locks.run("room", &PATIENT, count).await.expect("it has time enough");
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("no panic");
    }
}

async fn count(dir: &Path, lock: &LockGuard) {
    let file = dir.join("count");
    let before: usize = fs::read_to_string(&file).map_or(0, |text| text.parse().unwrap_or(0));
    tokio::task::yield_now().await;
    let mut tokens = fs::File::options().create(true).append(true).open(dir.join("tokens"));
    let tokens = tokens.as_mut().expect("it is writable");
    writeln!(tokens, "{}", lock.token()).expect("it is writable");
    fs::write(&file, (before + 1).to_string()).expect("it is writable");
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_holder_frees_lock() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let mut holder = start(CHILD, &server, &Task::Hold);
    let token = next_message(&mut holder).await.expect("the child holds the lock");
    // Wait for longer than the child's lease, to show that it is renewed.
    let short_wait = BRIEF.timeout(Duration::from_secs(4));
    let error = locks.acquire("room", &short_wait).await.expect_err("the child holds it");
    assert!(error.is_contended(), "{error}");

    holder.process.kill().expect("it runs");
    let guard = locks.acquire("room", &BRIEF).await.expect("the child's lease has ended");
    assert!(guard.token().as_i64() > token.parse().expect("a number"));
    assert_eq!(next_message(&mut holder).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_holder_knows_that_it_is_late() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let mut holder = start(CHILD, &server, &Task::Hold);
    next_message(&mut holder).await.expect("the child holds the lock");

    signal(holder.process.id(), "STOP");
    let guard = locks.acquire("room", &BRIEF).await.expect("the child's lease has ended");
    signal(holder.process.id(), "CONT");
    assert_eq!(next_message(&mut holder).await.as_deref(), Some("lost, not polled again"));
    guard.release().await.expect("the child left it alone");
}

#[cfg(feature = "heavy")]
#[tokio::test]
async fn many_processes_take_turns() {
    let (server, dir) = (RedisServer::start(), TempDir::new("hammer"));
    let task = Task::Hammer(dir.path().to_owned());
    let children: Vec<_> = (0..PROCESSES).map(|_| start(CHILD, &server, &task)).collect();
    for mut child in children {
        assert_eq!(next_message(&mut child).await, None);
    }

    let read = |file| fs::read_to_string(dir.join(file)).expect("it was written");
    let total = PROCESSES * TASKS * ROUNDS;
    assert_eq!(read("count"), total.to_string(), "counts were lost: two were inside");
    let tokens: Vec<i64> =
        read("tokens").lines().map(|line| line.parse().expect("a number")).collect();
    assert_eq!(tokens.len(), total);
    assert!(tokens.is_sorted_by(|before, after| before < after), "{tokens:?}");
    assert_eq!(server.cli(&["KEYS", "*"]), "room:{room}:fence", "nothing but the fence is left");
}
