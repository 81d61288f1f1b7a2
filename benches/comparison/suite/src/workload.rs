//! The workloads, each of which is a list of cases.

mod alone;
mod between_processes;
mod cluster;
mod crowds;
mod fair;
mod leases;
mod overload;
mod quorum;
pub(crate) mod sale;
mod shared;

use std::{path::Path, time::Duration};

use crate::{
    cli::{Options, ROUNDS, Workload},
    implementation::{Kind, Peer, RETRY, Tuning},
    task::Task,
    worker::Flavour,
};

/// A workload with its parameters for this run.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) workload: Workload,
    pub(crate) rounds: u32,
    /// The size, as shown in the title.
    pub(crate) size: String,
    /// The number of keys that each server has at the start.
    pub(crate) servers: Vec<u32>,
    pub(crate) cases: Vec<Case>,
}

/// An implementation under one set of conditions.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) kind: Kind,
    /// The parameter that the workload varies, such as the number of processes. Empty if there is
    /// none.
    pub(crate) variant: String,
    pub(crate) flavour: Flavour,
    /// One for each process.
    pub(crate) tasks: Vec<Task>,
    /// An index into [`Plan::servers`].
    pub(crate) server: usize,
    /// The latency that is added in each direction between the processes and the server.
    pub(crate) latency: Duration,
    pub(crate) figure: Figure,
}

/// The time by which implementations are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Figure {
    /// The total time divided by the number of sections.
    Cycle,
    /// Like `Cycle`, and also compares the busy process 0 with the other, quiet processes.
    Fairness,
    /// Like `Cycle`, and also adds up the time in the sections that ran to their end.
    Served,
    /// From the first caller's request to the end of the last section.
    Wall,
    /// The median time from the start of one process's release to the start of the other process's
    /// section.
    HandOff,
    /// Like `HandOff`, but only from process 0 to process 1.
    HandOffToSecond,
    /// The median time from the request to the start of the section.
    Wait,
    /// How long the locks were held.
    Held,
}

impl Plan {
    /// Whether a case runs in a round. Some workloads have many rounds, which only the cases with a
    /// target need. Their slow cases run in at most [`ROUNDS`] evenly spaced rounds.
    pub(crate) fn runs(&self, case: &Case, round: u32) -> bool {
        let is_slow = match self.workload {
            Workload::HandOff => !matches!(
                case.kind,
                Kind::DirectGrant { raise: true } | Kind::CacheLock { .. } | Kind::Retained
            ),
            Workload::Burst => case.variant.starts_with("200000 callers"),
            _ => false,
        };

        !is_slow || round.is_multiple_of(self.rounds.div_ceil(ROUNDS))
    }
}

impl Case {
    /// The implementation's settings and the variant, as shown in the tables.
    pub(crate) fn settings(&self) -> String {
        // A lone caller never retries.
        let alone = self.figure == Figure::Cycle;
        let settings = if alone { String::new() } else { self.kind.settings() };
        match (&*settings, &*self.variant) {
            ("", variant) => variant.to_owned(),
            (settings, "") => settings.to_owned(),
            (settings, variant) => format!("{settings}, {variant}"),
        }
    }

    fn is_wanted(&self, texts: &[String]) -> bool {
        let name = format!("{}, {}", self.kind.name(), self.settings());
        texts.is_empty() || texts.iter().any(|text| name.contains(&**text))
    }
}

/// Returns the plans that the options select. `directory` is for the processes' sockets.
pub(crate) fn plan(options: &Options, directory: &Path) -> Vec<Plan> {
    let mut plans = Vec::new();
    for workload in Workload::ALL.into_iter().filter(|workload| options.runs(*workload)) {
        let mut plan = match workload {
            Workload::Uncontended => alone::uncontended(options),
            Workload::IdleKeys => alone::idle_keys(options),
            Workload::Seckill => crowds::seckill(options),
            Workload::Processes => crowds::processes(options),
            Workload::Scaling => crowds::scaling(options),
            Workload::HandOff => between_processes::hand_off(options, directory),
            Workload::ForeignHolder => between_processes::foreign_holder(options, directory),
            Workload::Leases => leases::leases(options),
            Workload::Burst => crowds::burst(options),
            Workload::OwnKeys => alone::own_keys(options),
            Workload::Sets => alone::sets(options),
            Workload::Cluster => cluster::cluster(options, directory),
            Workload::Shared => shared::shared(options),
            Workload::Quorum => quorum::quorum(options),
            Workload::Fair => fair::fair(options),
            Workload::Overload => overload::overload(options),
            Workload::Sale => sale::sale(options),
        };
        let mut first = true;
        plan.cases
            .retain(|case| std::mem::take(&mut first) || case.is_wanted(&options.implementation));
        plans.push(plan);
    }
    plans
}

/// The retry intervals of the polling locks, in ms.
const RETRIES: [u64; 3] = [2, 5, 20];

fn retries(options: &Options) -> &'static [u64] {
    if options.quick { &[RETRY] } else { &RETRIES }
}

const CACHE_LOCK: [Kind; 2] =
    [Kind::CacheLock { background: false }, Kind::CacheLock { background: true }];

fn baselines(options: &Options) -> impl Iterator<Item = Kind> + use<> {
    retries(options).iter().map(|&retry_ms| Kind::Raw { retry_ms })
}

/// Each peer with every retry interval and, except in a quick run, with its defaults.
fn peers(options: &Options) -> impl Iterator<Item = Kind> {
    let defaults = (!options.quick).then_some(Tuning::Defaults);
    let tunings = defaults.into_iter().chain(retries(options).iter().map(|&ms| Tuning::Retry(ms)));
    Peer::ALL
        .into_iter()
        .flat_map(move |peer| tunings.clone().map(move |tuning| Kind::Peer(peer, tuning)))
}
