//! Helpers for the waiting list of the lock `room`, and for checking that nothing is left behind.

use cache_lock::{InHand, LockManager};
use test_support::{RedisServer, eventually};

/// The tokens on the waiting list of `room`, in order.
pub(crate) fn listed(server: &RedisServer) -> Vec<String> {
    let listed = "return table.concat(redis.call('ZRANGE', KEYS[1], 0, -1), ' ')";
    let listed = server.cli(&["EVAL", listed, "1", "room:{room}:waiting"]);
    listed.split_whitespace().map(str::to_owned).collect()
}

/// Waits until this many managers are on the waiting list of `room`.
pub(crate) async fn wait_until_listed(server: &RedisServer, managers: usize) {
    eventually(&format!("{managers} are listed"), || listed(server).len() == managers).await;
}

/// Waits until a manager has no state left except its connections.
pub(crate) async fn wait_until_idle(locks: &LockManager) {
    eventually("nothing is in hand", || {
        let InHand { keys, leases, tasks, timers, .. } = locks.in_hand();
        (keys, leases, tasks, timers) == (0, 0, 0, 0)
    })
    .await;
}

/// Waits until nothing is left on a server but fences.
pub(crate) async fn wait_until_clean(server: &RedisServer) {
    eventually("nothing is left but fences", || crate::common::store::records(server) == 0).await;
}

/// Asserts that nothing is left but fences once the manager is idle. It suits short leases, which
/// would expire during [`wait_until_clean`].
pub(crate) async fn assert_released(locks: &LockManager, server: &RedisServer) {
    wait_until_idle(locks).await;
    assert_eq!(crate::common::store::records(server), 0);
}
