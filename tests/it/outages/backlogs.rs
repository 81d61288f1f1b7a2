//! After a pause or a burst, the wait is normal within 3 s of the time that a perfect queue needs.
//! `fleet` needs longer for one of the bursts.

#![cfg(feature = "heavy")]

use std::time::Duration;

use cache_lock::{LockError, LockManager, LockOptions, cache_lock};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use crate::common::{
    simulated::{ms, simulate},
    store::TestStore,
};

const SECTION: Duration = ms(200);
/// The release, the hand-off, and the requests with which a leader takes its group.
const BETWEEN_SECTIONS: Duration = ms(8);
/// The sections hang for this long, or a burst brings this much work.
const LOST_TIME: Duration = ms(6000);
const ALLOWANCE: Duration = ms(3000);
/// A parcel is never split, so a burst leaves fleet groups partly empty. With 16 processes, it takes
/// ten more sections, and at 70 % load only 30 % of the time is left for those.
const PARTLY_EMPTY_GROUPS: Duration = ms(7000);
/// How long the wait is observed, before the trouble and after the allowance.
const WINDOW: Duration = ms(4000);

const PERMITS: usize = 4;
const LOCAL_GROUP: usize = 4;
const FLEET_GROUP: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Exclusive,
    OnQuorum,
    Fair,
    Retained,
    Set,
    ReadersAndWriters,
    Permits,
    Combine,
    Fleet,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    Pause,
    Burst,
}

const WITHOUT_QUORUM: &[Kind] = &[
    Kind::Exclusive,
    Kind::Fair,
    Kind::Retained,
    Kind::Set,
    Kind::ReadersAndWriters,
    Kind::Permits,
    Kind::Combine,
    Kind::Fleet,
];

#[test]
fn many_processes_recover_from_a_burst() {
    for &kind in WITHOUT_QUORUM {
        simulate(Trial { kind, processes: 64, load: 0.3, trouble: Trouble::Burst }.run());
    }
}

#[test]
fn busy_processes_recover_from_a_pause() {
    for &kind in WITHOUT_QUORUM {
        simulate(Trial { kind, processes: 4, load: 0.7, trouble: Trouble::Pause }.run());
    }
}

#[test]
#[ignore = "takes minutes in a debug build"]
fn every_kind_recovers_at_each_size_and_load() {
    for &kind in WITHOUT_QUORUM.iter().chain(&[Kind::OnQuorum]) {
        for processes in [4, 16, 64] {
            for load in [0.3, 0.7] {
                simulate(Trial { kind, processes, load, trouble: Trouble::Pause }.run());
                simulate(Trial { kind, processes, load, trouble: Trouble::Burst }.run());
            }
        }
    }
}

#[derive(Debug)]
struct Trial {
    kind: Kind,
    processes: usize,
    /// The arrivals as a share of the lock's capacity.
    load: f64,
    trouble: Trouble,
}

impl Trial {
    async fn run(self) {
        let store =
            if self.kind == Kind::OnQuorum { TestStore::quorum() } else { TestStore::redis() };
        let managers =
            futures_util::future::join_all((0..self.processes).map(|_| store.manager())).await;

        let begins = Instant::now() + ms(1000) + WINDOW;
        let recovered = begins + LOST_TIME.div_f64(1.0 - self.load) + self.allowance();
        let work = Work {
            pause: (self.trouble == Trouble::Pause).then_some(begins),
            timeout: self.timeout(),
        };

        let mut calls = JoinSet::new();
        for arrival in self.arrivals(begins, recovered + WINDOW) {
            sleep_until(arrival).await;
            let locks = managers[fastrand::usize(..self.processes)].clone();
            calls.spawn(
                async move { (arrival, self.kind.call(locks, work).await, arrival.elapsed()) },
            );
        }
        let calls = calls.join_all().await;

        let failed = calls.iter().filter(|(_, result, _)| result.is_err()).count();
        assert_eq!(failed, 0, "{self:?}: of {} calls", calls.len());

        // The calls that end in a window show the backlog of that time.
        let median = |from: Instant| {
            let ended = calls
                .iter()
                .filter(|(arrival, _, took)| (from..from + WINDOW).contains(&(*arrival + *took)));
            let mut times: Vec<_> = ended.map(|(.., took)| *took).collect();
            times.sort_unstable();
            times[times.len() / 2]
        };

        let normal = median(begins - WINDOW);
        let afterwards = median(recovered);
        assert!(afterwards <= normal.mul_f64(1.5), "{self:?}: {afterwards:?} against {normal:?}");
    }

