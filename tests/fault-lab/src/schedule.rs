//! The schedule of a run: its workload and faults, drawn deterministically from a seed.

mod topology;

use clap::ValueEnum;
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

pub(crate) use self::topology::{Change, Paused, Successor};
use crate::wire::{Setup, Work};

/// The time before the first fault, which measures the baseline throughput.
pub(crate) const LEAD_IN: u64 = 2_000;
/// The time after the last fault.
pub(crate) const TAIL: u64 = 5_000;
/// Each round of this length also ends with a quiet period, in which no fault excuses a refusal or
/// a lost lease.
const ROUND: u64 = 20_000;
/// The lease of the group `Long`, in milliseconds.
pub(crate) const LONG_LEASE: u64 = 60_000;
/// A restarted server of a quorum takes part again after this many milliseconds: its
/// `restart_wait`, and a second for rounding.
pub(crate) const REJOINS_WITHIN: u64 = 4_000;
/// The furthest jump of a clock, in milliseconds.
pub(crate) const FURTHEST_JUMP: i64 = 3_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    pub(crate) seed: u64,
    pub(crate) store: String,
    /// The length of the run in milliseconds.
    pub(crate) length: u64,
    pub(crate) work: Work,
    /// The commit whose workers run beside today's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) beside: Option<String>,
    pub(crate) faults: Vec<Planned>,
}

/// A fault and its time, in milliseconds since the start of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Planned {
    pub(crate) at: u64,
    pub(crate) lasts: u64,
    pub(crate) fault: Fault,
}

impl Planned {
    pub(crate) fn end(&self) -> u64 {
        self.at + self.lasts
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fault {
    /// kill -9; another process takes its place.
    Kill {
        process: u16,
    },
    /// SIGSTOP, then SIGCONT.
    Stop {
        process: u16,
    },
    /// The threads of the process's runtime are blocked.
    Block {
        process: u16,
    },
    /// Spinners on all cores.
    Spin,
    /// The server is killed, and comes back with its data.
    Restart,
    /// The server is killed, and comes back empty.
    RestartEmpty,
    /// The server is killed, and a replica that lags behind takes its place.
    Promote,
    FlushScripts,
    KillClients,
    Pause {
        writes_only: bool,
    },
    BusyScript,
    FullMemory,
    FailedSave,
    MaxClients,
    Rights {
        taken: Right,
    },
    /// The server's wall clock jumps, and jumps back when the fault ends.
    ServerClock {
        millis: i64,
    },
    /// The wall clock of a process jumps in the same way. Its lease clock moves ahead by as much
    /// and stays there, as after a suspend. That needs `--cfg rustix_use_libc`, since other builds
    /// read the lease clock without libc.
    ProcessClock {
        process: u16,
        millis: i64,
    },
    Cut {
        process: u16,
    },
    Refuse {
        process: u16,
    },
    Delay {
        process: u16,
        requests: u64,
        replies: u64,
    },
    /// Requests arrive when the fault ends, though their senders have given up or lost the
    /// connection.
    Hold {
        process: u16,
    },
    /// Bytes are lost in both directions, and connections stay open.
    Mute {
        process: u16,
    },
    LoseReplies {
        process: u16,
    },
    /// A replica becomes the primary.
    FailOver {
        cause: Cause,
    },
    /// The slot of a lock that is in use moves to another primary. A classic migration stays open
    /// until the fault ends.
    Migrate {
        key: u8,
        is_atomic: bool,
    },
    /// A server of a quorum is killed, and comes back empty. The fault lasts until the server takes
    /// part again.
    RestartNode {
        node: u8,
    },
    /// SIGSTOP for a server of a quorum, or for a node of a cluster, too briefly for a failover.
    StopNode {
        node: u8,
    },
    /// A cluster gains a shard, which gets the slots of locks that are in use.
    ScaleOut(Change),
    /// That shard gives its slots to another one, and is removed.
    ScaleIn(Change),
    /// A primary is removed after a manual failover, and a new replica joins its shard.
    ReplacePrimary(Change),
}

/// Why a replica becomes the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// A manual failover: the old primary is healthy.
    Command,
    /// The old primary is killed, and comes back as a replica.
    Kill,
    /// The old primary is stopped, and then resumes as if it were still the primary.
    Stop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Right {
    Publish,
    Lists,
    Scripts,
    Deletion,
    All,
}

/// The kinds of faults that a store can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    Kill,
    Stop,
    Block,
    Spin,
    Restart,
    RestartEmpty,
    Promote,
    FlushScripts,
    KillClients,
    Pause,
    BusyScript,
    FullMemory,
    FailedSave,
    MaxClients,
    Rights,
    ServerClock,
    ProcessClock,
    Cut,
    Refuse,
    Delay,
    Hold,
    Mute,
    LoseReplies,
    FailOver,
    Migrate,
    StopNode,
    RestartNode,
    /// Scale-out, scale-in and replaced primaries, with idle periods and reused addresses.
    Topology,
}

/// The parameters from which a schedule is drawn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame<'a> {
    pub(crate) store: &'a str,
    /// In milliseconds.
    pub(crate) length: u64,
    /// The mean time between two faults, in milliseconds.
    pub(crate) pause: u64,
    pub(crate) processes: u16,
    pub(crate) callers: u16,
    pub(crate) foreigners: u16,
    /// `None`: 10 to 100,000 keys, drawn from the seed.
    pub(crate) keys: Option<u32>,
    pub(crate) sections: &'a [crate::wire::Kind],
    pub(crate) kinds: &'a [Kind],
}

