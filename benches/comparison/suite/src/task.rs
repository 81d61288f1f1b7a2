//! The tasks that a worker process runs.

use std::{iter, ops::Range, path::PathBuf, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::{sync::Barrier, task::JoinSet};

use crate::{
    Error, clock,
    implementation::{Foreign, Held, Implementation, Kind, Role, name},
    outcome::{Outcome, Refused},
    sale,
    section::{Body, Interval, Notification, Signal, Work},
};

/// One process's part of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Task {
    /// Repeatedly acquires and releases sixteen locks in turn.
    Cycle { cycles: u32 },
    /// Like `Cycle` on the process's own keys, but every tenth cycle uses a key of the other
    /// process.
    ComeBack { cycles: u32, process: u32 },
    /// Callers that start at the same moment, spread over `keys`. Each runs `sections` sections.
    Crowd { callers: u32, keys: Range<u32>, sections: u32 },
    /// Like `Crowd` with one section each, but the connection has already carried such a burst.
    SecondBurst { callers: u32, keys: Range<u32> },
    /// Takes turns with the other process. One waits while the other holds the lock, and neither
    /// acquires it twice in a row.
    TakeTurns(Turns),
    /// Like `TakeTurns`, but acts as a foreign program, with a plain `SET NX PX` on the lock's
    /// record.
    TakeTurnsAsForeigner(Turns),
    /// Holds `leases` locks for some time.
    Hold { leases: u32, milliseconds: u64 },
    /// Callers that start at the same moment, and share one key.
    Share(Sharing),
    /// Callers that request one key in a loop, with a short timeout.
    Contend(Contention),
    /// Calls for one key that arrive at random, and are dropped when their client gives up.
    Arrive(Arrivals),
    /// Buyers of one item on MongoDB.
    Sell(sale::Part),
}

/// See [`Task::Share`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Sharing {
    pub(crate) role: Role,
    pub(crate) callers: u32,
    pub(crate) sections: u32,
    pub(crate) hold_ms: u64,
}

/// See [`Task::Contend`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Contention {
    pub(crate) callers: u32,
    /// The length of a section. With 0, the section is empty.
    pub(crate) hold_ms: u64,
    /// No request starts after this time.
    pub(crate) duration: Duration,
}

/// See [`Task::Arrive`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Arrivals {
    pub(crate) mean_gap: Duration,
    pub(crate) section: Duration,
    /// A call is dropped at this age, whether it waits or runs.
    pub(crate) timeout: Duration,
    /// No call arrives after this time.
    pub(crate) duration: Duration,
}

/// See [`Task::TakeTurns`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Turns {
    pub(crate) turns: u32,
    /// 0 or 1. Process 0 has the first turn.
    pub(crate) process: u32,
    /// The range of a section's random length, in microseconds.
    pub(crate) hold_us: (u64, u64),
    /// If set, sections are empty and `hold_us` is a pause after the release. The other process
    /// requests the lock after that pause, when the lease may be retained.
    pub(crate) apart: bool,
    /// The directory for the two processes' sockets.
    pub(crate) directory: PathBuf,
}

/// A task that waits for the start signal.
pub(crate) struct Prepared {
    lock: Option<Implementation>,
    run: u64,
    task: Ready,
}

/// A section's key, the time of its request, and its result.
type Section = (u32, u64, Result<Interval, Error>);

enum Ready {
    /// `process` is set only for [`Task::ComeBack`].
    Cycle {
        cycles: u32,
        process: Option<u32>,
    },
    Crowd {
        callers: JoinSet<Vec<Section>>,
        barrier: Arc<Barrier>,
    },
    TakeTurns(Turns, Arc<Signal>, Player),
    Hold {
        held: Vec<Held>,
        failed: Outcome,
        milliseconds: u64,
    },
}

/// One of the two processes that take turns.
enum Player {
    With(Implementation, u64),
    Foreign(Foreign),
}

impl Player {
    async fn section(&mut self, body: Body) -> Result<Interval, Error> {
        match self {
            Self::With(lock, run) => lock.section(*run, 0, body).await,
            Self::Foreign(foreign) => foreign.section(body).await,
        }
    }
}

