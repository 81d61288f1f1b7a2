//! Reads the state of the servers and managers, past all faults and in no simulated time.

use std::sync::atomic::Ordering::SeqCst;

use super::World;
use crate::plan::Key;
use crate::time::Millis;

impl World {
    pub(crate) fn record_lifetime(&self, key: Key) -> Millis {
        self.reached_by_majority(&["PTTL", &key.name()]).try_into().unwrap_or(0)
    }

    pub(crate) fn fence(&self, key: Key) -> i64 {
        let name = key.name();
        let (prefix, _) = name.split_once(':').expect("a key has a prefix");
        self.reached_by_majority(&["GET", &format!("{prefix}:{{{name}}}:fence")])
    }

    pub(crate) fn leftovers(&self) -> Vec<String> {
        let mut leftovers = Vec::new();

        for (number, server) in self.servers.iter().enumerate() {
            let names = server.cli(&["KEYS", "*"]);
            let names = names.lines().filter(|name| !name.ends_with(":fence"));
            leftovers.extend(names.map(|name| format!("server {number} still has {name}")));
        }

        for (number, process) in self.processes.iter().enumerate() {
            let left = process.locks.in_hand();
            let is_idle = left.keys + left.leases + left.flights + left.tasks + left.timers == 0
                && process.proxies.iter().all(|proxy| proxy.open() <= 2);
            if !is_idle && !process.is_dead.load(SeqCst) {
                leftovers.push(format!("process {number} still has {left:?}"));
            }
        }

        leftovers.sort();
        leftovers
    }

    /// The median of the replies, of which nil counts as 0.
    fn reached_by_majority(&self, command: &[&str]) -> i64 {
        let replies = self.servers.iter().map(|server| server.cli(command));
        let mut numbers: Vec<_> = replies.map(|reply| reply.parse().unwrap_or(0)).collect();

        numbers.sort_unstable();
        numbers[numbers.len() / 2]
    }
}
