//! Many locks that are held at once.

use std::time::Duration;

use super::{Case, Figure, Plan, RETRY};
use crate::{
    cli::{Options, Workload},
    implementation::{Kind, Peer, Tuning},
    task::Task,
    worker::Flavour,
};

pub(super) fn leases(options: &Options) -> Plan {
    let (leases, milliseconds) = if options.quick { (5_000, 4_000) } else { (100_000, 60_000) };
    let mut kinds = vec![Kind::CacheLock { background: false }];
    if !options.quick {
        // redis-lock does not extend leases, and rslock does so only while it runs a function.
        // distributed-lock polls in a task for each lock, and cannot acquire this many locks within
        // three minutes.
        kinds.push(Kind::Peer(Peer::AsyncRedisLock, Tuning::Retry(RETRY)));
    }
    let cases = kinds.into_iter().map(|kind| Case {
        kind,
        variant: String::new(),
        flavour: Flavour::MultiThread,
        tasks: vec![Task::Hold { leases, milliseconds }],
        server: 0,
        latency: Duration::ZERO,
        figure: Figure::Held,
    });
    // One round is enough, because its result is already an average over a minute.
    Plan {
        workload: Workload::Leases,
        rounds: 1,
        size: format!("{leases} leases of 10 s"),
        servers: vec![0],
        cases: cases.collect(),
    }
}
