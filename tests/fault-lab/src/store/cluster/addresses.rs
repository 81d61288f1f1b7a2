//! The addresses of removed nodes, and the strangers that take them.

use std::{collections::VecDeque, mem};

use test_support::{Cluster, RedisBuilder, RedisServer};

use super::node_settings;
use crate::{clock, history::Stranger, schedule::Successor};

#[derive(Default)]
pub(super) struct Addresses {
    /// The ports that no node of the cluster has, the oldest first.
    vacant: VecDeque<(u16, Option<Occupant>)>,
    stopped: Vec<Stranger>,
}

/// A stranger that is running.
struct Occupant {
    server: Server,
    started: u64,
}

enum Server {
    Standalone(RedisServer),
    Cluster(Cluster),
}

impl Addresses {
    pub(super) fn vacate(&mut self, port: u16, successor: Successor) {
        let started = clock::now();
        let settings = || RedisServer::builder().port(port);
        let server = match successor {
            Successor::Nobody => None,
            Successor::Standalone => Some(Server::Standalone(settings().start())),
            Successor::OtherCluster => Some(Server::Cluster(Cluster::with(1, 0, settings))),
        };

        let occupant = server.map(|server| Occupant { server, started });
        self.vacant.push_back((port, occupant));
    }

    /// The settings of a new node. It takes a vacant address if there is one, so that most of the
    /// URL's seeds stay in the cluster. Otherwise the workers would be right to follow the URL to a
    /// stranger.
    pub(super) fn new_node(&mut self) -> RedisBuilder {
        let Some((port, occupant)) = self.vacant.pop_front() else { return node_settings() };
        if let Some(occupant) = occupant {
            self.stopped.push(occupant.stop());
        }

        node_settings().port(port)
    }

    pub(super) fn stop_strangers(&mut self) -> Vec<Stranger> {
        for (_, occupant) in &mut self.vacant {
            if let Some(occupant) = occupant.take() {
                self.stopped.push(occupant.stop());
            }
        }

        mem::take(&mut self.stopped)
    }
}

impl Occupant {
    fn stop(self) -> Stranger {
        let server = match &self.server {
            Server::Standalone(server) => server,
            Server::Cluster(cluster) => &cluster.nodes()[0],
        };

        // The server never saves, so this counts from its start.
        let info = server.cli(&["INFO", "persistence"]);
        let writes =
            info.lines().find_map(|line| line.strip_prefix("rdb_changes_since_last_save:"));

        Stranger {
            port: server.port(),
            is_cluster: matches!(self.server, Server::Cluster(_)),
            started: self.started,
            // Each connection for requests begins with a `PUBLISH`.
            connections: server.calls("publish"),
            writes: writes.and_then(|count| count.parse().ok()).expect("every server reports it"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stranger_remembers_a_record_that_was_deleted() {
        for successor in [Successor::Standalone, Successor::OtherCluster] {
            let mut addresses = Addresses::default();
            for _ in 0..2 {
                let port = RedisServer::start().port();
                addresses.vacate(port, successor);
            }

            let client = redis::Client::open(("127.0.0.1", addresses.vacant[0].0));
            let mut connection =
                client.and_then(|client| client.get_connection()).expect("it runs");
            redis::pipe().set("room", 1).del("room").exec(&mut connection).expect("it is writable");

            // The first stranger has to go for a new node, and still counts.
            drop(addresses.new_node());
            let writes: Vec<_> = addresses.stop_strangers().iter().map(|one| one.writes).collect();
            assert_eq!(writes, [2, 0], "{successor:?}");
        }
    }
}
