//! Tests that make a server refuse writes by `min-replicas-to-write`.

use test_support::{RedisServer, leave_out};

/// Returns true if the server does not apply that setting to scripts, and reports the test as left
/// out.
pub(crate) fn ignores_min_replicas(server: &RedisServer) -> bool {
    let is_ignored = server.cli(&["INFO", "server"]).contains("redis_version:6.");
    if is_ignored {
        leave_out("Redis 6.2 lets scripts write with too few replicas");
    }

    is_ignored
}
