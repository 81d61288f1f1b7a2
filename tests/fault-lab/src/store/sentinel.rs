//! A primary with two replicas, behind three sentinels.

use std::{
    collections::HashSet,
    thread::sleep,
    time::{Duration, Instant},
};

use test_support::{Data, RedisServer, ReplicatedRedis, Reply};

use super::{Backend, StoreEntry, records, replicated_managers};
use crate::{
    clock,
    history::Loss,
    schedule::{Cause, Fault, Kind, Planned},
};

pub(super) const ENTRY: StoreEntry = StoreEntry {
    name: "sentinel",
    kinds: &[
        Kind::Kill,
        Kind::Stop,
        Kind::Block,
        Kind::FlushScripts,
        Kind::KillClients,
        Kind::Pause,
        Kind::FailOver,
    ],
    in_process: false,
    has_foreigners: false,
    managers: replicated_managers,
    start: |_, _| Box::new(Sentinel::start()),
};

/// A replica may lag by this much when it is promoted.
const LAG: u64 = 1_000;
/// The least time between two failovers: each takes seconds.
const REST: u64 = 10_000;
/// An old primary is demoted within this time.
const TIMEOUT: Duration = Duration::from_mins(1);

struct Sentinel {
    redis: ReplicatedRedis,
    /// When the last failover finished.
    moved: u64,
}

impl Sentinel {
    fn start() -> Self {
        let redis = ReplicatedRedis::start();
        for sentinel in redis.sentinels() {
            // Otherwise `CLIENT KILL`, which also disconnects the sentinels, would make them fail
            // over by themselves. That would be a data loss that the lab does not know of.
            sentinel.cli(&["SENTINEL", "SET", "main", "down-after-milliseconds", "3000"]);
        }
        Self { redis, moved: 0 }
    }

    fn control(&self, parts: &[&str]) -> Option<Reply> {
        self.redis.primary().try_command(parts).ok()?.ok()
    }

    fn fail_over(&mut self, cause: Cause) -> Option<Loss> {
        if clock::now() < self.moved + clock::millis(REST) {
            return None;
        }

        let from = clock::now().saturating_sub(clock::millis(LAG));
        let old = self.redis.primary();
        match cause {
            Cause::Command => self.redis.fail_over(),
            Cause::Kill => {
                old.kill();
                self.redis.wait_until_moved(old.port());
                old.restart(Data::Keep);
            }
            Cause::Stop => {
                old.stop();
                self.redis.wait_until_moved(old.port());
                old.cont();
            }
        }

        // Until it is demoted, the old primary may grant locks to a process that has not heard of
        // the failover.
        let until = Instant::now() + TIMEOUT;
        while !is_replica(old) && Instant::now() < until {
            sleep(Duration::from_millis(20));
        }
        self.redis.wait_until_whole();

        self.moved = clock::now();
        Some(Loss { from, until: self.moved })
    }
}

fn is_replica(server: &RedisServer) -> bool {
    let role = server.try_command(&["ROLE"]);
    role.is_ok_and(|role| role.is_ok_and(|role| role.to_string().starts_with("slave")))
}

impl Backend for Sentinel {
    fn url(&self, _process: u16, _foreign: bool) -> Option<String> {
        Some(self.redis.url())
    }

    fn begin(&mut self, planned: &Planned) -> Option<Loss> {
        match planned.fault {
            Fault::FailOver { cause } => return self.fail_over(cause),
            Fault::FlushScripts => drop(self.control(&["SCRIPT", "FLUSH"])),
            Fault::KillClients => drop(self.control(&["CLIENT", "KILL", "TYPE", "normal"])),
            // Only writes are paused, so the sentinels still get replies. Otherwise they would fail
            // over, unknown to the lab.
            Fault::Pause { .. } => {
                self.control(&["CLIENT", "PAUSE", &planned.lasts.to_string(), "WRITE"]);
            }
            _ => {}
        }
        None
    }

    fn end(&mut self, _fault: Fault) -> Option<Loss> {
        None
    }

    fn heal(&mut self) -> Option<Loss> {
        None
    }

    fn left(&mut self, dead: &HashSet<u32>) -> Vec<String> {
        records::left(&mut |parts| self.control(parts), self.moved, dead)
    }
}