impl Schedule {
    /// Whether a process is a worker of the commit [`beside`](Self::beside).
    pub(crate) fn runs_other_commit(&self, process: u16) -> bool {
        self.beside.is_some() && process % 2 == 1 && process < self.work.processes
    }

    pub(crate) fn draw(seed: u64, frame: &Frame<'_>) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let work = draw_work(seed, frame, &mut random);

        let last = frame.length.saturating_sub(TAIL);
        let mut faults = draw_faults(frame, last, &mut random);
        if frame.kinds.contains(&Kind::Topology) {
            topology::add_changes(&mut faults, last, &mut random);
        }

        let store = frame.store.to_owned();
        Self { seed, store, length: frame.length, work, beside: None, faults }
    }

    /// When the last fault ends, in milliseconds since the start of the run.
    pub(crate) fn last_end(&self) -> Option<u64> {
        self.faults.iter().map(Planned::end).max()
    }
}

fn draw_work(seed: u64, frame: &Frame<'_>, random: &mut ChaCha8Rng) -> Work {
    // Log-uniform distribution.
    let drawn = 10_f64.powf(random.random_range(1.0..=5.0)) as u32;

    Work {
        processes: frame.processes,
        callers: frame.callers,
        foreigners: frame.foreigners,
        hot: random.random_range(1..=4),
        // One key for every two slow callers.
        slow: (u32::from(frame.processes) * u32::from(frame.callers) / 16).max(2),
        many: frame.keys.unwrap_or(drawn),
        long: 20_000,
        flights: 20,
        sections: frame.sections.to_vec(),
        setup: draw_setup(seed),
    }
}

/// Draws the faults that come at random times before `last`.
fn draw_faults(frame: &Frame<'_>, last: u64, random: &mut ChaCha8Rng) -> Vec<Planned> {
    let kinds: Vec<_> = frame.kinds.iter().filter(|kind| **kind != Kind::Topology).collect();

    let mut faults = Vec::new();
    let mut at = LEAD_IN;
    loop {
        // Exponential pauses, so any number of faults can overlap.
        let pause = -random.random_range(f64::EPSILON..1.0).ln() * frame.pause as f64;
        at += (pause as u64).max(1);
        if at >= last {
            break;
        }

        let next_round = LEAD_IN + ((at - LEAD_IN) / ROUND + 1) * ROUND;
        let quiet = last.min(next_round - TAIL);
        if at >= quiet {
            at = next_round;
            continue;
        }

        let Some(&kind) = kinds.choose(random) else { break };
        // The last third has no such faults: an empty server would hide leaked records, and a
        // replica may bring back released ones.
        let loses_data = matches!(kind, Kind::RestartEmpty | Kind::Promote | Kind::FailOver);
        if loses_data && (at - LEAD_IN) * 3 > (last - LEAD_IN) * 2 {
            continue;
        }

        let (fault, lasts) = draw_fault(*kind, frame.processes, random);
        faults.push(Planned { at, lasts: lasts.min(quiet - at), fault });
    }

    faults
}

/// It has a generator of its own, so that it does not change the faults of a seed.
fn draw_setup(seed: u64) -> Setup {
    let mut random = ChaCha8Rng::seed_from_u64(!seed);
    Setup {
        has_namespace: random.random(),
        has_labels: random.random_bool(0.75),
        uses_replicas: random.random_bool(0.75),
        has_parked_waiters: random.random_bool(0.75),
        has_fair_callers: random.random(),
        round_trip: [0, 2, 20][random.random_range(0..3)],
    }
}

fn jump(random: &mut ChaCha8Rng) -> i64 {
    random.random_range(-FURTHEST_JUMP..=FURTHEST_JUMP)
}

