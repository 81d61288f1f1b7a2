//! A quorum of independent servers whose clocks differ, and a proxy between each process and each
//! server.
//!
//! No fault here counts as a data loss, so nothing excuses an overlap or a falling token.

use std::{
    collections::HashSet,
    thread::sleep,
    time::{Duration, Instant},
};

use test_support::{Data, Proxy, RedisServer, quorum_url};

use super::{Backend, StoreEntry, network, records, redis};
use crate::{
    history::Loss,
    jumping_clock::JumpingClock,
    schedule::{Fault, Kind, Planned, REJOINS_WITHIN},
};

pub(super) const OF_THREE: StoreEntry = StoreEntry {
    name: "quorum-3",
    kinds: &[
        Kind::Kill,
        Kind::Stop,
        Kind::Block,
        Kind::RestartNode,
        Kind::StopNode,
        Kind::FlushScripts,
        Kind::KillClients,
        Kind::Cut,
        Kind::Refuse,
        Kind::Delay,
        Kind::Hold,
        Kind::Mute,
        Kind::LoseReplies,
    ],
    in_process: false,
    has_foreigners: false,
    managers: redis::ENTRY.managers,
    start: |processes, setup| Box::new(Quorum::start(3, processes, setup)),
};

pub(super) const OF_FIVE: StoreEntry = StoreEntry {
    name: "quorum-5",
    start: |processes, setup| Box::new(Quorum::start(5, processes, setup)),
    ..OF_THREE
};

/// As long as the workers' longest lease.
const RESTART_WAIT: &str = "3s";
/// The offsets of the servers' clocks in milliseconds. They differ by less than `RESTART_WAIT`.
const SKEW: [i64; 5] = [1_400, -1_400, 0, 700, -300];

struct Quorum {
    // Declared before the clocks, so that the servers are killed before the clocks that they read
    // are dropped.
    servers: Vec<RedisServer>,
    /// For each process, one for each server.
    proxies: Vec<Vec<Proxy>>,
    started: Vec<Instant>,
    /// For each server, the number of its restarts that have not ended.
    restarting: Vec<u32>,
    _clocks: Vec<JumpingClock>,
}

impl Quorum {
    fn start(count: usize, processes: u16, setup: crate::wire::Setup) -> Self {
        let mut servers = Vec::new();
        let mut clocks = Vec::new();
        for skew in &SKEW[..count] {
            let mut server = RedisServer::builder();
            if let Some(mut clock) = JumpingClock::new() {
                clock.set(*skew);
                for (name, value) in clock.variables() {
                    server = server.variable(&name, &value);
                }
                clocks.push(clock);
            }
            servers.push(server.start());
        }

        let proxies =
            |_| servers.iter().map(|server| network::proxy(server.port(), setup)).collect();
        let proxies = (0..processes).map(proxies).collect();

        let quorum = Self {
            servers,
            proxies,
            started: vec![Instant::now(); count],
            restarting: vec![0; count],
            _clocks: clocks,
        };
        quorum.wait_until_rejoined(0);
        quorum
    }

    fn index(&self, node: u8) -> usize {
        usize::from(node) % self.servers.len()
    }

    fn wait_until_rejoined(&self, server: usize) {
        let elapsed = self.started[server].elapsed();
        sleep(Duration::from_millis(REJOINS_WITHIN).saturating_sub(elapsed));
    }

    /// The servers that a fault affects: any subset but the empty one, chosen by the fault's time.
    fn affected(&self, planned: &Planned) -> impl Iterator<Item = usize> + use<> {
        let mask = planned.at % ((1 << self.servers.len()) - 1) + 1;
        (0..self.servers.len()).filter(move |server| mask & 1 << server != 0)
    }

    fn on_affected(&self, planned: &Planned, command: &[&str]) {
        for index in self.affected(planned) {
            let server = &self.servers[index];
            if server.is_running() {
                let _ = server.try_command(command);
            }
        }
    }
}

impl Backend for Quorum {
    fn url(&self, process: u16, _foreign: bool) -> Option<String> {
        let ports = self.proxies[usize::from(process)].iter().map(Proxy::port);
        Some(quorum_url(ports, RESTART_WAIT))
    }

    fn begin(&mut self, planned: &Planned) -> Option<Loss> {
        match planned.fault {
            Fault::RestartNode { node } => {
                let server = self.index(node);
                self.servers[server].restart(Data::Lose);
                self.started[server] = Instant::now();
                self.restarting[server] += 1;
            }
            Fault::StopNode { node } => self.servers[self.index(node)].stop(),
            Fault::FlushScripts => self.on_affected(planned, &["SCRIPT", "FLUSH"]),
            Fault::KillClients => self.on_affected(planned, &["CLIENT", "KILL", "TYPE", "normal"]),
            fault => {
                let process = network::process(fault)?;
                let proxies = &self.proxies[usize::from(process)];

                for server in self.affected(planned) {
                    network::begin(&proxies[server], fault);
                }
            }
        }
        None
    }

    fn end(&mut self, fault: Fault) -> Option<Loss> {
        match fault {
            // The schedule shortens a fault before a quiet period, but the server stays out for all
            // of its wait.
            Fault::RestartNode { node } => {
                let server = self.index(node);
                self.restarting[server] -= 1;
                if self.restarting[server] == 0 {
                    self.wait_until_rejoined(server);
                }
            }
            Fault::StopNode { node } => self.servers[self.index(node)].cont(),
            fault => {
                let process = network::process(fault)?;
                for proxy in &self.proxies[usize::from(process)] {
                    network::end(proxy, fault);
                }
            }
        }
        None
    }

    fn heal(&mut self) -> Option<Loss> {
        for proxy in self.proxies.iter().flatten() {
            proxy.pass();
        }
        for server in &self.servers {
            server.cont();
        }
        None
    }

    fn left(&mut self, dead: &HashSet<u32>) -> Vec<String> {
        let mut left = Vec::new();
        for server in &self.servers {
            let mut control = |parts: &[&str]| server.try_command(parts).ok()?.ok();
            left.extend(records::left(&mut control, 0, dead));
        }
        left
    }
}
