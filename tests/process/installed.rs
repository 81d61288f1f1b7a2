//! Tests the installed manager. This is a separate binary because a process can install only one,
//! and other tests need a process without one.

use std::{thread, time::Duration};

use cache_lock::{LockError, LockKey, LockManager, LockOptions, private};
use test_support::RedisServer;
use tokio::runtime::{Builder, Runtime};

const PATIENT: LockOptions = LockOptions::new().timeout(Duration::from_mins(1));

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

fn multi_thread() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime")
}

/// A program may have several runtimes, such as one for each `#[tokio::test]`.
#[test]
fn installed_manager_serves_every_runtime() {
    let server = RedisServer::start();
    let locks = current_thread().block_on(LockManager::connect(&server.url()));
    locks.expect("the server is there").install().expect("no manager is installed yet");

    let second = LockManager::in_memory().install().expect_err("a manager is already installed");
    assert!(matches!(second, LockError::AlreadyInstalled) && !second.is_retryable(), "{second}");

    let section = async |number: u32| {
        let key = LockKey::new("room").part(number);
        let guard = private::acquire(private::manager(), key, &PATIENT).await.expect("free");
        assert_eq!(
            server.cli(&["EXISTS", guard.key().as_str()]),
            "1",
            "the lock is on the installed manager's server"
        );
        private::release(guard).await;
    };
    for make in [current_thread, multi_thread] {
        make().block_on(section(0));
    }
    thread::scope(|scope| {
        for number in 1..=4 {
            scope.spawn(move || current_thread().block_on(section(number)));
        }
    });
    let installed = private::manager().expect("the manager stays installed");
    assert_eq!(installed.in_hand().connections, 1, "all runtimes share one connection");
}