    fn allowance(&self) -> Duration {
        match self {
            Self { kind: Kind::Fleet, processes: 16, load: 0.7, trouble: Trouble::Burst } => {
                PARTLY_EMPTY_GROUPS
            }
            _ => ALLOWANCE,
        }
    }

    /// Processes take turns, so at a high load a call may wait for several rounds of the backlog.
    fn timeout(&self) -> Duration {
        if self.load < 0.5 { ms(10_000) } else { ms(20_000) }
    }

    fn calls_per_section(&self) -> usize {
        match self.kind {
            Kind::Permits => PERMITS,
            // Among many processes, hardly two waiting calls are in the same one.
            Kind::Combine if self.processes == 4 => LOCAL_GROUP,
            Kind::Fleet => FLEET_GROUP,
            _ => 1,
        }
    }

    fn arrivals(&self, trouble_begins: Instant, end: Instant) -> Vec<Instant> {
        let per_call = (SECTION + BETWEEN_SECTIONS) / self.calls_per_section() as u32;
        let start = Instant::now();

        let steady = (0..).map(|number| start + per_call.div_f64(self.load) * number);
        let mut arrivals: Vec<_> = steady.take_while(|arrival| *arrival < end).collect();

        if self.trouble == Trouble::Burst {
            arrivals.extend(vec![trouble_begins; LOST_TIME.div_duration_f64(per_call) as usize]);
            arrivals.sort_unstable();
        }
        arrivals
    }
}

#[derive(Clone, Copy)]
struct Work {
    pause: Option<Instant>,
    timeout: Duration,
}

impl Work {
    fn options(self) -> LockOptions {
        LockOptions::new().timeout(self.timeout)
    }

    async fn run(self) {
        sleep(SECTION).await;

        if let Some(pause) = self.pause.filter(|pause| *pause <= Instant::now()) {
            sleep_until(pause + LOST_TIME).await;
        }
    }
}

impl Kind {
    async fn call(self, locks: LockManager, work: Work) -> Result<(), LockError> {
        let options = work.options();

        let _guard: Box<dyn Send> = match self {
            Self::Combine => return locks.scope(combined(work, vec![()])).await.map(drop),
            Self::Fleet => return locks.scope(in_fleet(work, vec![()])).await.map(drop),
            Self::Fair => Box::new(locks.acquire("key", &options.fair(true)).await?),
            Self::Retained => Box::new(locks.acquire("key", &options.retain(ms(250))).await?),
            Self::Set => Box::new(locks.acquire_all(["key", "other"], &options).await?),
            Self::Permits => Box::new(locks.acquire_permit("key", PERMITS, &options).await?),
            Self::ReadersAndWriters if fastrand::bool() => {
                Box::new(locks.acquire_read("key", &options).await?)
            }
            _ => Box::new(locks.acquire_unfenced("key", &options).await?),
        };

        work.run().await;
        Ok(())
    }
}

#[cache_lock(prefix = "key", combine = items, combine_at_most = LOCAL_GROUP, options = work.options())]
async fn combined(#[lock_shared] work: Work, items: Vec<()>) -> Result<Vec<()>, LockError> {
    work.run().await;
    Ok(items)
}

#[cache_lock(
    prefix = "key", combine = items, combine_at_most = FLEET_GROUP, fleet = "work",
    options = work.options()
)]
async fn in_fleet(#[lock_shared] work: Work, items: Vec<()>) -> Result<Vec<()>, LockError> {
    work.run().await;
    Ok(items)
}
