//! The rows of the table: their servers, and their faults.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cache_lock::LockManager;
use test_support::simulation::ROUND_TRIP;
use test_support::{Fault, Proxy, RedisServer, quorum_url};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::process::{EXPIRE, Process};
use super::tally::Tally;
use super::workloads::{Call, Clients, Form, PERMITS, WORKLOADS, Workload, ms};

const BEFORE_FAULT: Duration = ms(1000);
const OUTAGE: Duration = ms(2000);

/// A store and its round trip.
const SET_UPS: &[(Store, Duration)] = &[
    (Store::Pushes, ms(2)),
    (Store::Pushes, ms(20)),
    (Store::Polling, ms(2)),
    (Store::Polling, ms(20)),
    (Store::Quorum, ms(20)),
];

const CONDITIONS: &[Condition] =
    &[Condition::Healthy, Condition::Outage, Condition::Silence, Condition::Death];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Store {
    Pushes,
    Polling,
    Quorum,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Healthy,
    /// All connections are closed, and new ones are refused.
    Outage,
    /// The connections stay open, but nothing passes them.
    Silence,
    /// The next manager that begins a section dies in it.
    Death,
}

#[derive(Clone, Copy)]
pub(super) struct Row {
    workload: Workload,
    store: Store,
    round_trip: Duration,
    condition: Condition,
}

impl Row {
    pub(super) fn all() -> Vec<Self> {
        let mut rows = Vec::new();
        for &workload in WORKLOADS {
            for &(store, round_trip) in SET_UPS {
                for &condition in CONDITIONS {
                    rows.push(Self { workload, store, round_trip, condition });
                }
            }
        }

        rows.retain(|row| row.is_supported() && row.is_worth_its_time());
        rows
    }

    /// False for what the store refuses or ignores.
    fn is_supported(&self) -> bool {
        match self.workload.managers[0].0 {
            Call::Fair | Call::Retained | Call::Fleet => self.store == Store::Pushes,
            Call::Read | Call::Permit | Call::RetainedSet | Call::Flight | Call::ColdStart => {
                self.store != Store::Quorum
            }
            _ => true,
        }
    }

    /// A near server means many requests, which take long to simulate.
    fn is_worth_its_time(&self) -> bool {
        let is_distant = self.round_trip > ROUND_TRIP;
        let has_faults = self.workload.has_faults && is_distant;

        match self.condition {
            Condition::Healthy if matches!(self.workload.managers[0].0, Call::Clients(_)) => {
                self.store == Store::Pushes && !is_distant
            }
            // Elsewhere, a turn has thousands of such sections.
            Condition::Healthy if self.workload.body.is_zero() => {
                is_distant && self.store == Store::Pushes
            }
            Condition::Healthy => {
                is_distant || self.workload.body < ms(100) || self.store == Store::Pushes
            }
            Condition::Outage => has_faults,
            Condition::Silence => has_faults && self.store == Store::Pushes,
            Condition::Death => has_faults && self.workload.managers.len() > 1,
        }
    }

    pub(super) fn name(&self) -> String {
        let Self { workload, store, round_trip, condition } = self;
        format!("{} {store:?} {round_trip:?} {condition:?}", workload.name).to_lowercase()
    }

    pub(super) async fn measure(self) -> String {
        let start =
            |_| RedisServer::builder().user("polling", "secret", "~* +@all -@pubsub").start();
        let count = if self.store == Store::Quorum { 3 } else { 1 };
        let servers: Vec<_> = (0..count).map(start).collect();

        let Workload { managers, body, long_body, length, .. } = self.workload;
        let tally = Arc::new(Mutex::new(Tally::default()));
        let mut processes = Vec::new();
        for number in 0..managers.len() {
            let (locks, paths) = self.connect(&servers).await;
            processes.push(Arc::new(Process {
                number,
                locks,
                paths,
                body,
                long_body,
                tally: Arc::clone(&tally),
            }));
        }

        let paths: Vec<_> = processes.iter().flat_map(|process| &process.paths).collect();
        let requests = || paths.iter().map(|path| path.commands()).sum::<u64>();
        let earlier_requests = requests();

        let mut callers = JoinSet::new();
        for (process, &(call, count)) in processes.iter().zip(managers) {
            for _ in 0..count {
                let process = Arc::clone(process);
                match call {
                    Call::Clients(clients) => callers.spawn_local(
                        process.serve(clients, self.time_per_call() * managers.len() as u32),
                    ),
                    _ => callers.spawn_local(process.call_in_loop(call)),
                };
            }
        }

        sleep(BEFORE_FAULT).await;
        self.inject(&paths, &processes[0]).await;
        sleep(length - BEFORE_FAULT).await;
        let requests = requests() - earlier_requests;

        // A starved call may still be waiting, and must count as the longest.
        processes[0].tally().stop_counting();
        sleep(EXPIRE.max(length)).await;

        let tally = processes[0].tally();
        let served = tally.served(length.div_duration_f64(self.time_per_call()));
        let served = served.map_or_default(|share| format!(" served={share:.2}"));
        tally.figures(managers.len(), requests) + &served
    }

    /// The inverse of the key's capacity. A body of 20 ms is a turn, so with several managers, a release
    /// and a claim follow each section.
    fn time_per_call(&self) -> Duration {
        if let [(Call::Clients(Clients { form: Form::WrappedPermit, .. }), _)] =
            self.workload.managers
        {
            return self.workload.body / PERMITS as u32;
        }

        let has_hand_offs = self.workload.managers.len() > 1;
        self.workload.body + if has_hand_offs { 2 * self.round_trip } else { Duration::ZERO }
    }

    async fn connect(&self, servers: &[RedisServer]) -> (LockManager, Vec<Proxy>) {
        let latency = (self.round_trip - ROUND_TRIP) / 2;
        let paths: Vec<_> =
            servers.iter().map(|server| Proxy::with_latency(server.port(), latency)).collect();

        let url = match self.store {
            Store::Pushes => servers[0].url_through(paths[0].port()),
            Store::Polling => format!("redis://polling:secret@127.0.0.1:{}/", paths[0].port()),
            Store::Quorum => quorum_url(paths.iter().map(Proxy::port), "0"),
        };
        (LockManager::connect(&url).await.expect("no fault has begun"), paths)
    }

    async fn inject(&self, paths: &[&Proxy], process: &Process) {
        match self.condition {
            Condition::Healthy => {}
            Condition::Outage => interrupt(paths, process, Proxy::refuse).await,
            Condition::Silence => {
                interrupt(paths, process, |path| path.set_both(Fault::Hold)).await
            }
            Condition::Death => {
                process.tally().doom_next_holder();
                sleep(EXPIRE).await;
            }
        }
    }
}

async fn interrupt(paths: &[&Proxy], process: &Process, fault: fn(&Proxy)) {
    for path in paths {
        fault(path);
    }
    sleep(OUTAGE).await;

    for path in paths {
        path.pass();
    }
    process.tally().end_fault();
}
