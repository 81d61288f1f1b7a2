//! A sale of one item on MongoDB, with increasing numbers of processes and of buyers.

use std::time::Duration;

use super::{Case, Figure, Plan};
use crate::{
    cli::{Options, Workload},
    implementation::{
        Kind,
        Strategy::{self, Combined, Fleet, LockFree, LockFreeGrouped, Locked},
    },
    sale::{Layout, Part},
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
    /// The buyers of each item, in all processes.
    buyers: u32,
    /// How many of them wait at the same time.
    at_once: u32,
    strategies: &'static [Strategy],
}

/// The strategies with the rule of `checkout.rs`.
const CHECKOUT: &[Strategy] = &[Fleet, Combined, LockFreeGrouped, LockFree, Locked];

/// 1,024 buyers at once in this many processes.
const fn crowd(name: &'static str, processes: u32) -> Setup {
    Setup {
        name,
        processes,
        layout: Layout::Plain,
        buyers: 1024,
        at_once: 1024,
        strategies: CHECKOUT,
    }
}

/// This many buyers at once in at most four processes.
const fn few(name: &'static str, at_once: u32) -> Setup {
    Setup { buyers: 256, at_once, ..crowd(name, if at_once < 4 { at_once } else { 4 }) }
}

pub(crate) const FOUR: Setup = Setup { strategies: &Strategy::ALL, ..crowd("4 processes", 4) };
pub(crate) const SIXTEEN: Setup = Setup { strategies: &Strategy::ALL, ..crowd("16 processes", 16) };
pub(crate) const SIXTY_FOUR: Setup = crowd("64 processes", 64);
pub(crate) const BY_PROCESSES: [Setup; 4] = [crowd("1 process", 1), FOUR, SIXTEEN, SIXTY_FOUR];

pub(crate) const RUNTIMES: Setup = Setup {
    layout: Layout::Runtimes(16),
    strategies: &[Fleet, Combined, LockFreeGrouped],
    ..crowd("4 processes with 16 runtimes each", 4)
};
pub(crate) const THREE_MEMBERS: Setup = Setup {
    layout: Layout::ThreeMembers,
    strategies: &[Fleet, LockFreeGrouped],
    ..crowd("4 processes, three members", 4)
};

pub(crate) const LONE: Setup = few("1 buyer", 1);
pub(crate) const BY_BUYERS: [Setup; 4] =
    [LONE, few("4 buyers", 4), few("16 buyers", 16), few("64 buyers", 64)];

impl Setup {
    fn case(self, strategy: Strategy, duration: Duration) -> Case {
        let Self { name, processes, layout, .. } = self;
        let buyers = self.buyers / processes;
        let at_once = self.at_once / processes;
        let task =
            |process| Task::Sell(Part { process, processes, buyers, at_once, layout, duration });

        Case {
            kind: Kind::Sale(strategy),
            variant: name.to_owned(),
            flavour: Flavour::MultiThread,
            tasks: (0..processes).map(task).collect(),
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
        ([&BY_PROCESSES[..], &[RUNTIMES, THREE_MEMBERS], &BY_BUYERS].concat(), 2000, 5)
    };
    let duration = Duration::from_millis(milliseconds);
    let cases = |setup: Setup| setup.strategies.iter().map(move |&each| setup.case(each, duration));
    Plan {
        workload: Workload::Sale,
        rounds: options.rounds.unwrap_or(rounds),
        size: format!("runs of at least {} s", duration.as_secs_f64()),
        servers: vec![0],
        cases: setups.into_iter().flat_map(cases).collect(),
    }
}
