//! Waiting: the local queue and the hand-off between managers, with and without faults.

mod between;
mod cancelled;
mod foreign;
mod leaks;
mod liveness;
mod local;
mod mixed;
mod retained;

use test_support::RedisServer;

/// The client IDs of the managers' inbox connections.
fn inbox_connections(server: &RedisServer) -> Vec<String> {
    let clients = server.cli(&["CLIENT", "LIST"]);
    let inboxes = clients.lines().filter(|line| line.contains(" sub=1 "));
    let number = |line: &str| line.split([' ', '=']).nth(1).expect("an id").to_owned();
    inboxes.map(number).collect()
}

/// Closes the managers' inbox connections.
fn kill_inboxes(server: &RedisServer) {
    for id in inbox_connections(server) {
        // The connection may have closed already.
        let _ = server.command(&["CLIENT", "KILL", "ID", &id]);
    }
}
