//! A sale of one item on MongoDB, with increasing numbers of processes and of buyers.

use std::time::Duration;

use super::{Case, Figure, Plan};
use crate::{
    cli::{Options, Workload},
    implementation::{
        Kind,
        Strategy::{self, Combined, Fleet, LockFree, LockFreeGrouped, Locked},
    },
    sale::{Layout, Load, Part},
    task::Task,
    worker::Flavour,
};

/// The conditions under which some strategies are compared.
#[derive(Clone, Copy)]
pub(crate) struct Setup {
    /// See [`Case::variant`].
    pub(crate) name: &'static str,
    processes: u32,
    layout: Layout,
    /// The buyers of all processes. `None` is the case with arrivals and slow sections.
    buyers: Option<u32>,
    strategies: &'static [Strategy],
}

const GROUPED: &[Strategy] = &[Fleet, Combined, LockFreeGrouped];
const UNFENCED: &[Strategy] = &[Fleet, Combined, LockFreeGrouped, LockFree, Locked];

/// 1,024 buyers in this many processes.
const fn crowd(name: &'static str, processes: u32) -> Setup {
    Setup { name, processes, layout: Layout::Managers(1), buyers: Some(1024), strategies: UNFENCED }
}

/// This many buyers in at most four processes.
const fn few(name: &'static str, buyers: u32) -> Setup {
    Setup { buyers: Some(buyers), ..crowd(name, if buyers < 4 { buyers } else { 4 }) }
}

pub(crate) const FOUR: Setup = Setup { strategies: &Strategy::ALL, ..crowd("4 processes", 4) };
pub(crate) const SIXTEEN: Setup = crowd("16 processes", 16);
pub(crate) const SIXTY_FOUR: Setup = crowd("64 processes", 64);
pub(crate) const BY_PROCESSES: [Setup; 4] = [crowd("1 process", 1), FOUR, SIXTEEN, SIXTY_FOUR];

pub(crate) const RUNTIMES: Setup = Setup {
    layout: Layout::Runtimes(16),
    strategies: GROUPED,
    ..crowd("4 processes with 16 runtimes each", 4)
};
pub(crate) const MANAGERS: Setup = Setup {
    layout: Layout::Managers(64),
    strategies: GROUPED,
    ..crowd("64 managers in one process", 1)
};
pub(crate) const SLOW: Setup =
    Setup { buyers: None, strategies: GROUPED, ..crowd("64 processes, slow sections", 64) };

pub(crate) const LONE: Setup = few("1 buyer", 1);
pub(crate) const BY_BUYERS: [Setup; 4] =
    [LONE, few("4 buyers", 4), few("16 buyers", 16), few("64 buyers", 64)];

impl Setup {
    fn case(self, strategy: Strategy, duration: Duration) -> Case {
        let Self { name, processes, layout, buyers, .. } = self;
        let part = match buyers {
            Some(buyers) => {
                let load = Load::Buyers(buyers / processes);
                Part { load, layout, delay: Duration::ZERO, duration }
            }
            None => {
                let load = Load::Arrivals { per_second: 3000.0 / f64::from(processes) };
                // With `combine`, each process has a turn about every 3 s, and the run needs
                // several.
                Part { load, layout, delay: Duration::from_millis(35), duration: duration * 4 }
            }
        };
        Case {
            kind: Kind::Sale(strategy),
            variant: name.to_owned(),
            flavour: Flavour::MultiThread,
            tasks: vec![Task::Sell(part); processes as usize],
            server: 0,
            latency: Duration::ZERO,
            figure: Figure::Cycle,
        }
    }
}

pub(super) fn sale(options: &Options) -> Plan {
    let (setups, milliseconds, rounds) = if options.quick {
        (vec![FOUR], 300, 1)
    } else {
        ([&BY_PROCESSES[..], &[RUNTIMES, MANAGERS, SLOW], &BY_BUYERS].concat(), 2000, 5)
    };
    let duration = Duration::from_millis(milliseconds);
    let cases = |setup: Setup| setup.strategies.iter().map(move |&each| setup.case(each, duration));
    Plan {
        workload: Workload::Sale,
        rounds: options.rounds.unwrap_or(rounds),
        size: format!("runs of {} s", duration.as_secs_f64()),
        servers: vec![0],
        cases: setups.into_iter().flat_map(cases).collect(),
    }
}
