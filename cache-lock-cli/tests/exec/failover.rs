//! Behind sentinels, a lock moves to the new primary.

use test_support::ReplicatedRedis;

use crate::common::{hold, try_lock};

#[test]
fn command_keeps_its_lock_in_a_failover() {
    let servers = ReplicatedRedis::start();
    let holder = hold(&servers.url(), &[]);
    for server in servers.servers() {
        server.wait_until_caught_up(servers.primary());
    }

    servers.fail_over();
    servers.wait_until_whole();
    assert_eq!(try_lock(&servers.url()), Some(75));
    holder.process.signal("TERM");
    assert_eq!(holder.finish().code, Some(143));
    assert_eq!(try_lock(&servers.url()), Some(0));
}
