//! Workloads in which a lock moves from one process to another.

use std::{path::Path, time::Duration};

use super::{CACHE_LOCK, Case, Figure, Plan, baselines, peers};
use crate::{
    cli::{Options, Workload},
    implementation::{Kind, Peer, Tuning},
    task::{Task, Turns},
    worker::Flavour,
};

/// The hand-off is close to its target and varies widely between rounds, so its median needs many
/// rounds.
const HAND_OFF_ROUNDS: u32 = 49;

/// The number of turns for each process. Locks that poll about every 100 ms need a long time for
/// each turn.
fn turns(options: &Options, kind: Kind) -> u32 {
    match (is_slow(kind), options.quick) {
        (_, true) => 12,
        (true, false) => 20,
        (false, false) => 60,
    }
}

fn is_slow(kind: Kind) -> bool {
    matches!(kind, Kind::Peer(_, Tuning::Defaults))
}

/// The range of a section's length. The waiter starts polling when the section begins, so the range
/// must cover the longest retry interval for a release to fall anywhere in it.
fn hold_us(kind: Kind) -> (u64, u64) {
    if is_slow(kind) { (1_000, 200_000) } else { (1_000, 20_000) }
}

/// A lock that does not wait has no hand-offs.
fn waits(kind: &Kind) -> bool {
    *kind != Kind::Peer(Peer::DistributedLock, Tuning::Defaults)
}

pub(super) fn hand_off(options: &Options, directory: &Path) -> Plan {
    let direct_grants = [Kind::DirectGrant { raise: true }, Kind::DirectGrant { raise: false }];
    let ours = CACHE_LOCK.into_iter().chain([Kind::Retained]);
    let kinds =
        direct_grants.into_iter().chain(baselines(options)).chain(ours).chain(peers(options));
    let case = |kind| {
        let task = |process| {
            Task::TakeTurns(Turns {
                turns: turns(options, kind),
                process,
                hold_us: hold_us(kind),
                apart: kind == Kind::Retained,
                directory: directory.to_owned(),
            })
        };
        Case {
            kind,
            variant: String::new(),
            flavour: Flavour::CurrentThread,
            tasks: vec![task(0), task(1)],
            server: 0,
            latency: Duration::ZERO,
            figure: if kind == Kind::Retained { Figure::Wait } else { Figure::HandOff },
        }
    };
    let cases = kinds.filter(waits).map(case).collect();
    Plan {
        workload: Workload::HandOff,
        rounds: options.rounds.unwrap_or(if options.quick {
            options.rounds()
        } else {
            HAND_OFF_ROUNDS
        }),
        size: "sections of 1 to 20 ms".to_owned(),
        servers: vec![0],
        cases,
    }
}

pub(super) fn foreign_holder(options: &Options, directory: &Path) -> Plan {
    let kinds = baselines(options).chain(CACHE_LOCK).chain(peers(options));
    let case = |kind: Kind| {
        let turns = |process, hold_us| Turns {
            turns: turns(options, kind),
            process,
            hold_us,
            apart: false,
            directory: directory.to_owned(),
        };
        Case {
            kind,
            variant: String::new(),
            flavour: Flavour::CurrentThread,
            tasks: vec![
                Task::TakeTurnsAsForeigner(turns(0, hold_us(kind))),
                Task::TakeTurns(turns(1, (0, 0))),
            ],
            server: 0,
            latency: Duration::ZERO,
            figure: Figure::HandOffToSecond,
        }
    };
    let cases = kinds.filter(waits).map(case).collect();
    Plan {
        workload: Workload::ForeignHolder,
        rounds: options.rounds(),
        size: "sections of 1 to 20 ms".to_owned(),
        servers: vec![0],
        cases,
    }
}
