//! One key that gets twice the calls that it can serve, from clients that give up.

use std::time::Duration;

use super::{Case, Figure, Plan};
use crate::{
    cli::{Options, Workload},
    implementation::{Kind, Peer, RETRY, Tuning},
    task::{Arrivals, Task},
    worker::Flavour,
};

const SECTION: Duration = Duration::from_millis(20);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
const LOAD: u32 = 2;

const KINDS: [Kind; 3] = [
    Kind::CacheLock { background: false },
    Kind::Peer(Peer::Rslock, Tuning::Retry(RETRY)),
    Kind::Peer(Peer::Rslock, Tuning::Defaults),
];

pub(super) fn overload(options: &Options) -> Plan {
    let duration = Duration::from_secs(if options.quick { 2 } else { 30 });
    let cases = [("1 process", 1), ("4 processes", 4)].into_iter().flat_map(|(variant, count)| {
        let mean_gap = SECTION * count / LOAD;
        let arrivals = Arrivals { mean_gap, section: SECTION, timeout: CLIENT_TIMEOUT, duration };
        KINDS.map(|kind| Case {
            kind,
            variant: variant.to_owned(),
            flavour: Flavour::MultiThread,
            tasks: vec![Task::Arrive(arrivals); count as usize],
            server: 0,
            latency: Duration::ZERO,
            figure: Figure::Served,
        })
    });

    Plan {
        workload: Workload::Overload,
        rounds: options.rounds(),
        size: format!("load {LOAD} for {} s", duration.as_secs()),
        servers: vec![0],
        cases: cases.collect(),
    }
}
