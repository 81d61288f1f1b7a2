//! What the callers of each row do.

use std::time::Duration;

#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub(super) name: &'static str,
    /// For each manager, its kind of call and its number of callers.
    pub(super) managers: &'static [(Call, usize)],
    pub(super) body: Duration,
    pub(super) long_body: Option<LongBody>,
    /// How long the callers run, apart from the time of a fault.
    pub(super) length: Duration,
    /// It also runs under the faults.
    pub(super) has_faults: bool,
}

/// Which sections take longer than the workload's `body`, and how long they take.
#[derive(Clone, Copy)]
pub(super) enum LongBody {
    Half(Duration),
    OnePercent(Duration),
    FivePercent(Duration),
    /// The section with this number, by which all managers have had several turns.
    Once(Duration, u64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Unfenced,
    Fenced,
    Fair,
    Retained,
    Read,
    Permit,
    Set,
    RetainedSet,
    /// A single try with `hold_at_least`.
    Try,
    /// One call a second for one lock, with a long timeout.
    Visit,
    /// Like `Fenced`, with a long timeout.
    Patient,
    /// Like `Visit`, but more often, and with a timeout of 500 ms.
    Hurried,
    Combine,
    Fleet,
    /// A flight whose value soon expires.
    Flight,
    /// One call of a flight whose value stays.
    ColdStart,
    /// Calls that arrive at a fixed rate, and that their clients drop after a second.
    Clients(Clients),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Clients {
    /// The rate of all managers' calls, in percent of the key's capacity.
    pub(super) load: u32,
    pub(super) form: Form,
    /// How often a client sends its call.
    pub(super) tries: u8,
    /// How many more calls arrive together after two seconds.
    pub(super) burst: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Delay,
    Finish,
    /// The call runs in `finish_bodies`.
    Wrapped,
    /// The same, with one of [`PERMITS`].
    WrappedPermit,
    /// A `max_hold` of 200 ms.
    Bounded,
}

pub(super) const WORKLOADS: &[Workload] = &[
    usual("lone-unfenced", &[(Call::Unfenced, 1)]),
    usual("lone-fenced", &[(Call::Fenced, 1)]),
    usual("local-callers", &[(Call::Fenced, 16)]),
    usual("managers", &[(Call::Fenced, 1); 3]),
    usual("busy-managers", &[(Call::Fenced, 4); 3]),
    usual("fair", &[(Call::Fair, 4); 3]),
    usual("readers-writer", &[(Call::Read, 2), (Call::Read, 2), (Call::Fenced, 1)]),
    usual("permits", &[(Call::Permit, 2); 3]),
    usual("set-alone", &[(Call::Set, 1)]),
    usual("set-rivals", &[(Call::Set, 1), (Call::Set, 1), (Call::Fenced, 1)]),
    usual("retain-alone", &[(Call::Retained, 1)]),
    usual("retain-rivals", &[(Call::Retained, 1); 3]),
    usual("single-tries", &[(Call::Try, 1); 3]),
    usual("combine", &[(Call::Combine, 4); 3]),
    usual("fleet", &[(Call::Fleet, 4); 3]),
    usual("flight", &[(Call::Flight, 2); 3]),
    healthy("retained-set", &[(Call::RetainedSet, 1)], ms(1), ms(5000)),
    healthy("slow-lock-visitor", &[(Call::Fenced, 1), (Call::Visit, 1)], ms(600), ms(20_000)),
    healthy("slow-set-visitor", &[(Call::Set, 1), (Call::Visit, 1)], ms(600), ms(20_000)),
    healthy("cold-start", &[(Call::ColdStart, 1); 40], ms(10), ms(3000)),
    healthy("slow-cold-start", &[(Call::ColdStart, 1); 40], ms(1500), ms(3000)),
    Workload {
        long_body: Some(LongBody::Half(ms(200))),
        ..healthy("mixed-bodies", MIXED, ms(20), ms(20_000))
    },
    empty_bodies("one-slow-section", LongBody::Once(ms(300), 2000)),
    empty_bodies("rare-slow-sections", LongBody::OnePercent(ms(40))),
    clients("load-1.2", &[(Call::Clients(MILD), 1)]),
    clients("load-2", &[(Call::Clients(DOUBLE), 1)]),
    clients("load-1.2-managers", &[(Call::Clients(MILD), 1); 4]),
    clients("load-2-managers", &[(Call::Clients(DOUBLE), 1); 4]),
    clients("load-2-sixteen", &[(Call::Clients(DOUBLE), 1); 16]),
    clients("load-2-finish", &[(Call::Clients(Clients { form: Form::Finish, ..DOUBLE }), 1)]),
    clients("load-2-wrapped", &[(Call::Clients(Clients { form: Form::Wrapped, ..DOUBLE }), 1)]),
    clients("load-0.6-burst", &[(Call::Clients(Clients { burst: 200, ..RETRYING }), 1)]),
    Workload {
        long_body: Some(LongBody::Once(ms(2000), 60)),
        ..clients("load-0.6-slow-section", &[(Call::Clients(RETRYING), 1)])
    },
    Workload {
        long_body: Some(LongBody::FivePercent(ms(2000))),
        ..clients(
            "load-0.6-max-hold",
            &[(Call::Clients(Clients { form: Form::Bounded, tries: 1, ..RETRYING }), 1)],
        )
    },
    Workload {
        body: ms(200),
        ..clients("load-0.7-permits-burst", &[(Call::Clients(FOR_PERMITS), 1)])
    },
    Workload {
        body: ms(400),
        ..clients("load-1.5-long-bodies", &[(Call::Clients(Clients { load: 150, ..DOUBLE }), 1)])
    },
];

pub(super) const PERMITS: usize = 5;

const DOUBLE: Clients = Clients { load: 200, form: Form::Delay, tries: 1, burst: 0 };
const MILD: Clients = Clients { load: 120, ..DOUBLE };
const RETRYING: Clients = Clients { load: 60, tries: 2, ..DOUBLE };
const FOR_PERMITS: Clients = Clients { load: 70, form: Form::WrappedPermit, tries: 2, burst: 200 };

const MIXED: &[(Call, usize)] =
    &[(Call::Patient, 3), (Call::Patient, 3), (Call::Patient, 3), (Call::Hurried, 1)];

const fn usual(name: &'static str, managers: &'static [(Call, usize)]) -> Workload {
    Workload { name, managers, body: ms(10), long_body: None, length: ms(3000), has_faults: true }
}

const fn healthy(
    name: &'static str,
    managers: &'static [(Call, usize)],
    body: Duration,
    length: Duration,
) -> Workload {
    Workload { name, managers, body, long_body: None, length, has_faults: false }
}

const fn empty_bodies(name: &'static str, long_body: LongBody) -> Workload {
    let workload = healthy(name, &[(Call::Unfenced, 16); 4], Duration::ZERO, ms(10_000));
    Workload { long_body: Some(long_body), ..workload }
}

const fn clients(name: &'static str, managers: &'static [(Call, usize)]) -> Workload {
    healthy(name, managers, ms(20), ms(60_000))
}

pub(super) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}