/// Opens connections, loads scripts, and does all other setup before the measurement starts.
pub(crate) async fn prepare(
    task: Task,
    kind: Kind,
    run: u64,
    url: &str,
) -> Result<Prepared, Error> {
    if let Task::TakeTurnsAsForeigner(turns) = task {
        let record = kind.record(&name(run, 0));
        let signal = Arc::new(Signal::open(&turns.directory, turns.process)?);
        let foreign = Foreign::connect(url, record).await?;
        let task = Ready::TakeTurns(turns, signal, Player::Foreign(foreign));
        return Ok(Prepared { lock: None, run, task });
    }
    let lock = Implementation::connect(kind, url).await?;
    // Warm up on a separate key. The run's keys start at 0.
    let warm_up = u32::MAX - std::process::id();
    // On a cluster, use enough keys to reach every node.
    for step in 0..if matches!(kind, Kind::OnCluster(_)) { 24 } else { 1 } {
        lock.section(run, warm_up - (step << 23), Body::default()).await?;
    }
    let task = match task {
        Task::Cycle { cycles } => Ready::Cycle { cycles, process: None },
        Task::ComeBack { cycles, process } => Ready::Cycle { cycles, process: Some(process) },
        Task::Crowd { callers, keys, sections } => gather(&lock, run, callers, keys, sections),
        Task::SecondBurst { callers, keys } => {
            if let Ready::Crowd { callers, barrier } = gather(&lock, run, callers, keys.clone(), 1)
            {
                crowd(callers, &barrier).await?;
            }
            gather(&lock, run, callers, keys, 1)
        }
        Task::Share(sharing) => share(&lock, run, sharing),
        Task::Contend(contention) => contend(&lock, run, kind == Kind::FairLock, contention),
        Task::Arrive(arrivals) => arrive(&lock, run, arrivals),
        Task::TakeTurns(turns) => {
            let signal = Arc::new(Signal::open(&turns.directory, turns.process)?);
            Ready::TakeTurns(turns, signal, Player::With(lock.clone(), run))
        }
        Task::TakeTurnsAsForeigner(..) | Task::Sell(_) => {
            unreachable!("this task was handled earlier")
        }
        Task::Hold { leases, milliseconds } => {
            let (held, failed) = acquire_all(&lock, run, leases).await?;
            Ready::Hold { held, failed, milliseconds }
        }
    };
    Ok(Prepared { lock: Some(lock), run, task })
}

impl Prepared {
    pub(crate) async fn start(self) -> Result<Outcome, Error> {
        let Self { lock, run, task } = self;
        let cpu = clock::cpu();
        let started = clock::now();
        let mut outcome = match (task, &lock) {
            (Ready::Cycle { cycles, process }, Some(lock)) => {
                cycle(lock, run, cycles, process).await
            }
            (Ready::Crowd { callers, barrier }, _) => crowd(callers, &barrier).await?,
            (Ready::TakeTurns(turns, signal, player), _) => {
                take_turns(&turns, &signal, player).await?
            }
            (Ready::Hold { held, failed, milliseconds }, _) => {
                tokio::time::sleep(Duration::from_millis(milliseconds)).await;
                let lost = held.iter().filter(|held| held.is_lost()).count();
                let outcome = Outcome {
                    held: count(held.len()),
                    lost: count(lost),
                    cpu: clock::cpu() - cpu,
                    started,
                    ended: clock::now(),
                    ..failed
                };
                // Skip the releases, which are not part of the measurement.
                std::mem::forget(held);
                return Ok(outcome);
            }
            (Ready::Cycle { .. }, None) => unreachable!("it is prepared with a lock"),
        };
        outcome.started = started;
        outcome.ended = clock::now();
        if let Some(lock) = &lock {
            // Include the CPU time of background releases.
            lock.finish().await;
        }
        outcome.cpu = clock::cpu() - cpu;
        Ok(outcome)
    }
}

/// The number of keys that a process locks in turn.
const KEYS: u32 = 16;

async fn cycle(lock: &Implementation, run: u64, cycles: u32, process: Option<u32>) -> Outcome {
    let mut outcome = Outcome::default();
    for cycle in 0..cycles {
        let process_of_key = process.map_or(0, |own| if cycle % 10 == 9 { 1 - own } else { own });
        let key = process_of_key * KEYS + cycle % KEYS;
        let requested_at = clock::now();
        let section = lock.section(run, key, Body::default()).await;
        outcome.section(key, requested_at, section);
    }
    outcome
}

fn gather(lock: &Implementation, run: u64, number: u32, keys: Range<u32>, sections: u32) -> Ready {
    let barrier = Arc::new(Barrier::new(number as usize + 1));
    let mut callers = JoinSet::new();
    for key in keys.cycle().take(number as usize) {
        let (lock, barrier) = (lock.clone(), Arc::clone(&barrier));
        callers.spawn(async move {
            barrier.wait().await;
            let mut outcomes = Vec::with_capacity(sections as usize);
            for _ in 0..sections {
                let requested_at = clock::now();
                let body = Body { work: Work::Yield, ..Body::default() };
                outcomes.push((key, requested_at, lock.section(run, key, body).await));
            }
            outcomes
        });
    }
    Ready::Crowd { callers, barrier }
}

