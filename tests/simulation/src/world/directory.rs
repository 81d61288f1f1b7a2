//! How one process finds its servers through sentinels or a cluster's slot map.
//!
//! Real sentinels and nodes would talk to each other in real time, so their replies are scripted.
//! Each address is a proxy in front of the process's path to a server, and a failover replaces it.

use std::sync::{Arc, Mutex, MutexGuard};

use test_support::{Cluster, Proxy, RedisServer, Verdict};

use crate::plan::{OldAddress, SENTINELS};

pub(super) const SERVICE: &str = "search";

/// The addresses that each server has had, oldest first.
#[derive(Clone, Default)]
struct Addresses(Arc<Mutex<Vec<Vec<Proxy>>>>);

impl Addresses {
    fn of(paths: &[Proxy]) -> Self {
        let first = paths.iter().map(|path| vec![Proxy::start(path.port())]);
        Self(Arc::new(Mutex::new(first.collect())))
    }

    fn all(&self) -> MutexGuard<'_, Vec<Vec<Proxy>>> {
        self.0.lock().expect("no panic")
    }

    fn current(&self, server: usize) -> u16 {
        self.all()[server].last().expect("each server has an address").port()
    }

    /// The first sentinel is cut off from the others, and so never learns of a failover.
    fn reply_as_sentinel(&self, sentinel: usize, command: &[String]) -> Verdict {
        let addresses = &self.all()[0];
        let epoch = if sentinel == 0 { 0 } else { addresses.len() - 1 };

        match command {
            [name, query, _] if name == "SENTINEL" && query == "MASTER" => {
                reply(&format!("'config-epoch', '{epoch}'"))
            }
            [name, ..] if name == "SENTINEL" => {
                reply(&format!("'127.0.0.1', '{}'", addresses[epoch].port()))
            }
            _ => Verdict::Pass,
        }
    }

    fn reply_as_node(&self, command: &[String]) -> Verdict {
        if command != ["CLUSTER", "SLOTS"] {
            return Verdict::Pass;
        }

        let nodes = self.all().len();
        let range = |node| {
            let (first, last) = Cluster::slots_of(node, nodes).into_inner();
            format!("{{{first}, {last}, {{'127.0.0.1', {}, 'node-{node}'}}}},", self.current(node))
        };
        reply(&(0..nodes).map(range).collect::<String>())
    }
}

/// Has the server reply with an array of these Lua values.
fn reply(values: &str) -> Verdict {
    Verdict::Instead(vec!["EVAL".into(), format!("return {{{values}}}"), "0".into()])
}

#[derive(Default)]
pub(super) struct Directory {
    pub(super) url: String,
    /// The sentinels, or the proxies that replace each node's slot map.
    pub(super) scripted: Vec<Proxy>,
    addresses: Addresses,
}

impl Directory {
    pub(super) fn fixed(url: String) -> Self {
        Self { url, ..Self::default() }
    }

    /// `backing` executes the sentinels' other commands, and publishes their notifications.
    pub(super) fn of_sentinels(paths: &[Proxy], backing: &RedisServer) -> Self {
        let addresses = Addresses::of(paths);

        let mut scripted = Vec::new();
        for sentinel in 0..SENTINELS {
            let addresses = addresses.clone();
            let rule = move |command: &[String], _| addresses.reply_as_sentinel(sentinel, command);
            scripted.push(Proxy::with_rule(backing.port(), rule));
        }

        let others = scripted[1..].iter().map(|other| format!("&node=127.0.0.1:{}", other.port()));
        let others: String = others.collect();
        let first = scripted[0].port();

        let url =
            format!("redis-sentinel://127.0.0.1:{first}?sentinelServiceName={SERVICE}{others}");
        Self { url, scripted, addresses }
    }

    pub(super) fn of_cluster(paths: &[Proxy], ports: impl Iterator<Item = u16>) -> Self {
        let addresses = Addresses::of(paths);

        let mut scripted = Vec::new();
        for (path, port) in paths.iter().zip(ports) {
            let addresses = addresses.clone();
            let map = Proxy::with_rule(port, move |command, _| addresses.reply_as_node(command));
            path.lead_to(map.port());
            scripted.push(map);
        }

        let [first, second] = [0, 1].map(|node| addresses.current(node));
        let url = format!("redis-cluster://127.0.0.1:{second}?node=127.0.0.1:{first}");
        Self { url, scripted, addresses }
    }

    pub(super) fn fail_over(
        &self,
        number: usize,
        server: &RedisServer,
        path: &Proxy,
        old: OldAddress,
    ) {
        let addresses = &mut self.addresses.all()[number];
        let last = addresses.last().expect("each server has an address");

        // Connections to the old address no longer count as those of the path.
        last.lead_to(server.port());
        match old {
            OldAddress::Refuses => last.refuse(),
            OldAddress::IsSilent => last.swallow(),
        }

        addresses.push(Proxy::start(path.port()));
    }
}
