//! Workloads in which many callers start at the same moment.

use std::time::Duration;

use super::{CACHE_LOCK, Case, Figure, Plan, RETRY, baselines, peers};
use crate::{
    cli::{Options, Workload},
    implementation::{Kind, Peer, Tuning},
    task::Task,
    worker::Flavour,
};

fn crowd(kind: Kind, processes: u32, callers: u32, keys: u32, variant: String) -> Case {
    Case {
        kind,
        variant,
        flavour: Flavour::MultiThread,
        tasks: vec![
            Task::Crowd { callers: callers / processes, keys: 0..keys, sections: 1 };
            processes as usize
        ],
        server: 0,
        latency: Duration::ZERO,
        figure: Figure::Wall,
    }
}

/// Limits the rounds of `scaling` and `burst`, whose rounds are slow.
fn few_rounds(options: &Options) -> u32 {
    options.rounds().min(5)
}

pub(super) fn seckill(options: &Options) -> Plan {
    let callers = if options.quick { 400 } else { 1000 };
    let kinds = baselines(options).chain(CACHE_LOCK).chain([Kind::InMemory]).chain(peers(options));
    Plan {
        workload: Workload::Seckill,
        rounds: options.rounds(),
        size: format!("{callers} callers"),
        servers: vec![0],
        cases: kinds.map(|kind| crowd(kind, 1, callers, 2, String::new())).collect(),
    }
}

pub(super) fn processes(options: &Options) -> Plan {
    let callers = if options.quick { 400 } else { 1000 };
    let kinds = baselines(options).chain(CACHE_LOCK).chain(peers(options));
    Plan {
        workload: Workload::Processes,
        rounds: options.rounds(),
        size: format!("4 processes with {} callers each", callers / 4),
        servers: vec![0],
        cases: kinds.map(|kind| crowd(kind, 4, callers, 1, String::new())).collect(),
    }
}

pub(super) fn scaling(options: &Options) -> Plan {
    let (callers, sizes): (_, &[u32]) =
        if options.quick { (128, &[1, 8]) } else { (512, &[1, 2, 4, 8, 16, 32, 64]) };
    let kinds = [Kind::Raw { retry_ms: RETRY }]
        .into_iter()
        .chain(CACHE_LOCK)
        .chain(Peer::ALL.map(|peer| Kind::Peer(peer, Tuning::Retry(RETRY))));
    let mut cases = Vec::new();
    for kind in kinds {
        for &size in sizes {
            let variant = format!("{size} process{}", if size == 1 { "" } else { "es" });
            cases.push(crowd(kind, size, callers, 1, variant));
        }
    }
    Plan {
        workload: Workload::Scaling,
        rounds: few_rounds(options),
        size: format!("{callers} callers"),
        servers: vec![0],
        cases,
    }
}

/// Callers that start at once, each on its own key.
#[derive(Clone, Copy, PartialEq)]
struct Breadth {
    processes: u32,
    /// The callers in each process.
    callers: u32,
    /// The sections of each caller.
    sections: u32,
    /// The latency in each direction.
    latency: Duration,
    /// Another burst has come before it, and is not measured.
    is_second: bool,
}

impl Breadth {
    const fn new(processes: u32, callers: u32, sections: u32) -> Self {
        Self { processes, callers, sections, latency: Duration::ZERO, is_second: false }
    }

    /// Adds latency to the server.
    const fn over(self, latency: Duration) -> Self {
        Self { latency, ..self }
    }

    fn variant(self) -> String {
        let Self { processes, callers, sections, latency, is_second } = self;
        let times = match sections {
            _ if is_second => "a second burst".to_owned(),
            1 => "once".to_owned(),
            _ => format!("{sections} times"),
        };
        let callers = match processes {
            1 if callers == 1 => format!("1 caller, {times}"),
            1 => format!("{callers} callers, {times}"),
            _ => format!("{processes} processes with {callers} callers, {times}"),
        };
        let milliseconds = latency.as_micros() as f64 / 1e3;
        if latency.is_zero() {
            callers
        } else {
            format!("{callers}, over {milliseconds} ms each way")
        }
    }

    fn kinds(self, options: &Options) -> Vec<Kind> {
        let mut kinds = vec![Kind::Raw { retry_ms: RETRY }, Kind::RawNagle, Kind::RawFenced];
        kinds.extend(CACHE_LOCK);
        kinds.push(Kind::Unfenced);

        let peers: &[Peer] = match self.callers {
            MANY => &Peer::ALL,
            ..=50_000 if !options.quick => &[Peer::Rslock, Peer::RedisLock],
            _ => return kinds,
        };
        kinds.extend(peers.iter().map(|&peer| Kind::Peer(peer, Tuning::Retry(RETRY))));

        // Its defaults leave Nagle's algorithm on.
        kinds.push(Kind::Peer(Peer::Rslock, Tuning::Defaults));
        kinds
    }

    fn tasks(self) -> Vec<Task> {
        let Self { processes, callers, sections, .. } = self;
        let keys = (0..processes).map(|process| process * callers..(process + 1) * callers);
        let task = |keys| match self.is_second {
            true => Task::SecondBurst { callers, keys },
            false => Task::Crowd { callers, keys, sections },
        };
        keys.map(task).collect()
    }
}

/// The only number of callers at which `burst` runs every peer.
const MANY: u32 = 256;

/// Measures the throughput of a connection without contention, for a few callers that lock
/// repeatedly and for bursts.
pub(super) fn burst(options: &Options) -> Plan {
    /// Every caller has a request in flight at once.
    const FAR: Breadth = Breadth::new(1, 20_000, 1).over(Duration::from_millis(50));
    /// Each reply is 0.5 ms later, as within a data centre.
    const NEAR: Duration = Duration::from_micros(250);
    const QUICK: &[Breadth] = &[Breadth::new(1, MANY, 20), Breadth::new(1, 20_000, 1)];
    const ALL: &[Breadth] = &[
        Breadth::new(1, 1, 2000),
        Breadth::new(1, 1, 200).over(NEAR),
        Breadth::new(1, 8, 1000),
        Breadth::new(1, 8, 200).over(NEAR),
        Breadth::new(1, 64, 250),
        Breadth::new(1, 64, 150).over(NEAR),
        Breadth::new(1, MANY, 80),
        Breadth::new(1, 2048, 10),
        Breadth::new(4, MANY / 4, 80),
        Breadth::new(1, 50_000, 1),
        Breadth::new(1, 200_000, 1),
        FAR,
        Breadth { is_second: true, ..FAR },
    ];

    let mut cases = Vec::new();
    for &breadth in if options.quick { QUICK } else { ALL } {
        for kind in breadth.kinds(options) {
            let mut case = crowd(kind, breadth.processes, 0, 0, breadth.variant());
            case.tasks = breadth.tasks();
            case.latency = breadth.latency;
            cases.push(case);
        }
    }

    Plan {
        workload: Workload::Burst,
        rounds: if options.quick { few_rounds(options) } else { options.free_lock_rounds() },
        size: "1 to 200,000".to_owned(),
        servers: vec![0],
        cases,
    }
}
