//! One busy process and five quiet ones on one key, with the ordinary lock and the fair lock.

use std::time::Duration;

use super::{Case, Figure, Plan};
use crate::{
    cli::{Options, Workload},
    implementation::Kind,
    task::{Contention, Task},
    worker::Flavour,
};

/// The callers of each process. [`Figure::Fairness`] expects the busy process first.
const CALLERS: [u32; 6] = [31, 1, 1, 1, 1, 1];

pub(super) fn fair(options: &Options) -> Plan {
    // No call can be refused in the first 2 s, so a run with slow sections must last much longer.
    let (slow_ms, empty_ms) = if options.quick { (2_500, 300) } else { (10_000, 2_000) };
    let variants = [("sections of 20 ms", 20, slow_ms), ("empty sections", 0, empty_ms)];
    let cases = variants.into_iter().flat_map(|(variant, hold_ms, duration_ms)| {
        let duration = Duration::from_millis(duration_ms);
        let task = move |callers| Task::Contend(Contention { callers, hold_ms, duration });
        [Kind::CacheLock { background: false }, Kind::FairLock].map(|kind| Case {
            kind,
            variant: variant.to_owned(),
            flavour: Flavour::MultiThread,
            tasks: CALLERS.map(task).into(),
            server: 0,
            latency: Duration::ZERO,
            figure: Figure::Fairness,
        })
    });
    Plan {
        workload: Workload::Fair,
        rounds: options.rounds.unwrap_or(if options.quick { 1 } else { options.rounds() }),
        size: "six processes on one key".to_owned(),
        servers: vec![0],
        cases: cases.collect(),
    }
}
