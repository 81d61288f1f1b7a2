//! A sale of one item on MongoDB, with increasing numbers of buyers.

use std::time::Duration;

use super::{Case, Figure, Plan};
use crate::{
    cli::{Options, Workload},
    implementation::{Kind, Strategy},
    sale::Part,
    task::Task,
    worker::Flavour,
};

pub(super) fn sale(options: &Options) -> Plan {
    let (sizes, milliseconds, rounds): (&[u32], _, _) =
        if options.quick { (&[64], 300, 1) } else { (&[1, 4, 16, 64, 256, 1000], 2000, 5) };
    let duration = Duration::from_millis(milliseconds);
    let case = |buyers: u32, strategy| {
        let processes = buyers.min(4);
        Case {
            kind: Kind::Sale(strategy),
            variant: format!("{buyers} buyer{}", if buyers == 1 { "" } else { "s" }),
            flavour: Flavour::MultiThread,
            tasks: vec![
                Task::Sell(Part { buyers: buyers / processes, duration });
                processes as usize
            ],
            server: 0,
            latency: Duration::ZERO,
            figure: Figure::Cycle,
        }
    };
    Plan {
        workload: Workload::Sale,
        rounds: options.rounds.unwrap_or(rounds),
        size: format!("{duration:?} for each run"),
        servers: vec![0],
        cases: sizes
            .iter()
            .flat_map(|&buyers| Strategy::ALL.map(|strategy| case(buyers, strategy)))
            .collect(),
    }
}
