//! Child processes. Each runs an ignored test of this binary, and performs a task on the parent
//! test's server.

use cache_lock::LockManager;
use child_process::Child;
use serde::{Serialize, de::DeserializeOwned};
use test_support::RedisServer;

use super::store::guarded;

/// Runs the ignored test `child`.
pub(crate) fn start(child: &str, server: &RedisServer, task: &impl Serialize) -> Child<String> {
    let arguments = ["--ignored", "--exact", child, "--nocapture"];
    Child::start(&arguments, &(server.url(), task)).expect("it ran once")
}

/// The child's next message, or `None` when it has exited.
pub(crate) async fn next_message(child: &mut Child<String>) -> Option<String> {
    guarded(child.next()).await.expect("the child has not failed")
}

/// Called by the child: returns a manager on the parent's server, and the child's task.
pub(crate) async fn task<Task: DeserializeOwned>() -> (LockManager, Task) {
    let (job, _orders) = child_process::accept::<_, ()>().expect("the parent has written it");
    let (url, task): (String, Task) = job;
    (LockManager::connect(&url).await.expect("the server runs"), task)
}

pub(crate) fn report(text: &str) {
    child_process::report(&text).expect("the parent reads");
}
