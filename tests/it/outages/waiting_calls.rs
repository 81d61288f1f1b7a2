//! What each kind of waiting call does during a fault of its process, and how soon it recovers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{LockError, LockManager, SingleFlight, cache_lock};
use test_support::{Direction, Fault, Proxy, RedisServer, Verdict};
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, records, release},
    timing::{ATTEMPT, warm_up},
    waiters::wait_until_idle,
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] refused_connections,
        #[cfg(feature = "heavy")] refused_scripts,
        #[cfg(feature = "heavy")] silent_network,
        lost_notification;
}

const OUTAGE: Duration = ms(4000);
/// The longest pause between two attempts that fail at once.
const LONGEST_PAUSE: Duration = ms(70);
/// Enough to connect, subscribe, load the scripts and acquire.
const ROUND_TRIPS: Duration = ms(50);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Exclusive,
    Fair,
    Read,
    Permit,
    Set,
    Combine,
    Fleet,
    RecordedFlight,
}

#[cache_lock(prefix = "room", options = PATIENT, combine = items)]
async fn combined(items: Vec<u8>) -> Result<Vec<u8>, LockError> {
    Ok(items)
}

#[cache_lock(prefix = "room", options = PATIENT, combine = items, fleet = "v1")]
async fn in_fleet(items: Vec<u8>) -> Result<Vec<u8>, LockError> {
    Ok(items)
}

impl Kind {
    const ALL: [Self; 8] = [
        Self::Exclusive,
        Self::Fair,
        Self::Read,
        Self::Permit,
        Self::Set,
        Self::Combine,
        Self::Fleet,
        Self::RecordedFlight,
    ];

    async fn call(self, locks: LockManager) -> Result<(), LockError> {
        match self {
            Self::Exclusive => locks.acquire("room", &PATIENT).await.map(drop),
            Self::Fair => locks.acquire("room", &PATIENT.fair(true)).await.map(drop),
            Self::Read => locks.acquire_read("room", &PATIENT).await.map(drop),
            Self::Permit => locks.acquire_permit("room", 2, &PATIENT).await.map(drop),
            Self::Set => locks.acquire_all(["room", "seat"], &PATIENT).await.map(drop),
            Self::Combine => locks.scope(combined(vec![1])).await.map(drop),
            Self::Fleet => locks.scope(in_fleet(vec![1])).await.map(drop),
            Self::RecordedFlight => {
                let flight = SingleFlight::new().lock(PATIENT).record(ms(100));
                let value = locks.single_flight("room", &flight, async || Ok(())).await;
                value.map_err(|error| error.into_inner())
            }
        }
    }
}

/// The waiter's path to the server.
struct Path {
    proxy: Proxy,
    is_loading: Arc<AtomicBool>,
}

impl Path {
    fn to(server: &RedisServer) -> Self {
        let is_loading = Arc::new(AtomicBool::new(false));

        let refuses = Arc::clone(&is_loading);
        let proxy = Proxy::with_rule(server.port(), move |command, _| match command {
            [name, ..] if name.starts_with("EVAL") && refuses.load(SeqCst) => {
                Verdict::Refuse("LOADING Redis is loading the dataset in memory")
            }
            _ => Verdict::Pass,
        });

        Self { proxy, is_loading }
    }

    fn repair(&self) {
        self.is_loading.store(false, SeqCst);
        self.proxy.pass();
    }
}

struct Case {
    begin: fn(&Path),
    lasts: Duration,
    end: fn(&Path),
    recovery: Duration,
}

impl Case {
    /// The fault begins while a call waits, and the lock is released during it.
    async fn check(self) {
        let server = RedisServer::start();
        let path = Path::to(&server);
        let healthy = LockManager::connect(&server.url()).await.expect("it runs");
        let url = server.url_through(path.proxy.port());
        let sick = LockManager::connect(&url).await.expect("it runs");
        warm_up(&healthy).await;
        warm_up(&sick).await;

        for kind in Kind::ALL {
            let guard = healthy.acquire("room", &PATIENT).await.expect("it is free");
            let call = tokio::spawn(kind.call(sick.clone()));
            sleep(ms(1500)).await;

            (self.begin)(&path);
            let traffic = || path.proxy.commands() + path.proxy.accepted();
            let traffic_before = traffic();
            release(guard).await;
            sleep(self.lasts).await;

            assert!(!call.is_finished(), "{kind:?} keeps waiting");
            let requests = traffic() - traffic_before;
            assert!(requests < 400, "{kind:?} has sent {requests} requests");
            if self.lasts == OUTAGE {
                let free = healthy.try_lock("room").await.expect("the server replies");
                release(free.unwrap_or_else(|| panic!("{kind:?} blocks the key"))).await;
            }

            (self.end)(&path);
            let repaired = Instant::now();
            call.await.expect("no panic").unwrap_or_else(|error| panic!("{kind:?}: {error}"));
            assert!(repaired.elapsed() <= self.recovery, "{kind:?}: {:?}", repaired.elapsed());

            wait_until_idle(&sick).await;
            sleep(ms(20_000)).await;
            assert_eq!(records(&server), 0, "{kind:?}");
        }
    }
}

#[cfg(feature = "heavy")]
async fn refused_connections() {
    let begin = |path: &Path| path.proxy.refuse();

    let recovery = LONGEST_PAUSE + ROUND_TRIPS;
    Case { begin, lasts: OUTAGE, end: Path::repair, recovery }.check().await;
}

#[cfg(feature = "heavy")]
async fn refused_scripts() {
    let begin = |path: &Path| path.is_loading.store(true, SeqCst);

    let recovery = LONGEST_PAUSE + ROUND_TRIPS;
    Case { begin, lasts: OUTAGE, end: Path::repair, recovery }.check().await;
}

#[cfg(feature = "heavy")]
async fn silent_network() {
    let begin = |path: &Path| path.proxy.swallow();

    // The attempt that is under way still fails.
    Case { begin, lasts: OUTAGE, end: Path::repair, recovery: ATTEMPT + ROUND_TRIPS }.check().await;
}

/// The waiter retries when its inbox reopens, and does not wait for its timer.
async fn lost_notification() {
    let begin = |path: &Path| path.proxy.set(Direction::Replies, Fault::Hold);
    let end = |path: &Path| {
        path.proxy.cut();
        path.repair();
    };

    Case { begin, lasts: ms(5), end, recovery: ROUND_TRIPS }.check().await;
}
