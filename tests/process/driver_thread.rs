//! A manager's thread ends with the manager. This is a separate binary because it counts the
//! threads of its process.
#![cfg(target_os = "linux")]

use std::{fs, time::Duration};

use cache_lock::{LockManager, LockOptions};
use test_support::{RedisServer, wait_until};

/// Counts the threads of this process that managers have started.
fn threads() -> usize {
    let tasks = fs::read_dir("/proc/self/task").expect("/proc is mounted");
    let names = tasks.flatten().flat_map(|task| fs::read_to_string(task.path().join("comm")));
    names.filter(|name| name.trim_end() == "cache-lock").count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thread_ends_with_last_handle_and_guard() {
    let server = RedisServer::start();
    let options = LockOptions::new().expire(Duration::from_mins(1));
    for redis in [false, true] {
        let locks = if redis {
            LockManager::connect(&server.url()).await.expect("the server is there")
        } else {
            LockManager::in_memory()
        };
        let guard = locks.acquire("job", &options).await.expect("free");
        let other = locks.acquire("other", &options).await.expect("free");
        let clone = locks.clone();
        // A thread gets its name only when it first runs.
        wait_until("the thread runs", || threads() == 1);
        drop(locks);
        other.release().await.expect("no failure");
        assert!(!guard.is_lost());
        assert_eq!(threads(), 1, "there is another handle");
        drop(clone);
        guard.extend(Duration::from_mins(2)).await.expect("a guard keeps the manager alive");
        assert_eq!(threads(), 1);
        drop(guard);
        wait_until("the thread has ended", || threads() == 0);
        if redis {
            assert_eq!(
                server.cli(&["EXISTS", "job"]),
                "0",
                "the lock is released before the thread ends"
            );
        }
    }
    let idle = LockManager::in_memory();
    assert_eq!(threads(), 0, "the thread starts on first use");
    drop(idle);
}