fn share(lock: &Implementation, run: u64, sharing: Sharing) -> Ready {
    let Sharing { role, sections, hold_ms, .. } = sharing;
    let barrier = Arc::new(Barrier::new(sharing.callers as usize + 1));
    let mut callers = JoinSet::new();
    for caller in 0..sharing.callers {
        let (lock, barrier) = (lock.clone(), Arc::clone(&barrier));
        // Sections may overlap here, so each caller reports a key of its own.
        let reported = std::process::id().wrapping_mul(10_000).wrapping_add(caller);
        callers.spawn(async move {
            barrier.wait().await;
            let mut outcomes = Vec::new();
            for _ in 0..sections {
                if role == Role::Writer {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                let requested_at = clock::now();
                let body = Body { work: Work::Sleep(Duration::from_millis(hold_ms)), notify: None };
                let section = lock.shared_section(role, run, body).await;
                if role != Role::SteadyReader || section.is_err() {
                    outcomes.push((reported, requested_at, section));
                }
            }
            outcomes
        });
    }
    Ready::Crowd { callers, barrier }
}

fn contend(lock: &Implementation, run: u64, fair: bool, contention: Contention) -> Ready {
    let work = match contention.hold_ms {
        0 => Work::Nothing,
        ms => Work::Sleep(Duration::from_millis(ms)),
    };
    let barrier = Arc::new(Barrier::new(contention.callers as usize + 1));
    let mut callers = JoinSet::new();
    for _ in 0..contention.callers {
        let (lock, barrier) = (lock.clone(), Arc::clone(&barrier));
        callers.spawn(async move {
            barrier.wait().await;
            let end = clock::now() + contention.duration.as_nanos() as u64;
            let mut outcomes = Vec::new();
            while let requested_at = clock::now()
                && requested_at < end
            {
                let body = Body { work, notify: None };
                outcomes.push((0, requested_at, lock.section_with_timeout(run, fair, body).await));
            }
            outcomes
        });
    }
    Ready::Crowd { callers, barrier }
}

/// The arrivals are a Poisson process, so they do not slow down when the key falls behind.
fn arrive(lock: &Implementation, run: u64, arrivals: Arrivals) -> Ready {
    const STEPS: u64 = 1 << 30;

    let mut time = Duration::ZERO;
    let times = iter::repeat_with(|| {
        let uniform = random((1, STEPS)) as f64 / STEPS as f64;
        time += arrivals.mean_gap.mul_f64(uniform.ln().abs());
        time
    });
    let times = Vec::from_iter(times.take_while(|time| *time < arrivals.duration));

    let barrier = Arc::new(Barrier::new(times.len() + 1));
    let mut callers = JoinSet::new();
    for time in times {
        let (lock, barrier) = (lock.clone(), Arc::clone(&barrier));
        callers.spawn(async move {
            barrier.wait().await;
            tokio::time::sleep(time).await;
            let requested_at = clock::now();
            let body = Body { work: Work::Sleep(arrivals.section), notify: None };
            let section = tokio::time::timeout(arrivals.timeout, lock.section(run, 0, body)).await;
            let given_up = |_| Err(Refused { at: clock::now() }.into());
            vec![(0, requested_at, section.unwrap_or_else(given_up))]
        });
    }
    Ready::Crowd { callers, barrier }
}

async fn crowd(mut callers: JoinSet<Vec<Section>>, barrier: &Barrier) -> Result<Outcome, Error> {
    let mut outcome = Outcome::default();
    barrier.wait().await;
    while let Some(caller) = callers.join_next().await {
        for (key, requested_at, section) in caller? {
            outcome.section(key, requested_at, section);
        }
    }
    Ok(outcome)
}

async fn take_turns(
    turns: &Turns,
    signal: &Arc<Signal>,
    mut player: Player,
) -> Result<Outcome, Error> {
    let mut outcome = Outcome::default();
    for turn in 0..turns.turns {
        if turn > 0 || turns.process > 0 {
            // Request the lock once the other process is in its section.
            if signal.receive().await? == Notification::GaveUp {
                break;
            }
        }
        let work = match turns.hold_us {
            (0, 0) => Work::Yield,
            range => Work::Sleep(Duration::from_micros(random(range))),
        };
        let body = match turns.apart {
            true => Body::default(),
            false => Body { work, notify: Some(Arc::clone(signal)) },
        };
        let requested_at = clock::now();
        if !outcome.section(0, requested_at, player.section(body).await) {
            signal.send(Notification::GaveUp);
            break;
        }
        if turns.apart {
            Body { work, notify: None }.run().await;
            signal.send(Notification::Inside);
        }
    }
    if let Player::Foreign(foreign) = &player {
        outcome.foreign_sets = Some(foreign.sets);
    }
    Ok(outcome)
}

/// Enough concurrent requests to keep the connection busy, but too few to cause timeouts.
const AT_ONCE: u32 = 64;

async fn acquire_all(
    lock: &Implementation,
    run: u64,
    leases: u32,
) -> Result<(Vec<Held>, Outcome), Error> {
    let mut all = Vec::new();
    let mut failed = Outcome::default();
    let mut tasks = JoinSet::new();
    for task in 0..AT_ONCE {
        let lock = lock.clone();
        tasks.spawn(async move {
            let mut held = Vec::new();
            for key in (task..leases).step_by(AT_ONCE as usize) {
                held.push(lock.hold(run, key).await);
            }
            held
        });
    }
    while let Some(task) = tasks.join_next().await {
        for held in task? {
            match held {
                Ok(held) => all.push(held),
                Err(error) => {
                    failed.failed += 1;
                    failed.first_error.get_or_insert_with(|| error.to_string());
                }
            }
        }
    }
    Ok((all, failed))
}

fn random((from, to): (u64, u64)) -> u64 {
    use std::hash::{BuildHasher, RandomState};
    from + RandomState::new().hash_one(clock::now()) % (to - from + 1)
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
