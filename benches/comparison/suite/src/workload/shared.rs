//! Locks that several callers hold at once.

use std::time::Duration;

use super::{Case, Figure, Plan, RETRY};
use crate::{
    cli::{Options, Workload},
    implementation::{Kind, Peer, Role, Tuning},
    task::{Sharing, Task},
    worker::Flavour,
};

const OURS: Kind = Kind::CacheLock { background: false };

pub(super) fn shared(options: &Options) -> Plan {
    let task = |role, callers, sections, hold_ms| {
        Task::Share(Sharing { role, callers, sections, hold_ms })
    };
    let case = |kind, variant: &str, figure, tasks| Case {
        kind,
        variant: variant.to_owned(),
        flavour: Flavour::MultiThread,
        tasks,
        server: 0,
        latency: Duration::ZERO,
        figure,
    };
    let readers =
        |kind| case(kind, "1000 readers", Figure::Wall, vec![task(Role::Reader, 1000, 20, 1)]);
    let permits = |kind, processes: u32| {
        let tasks = vec![task(Role::Permit, 1000 / processes, 1, 5); processes as usize];
        case(kind, "8 permits", Figure::Wall, tasks)
    };
    let short_permits = |kind, processes: u32| {
        let tasks = vec![task(Role::Permit, 4000 / processes, 1, 1); processes as usize];
        case(kind, "8 permits, 1 ms", Figure::Wall, tasks)
    };
    let overload = vec![task(Role::PermitWithTimeout, 1250, 1, 50); 4];
    let mut among_readers = vec![task(Role::SteadyReader, 8, 300, 5); 4];
    among_readers.push(task(Role::Writer, 1, 40, 0));
    Plan {
        workload: Workload::Shared,
        rounds: options.rounds(),
        size: "on one key".to_owned(),
        servers: vec![0],
        cases: vec![
            readers(Kind::Peer(Peer::DistributedLock, Tuning::Retry(RETRY))),
            readers(OURS),
            permits(Kind::LocalSemaphore, 1),
            permits(OURS, 4),
            short_permits(Kind::LocalSemaphore, 1),
            short_permits(OURS, 4),
            case(OURS, "8 permits, overloaded", Figure::Wall, overload),
            case(OURS, "a writer among readers", Figure::Wait, among_readers),
        ],
    }
}