fn draw_fault(kind: Kind, processes: u16, random: &mut ChaCha8Rng) -> (Fault, u64) {
    let process = random.random_range(0..processes);
    let short = random.random_range(50..=1_500);

    match kind {
        Kind::Kill => (Fault::Kill { process }, 0),
        // Leases last at most 1.5 s, apart from the one-minute ones.
        Kind::Stop => (Fault::Stop { process }, random.random_range(200..=2_500)),
        Kind::Block => (Fault::Block { process }, short),
        Kind::Spin => (Fault::Spin, short),
        Kind::Restart => (Fault::Restart, 0),
        Kind::RestartEmpty => (Fault::RestartEmpty, 0),
        Kind::Promote => (Fault::Promote, 0),
        Kind::FlushScripts => (Fault::FlushScripts, 0),
        Kind::KillClients => (Fault::KillClients, 0),
        Kind::Pause => (Fault::Pause { writes_only: random.random() }, short.min(1_000)),
        Kind::BusyScript => (Fault::BusyScript, short.min(1_000)),
        Kind::FullMemory => (Fault::FullMemory, short),
        Kind::FailedSave => (Fault::FailedSave, short),
        Kind::MaxClients => (Fault::MaxClients, short),
        Kind::Rights => {
            let rights =
                [Right::Publish, Right::Lists, Right::Scripts, Right::Deletion, Right::All];
            let taken = *rights.choose(random).expect("there are some");
            (Fault::Rights { taken }, short)
        }
        Kind::ServerClock => (Fault::ServerClock { millis: jump(random) }, short),
        Kind::ProcessClock => (Fault::ProcessClock { process, millis: jump(random) }, short),
        Kind::Cut => (Fault::Cut { process }, 0),
        Kind::Refuse => (Fault::Refuse { process }, short),
        Kind::Delay => {
            let one = random.random_range(20..=270);
            let fault = match random.random_range(0..3) {
                0 => Fault::Delay { process, requests: one, replies: 0 },
                1 => Fault::Delay { process, requests: 0, replies: one },
                _ => Fault::Delay { process, requests: one / 2, replies: one / 2 },
            };
            (fault, random.random_range(500..=3_000))
        }
        Kind::Hold => (Fault::Hold { process }, short),
        Kind::Mute => (Fault::Mute { process }, short),
        Kind::LoseReplies => (Fault::LoseReplies { process }, short),
        Kind::Migrate => {
            (Fault::Migrate { key: random.random(), is_atomic: random.random() }, short)
        }
        Kind::StopNode => (Fault::StopNode { node: random.random() }, short.min(1_000)),
        Kind::RestartNode => (Fault::RestartNode { node: random.random() }, REJOINS_WITHIN),
        Kind::Topology => unreachable!("changes of the topology have fixed times"),
        Kind::FailOver => {
            let cause = [Cause::Command, Cause::Kill, Cause::Stop].choose(random);
            (Fault::FailOver { cause: *cause.expect("there are some") }, 0)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::STORES;

    fn drawn(seed: u64) -> Schedule {
        let store = STORES.iter().find(|store| store.name == "redis").expect("there is one");
        let frame = Frame {
            store: store.name,
            length: 60_000,
            pause: 100,
            processes: 4,
            callers: 6,
            foreigners: 1,
            keys: None,
            sections: &[],
            kinds: store.kinds,
        };

        Schedule::draw(seed, &frame)
    }

    #[test]
    fn same_seed_draws_the_same_schedule() {
        assert_eq!(drawn(7), drawn(7));
        assert_ne!(drawn(7).faults, drawn(8).faults);

        // The result is pinned, so that a seed's schedule does not change by accident.
        let first = drawn(7).faults[0];
        assert_eq!(serde_json::to_string(&first).expect("it is plain"), FIRST);
    }

    const FIRST: &str =
        r#"{"at":2130,"lasts":153,"fault":{"ProcessClock":{"process":0,"millis":1866}}}"#;

    #[test]
    fn faults_lie_between_lead_in_and_tail_and_overlap() {
        for seed in 0..20 {
            let schedule = drawn(seed);
            assert!(schedule.faults.len() > 100, "{}", schedule.faults.len());
            assert!(schedule.faults.iter().all(|planned| planned.at >= LEAD_IN));
            assert!(schedule.last_end() <= Some(schedule.length - TAIL));
            assert!((10..=100_000).contains(&schedule.work.many));

            let mut pairs = schedule.faults.windows(2);
            assert!(pairs.any(|pair| pair[1].at < pair[0].end()), "some are at once");
        }
    }
}
