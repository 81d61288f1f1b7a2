//! A manager that a thread has entered.

use std::{assert_matches, thread};

use cache_lock::{LockError, LockManager, MemoryStore, cache_lock};
use tokio::task::yield_now;

fn manager(name: &str) -> LockManager {
    LockManager::builder().namespace(name).in_memory(MemoryStore::new()).expect("it is valid")
}

/// The namespace of the manager that the attribute would use.
fn current() -> String {
    LockManager::current().map_or_default(|locks| locks.namespace().prefix().to_owned())
}

#[cache_lock(prefix = "job", on_drop = "finish")]
async fn in_own_task() -> Result<String, LockError> {
    Ok(current())
}

#[cache_lock(prefix = "job", on_lost = "finish")]
fn blocking() -> Result<String, LockError> {
    Ok(current())
}

#[tokio::test]
async fn it_reaches_spawned_tasks_but_no_other_thread() {
    let guard = manager("a").enter();

    let spawned = tokio::spawn(in_own_task()).await.expect("it does not panic");
    assert_eq!(spawned.expect("there is a manager"), "a:");
    assert_eq!(thread::spawn(current).join().expect("it does not panic"), "");

    drop(guard);
    assert_matches!(in_own_task().await, Err(LockError::NoManager));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn body_takes_it_along_to_a_worker() {
    let _guard = manager("a").enter();
    assert_eq!(in_own_task().await.expect("there is a manager"), "a:");
}

#[test]
fn guards_may_end_in_any_order() {
    let [first, second, third] = ["a", "b", "c"].map(|name| manager(name).enter());

    drop(second);
    assert_eq!(blocking().expect("there is a manager"), "c:");
    drop(third);
    assert_eq!(current(), "a:");
    drop(first);
    assert_eq!(current(), "");
}

#[tokio::test]
async fn innermost_manager_applies_across_awaits() {
    let _outer = manager("a").enter();

    let scoped = async {
        assert_eq!(current(), "b:");

        let inner = manager("c").enter();
        yield_now().await;
        assert_eq!(current(), "c:");

        drop(inner);
        assert_eq!(current(), "b:");
    };
    manager("b").scope(scoped).await;

    assert_eq!(current(), "a:");
}
