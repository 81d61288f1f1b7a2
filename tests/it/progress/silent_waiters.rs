//! Waiting processes that lose their network without a reset, as in the failure of a zone. The
//! server still counts them as subscribed.

use std::time::Duration;

use cache_lock::{LockError, LockManager, LockOptions};
use test_support::{Fault, Proxy, RedisServer, simulation::ROUND_TRIP};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep},
};

use self::Kind::{Fair, Permit, Reader, Unfenced, Writer};
use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, release},
    timing::assert_at_most,
    waiters::{listed, wait_until_clean, wait_until_listed},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] silent_writers_stall_key_once,
        #[cfg(feature = "heavy")] silent_permit_callers_stall_key_once,
        #[cfg(feature = "heavy")] silent_readers_and_writers_stall_key_once,
        #[cfg(feature = "heavy")] silent_permit_callers_stall_last_permit_once,
        #[cfg(feature = "heavy")] silent_writers_bar_readers_once,
        silent_writer_gets_no_grant_beyond_its_bar,
        #[cfg(feature = "heavy")] newcomers_do_not_hide_expired_grant,
        #[cfg(feature = "heavy")] live_fair_waiters_regain_their_order,
        #[cfg(feature = "heavy")] waiters_rejoin_when_their_network_returns,
        cancelled_claim_leaves_others_in_place;
}

/// The bound of G5.
const STALL: Duration = ms(1500);
const BODY: Duration = ms(10);

/// The minimum and the rules for notifications, from `docs/redis/acl.md`.
const RIGHTS: &str = "resetchannels ~room ~room:* +eval +evalsha +set +get +del +pttl +pexpire +time +info \
                      &cl2:* +publish +subscribe +zadd +zscore +zrange +zrem +zcard";

#[derive(Clone, Copy, Debug)]
enum Kind {
    Writer,
    Unfenced,
    Fair,
    Reader,
    Permit,
}

/// Returns when the section began.
async fn visit(locks: LockManager, kind: Kind) -> Result<Instant, LockError> {
    const FAIR: LockOptions = PATIENT.fair(true);

    let _guard: Box<dyn Send> = match kind {
        Writer => Box::new(locks.acquire("room", &PATIENT).await?),
        Unfenced => Box::new(locks.acquire_unfenced("room", &PATIENT).await?),
        Fair => Box::new(locks.acquire("room", &FAIR).await?),
        Reader => Box::new(locks.acquire_read("room", &PATIENT).await?),
        Permit => Box::new(locks.acquire_permit("room", 2, &PATIENT).await?),
    };

    let began = Instant::now();
    sleep(BODY).await;
    Ok(began)
}

type Visit = JoinHandle<Result<Instant, LockError>>;

/// A server, and a zone of processes that reach it through one network.
struct Zones {
    server: RedisServer,
    network: Proxy,
    live: Vec<Visit>,
    in_zone: Vec<Visit>,
}

impl Zones {
    fn new() -> Self {
        let server = RedisServer::builder().user("locks", "secret", RIGHTS).start();
        let network = Proxy::start(server.port());
        Self { server, network, live: Vec::new(), in_zone: Vec::new() }
    }

    async fn manager(&self) -> LockManager {
        LockManager::connect(&self.server.url_of_user("locks")).await.expect("connected")
    }

    async fn enlist(&self, locks: LockManager, kind: Kind) -> Visit {
        let before = listed(&self.server).len();
        let visit = tokio::spawn(visit(locks, kind));

        wait_until_listed(&self.server, before + 1).await;
        visit
    }

    async fn add_live(&mut self, kind: Kind) {
        let visit = self.enlist(self.manager().await, kind).await;
        self.live.push(visit);
    }

    async fn add_to_zone(&mut self, kind: Kind) {
        let locks = LockManager::connect(&self.server.url_through(self.network.port())).await;
        let visit = self.enlist(locks.expect("connected"), kind).await;
        self.in_zone.push(visit);
    }

    /// Lists the processes of the zone, followed by a live one, five times over.
    async fn add_waiters(&mut self, in_zone: &[Kind], live: Kind) {
        for _ in 0..5 {
            for kind in in_zone {
                self.add_to_zone(*kind).await;
            }
            self.add_live(live).await;
        }
    }

    /// Silences the zone and drops the guard. All live callers must then be served within the
    /// bound. Returns when their sections began.
    async fn fail_zone(&mut self, guard: impl Sized) -> Vec<Instant> {
        self.network.set_both(Fault::Hold);
        drop(guard);

        let start = Instant::now();
        let served = served(&mut self.live).await;
        assert!(start.elapsed() < STALL, "{:?}", start.elapsed());
        served
    }
}

async fn served(visits: &mut Vec<Visit>) -> Vec<Instant> {
    let mut served = Vec::new();
    for visit in visits.drain(..) {
        served.push(visit.await.expect("no panic").expect("its turn comes"));
    }
    served
}

async fn fail_behind_writer(in_zone: &[Kind], live: Kind) -> (Zones, Vec<Instant>) {
    let mut zones = Zones::new();
    let guard = zones.manager().await.acquire("room", &PATIENT).await.expect("free");
    zones.add_waiters(in_zone, live).await;

    let served = zones.fail_zone(guard).await;
    (zones, served)
}

#[cfg(feature = "heavy")]
async fn silent_writers_stall_key_once() {
    fail_behind_writer(&[Writer; 10], Writer).await;
}

#[cfg(feature = "heavy")]
async fn silent_permit_callers_stall_key_once() {
    fail_behind_writer(&[Permit; 4], Permit).await;
}

#[cfg(feature = "heavy")]
async fn silent_readers_and_writers_stall_key_once() {
    fail_behind_writer(&[Reader], Writer).await;
    fail_behind_writer(&[Writer], Reader).await;
    fail_behind_writer(&[Reader, Writer], Reader).await;
    fail_behind_writer(&[Writer, Reader], Writer).await;
}

/// The other permit stays held, so the lock's record never expires.
#[cfg(feature = "heavy")]
async fn silent_permit_callers_stall_last_permit_once() {
    let mut zones = Zones::new();
    let locks = zones.manager().await;
    let _held = locks.acquire_permit("room", 2, &PATIENT).await.expect("free");
    let last = locks.acquire_permit("room", 2, &PATIENT).await.expect("free");
    zones.add_waiters(&[Permit; 2], Permit).await;

    zones.fail_zone(last).await;
}

#[cfg(feature = "heavy")]
async fn silent_writers_bar_readers_once() {
    let mut zones = Zones::new();
    let _held = zones.manager().await.acquire_read("room", &PATIENT).await.expect("free");
    zones.add_waiters(&[Writer; 2], Reader).await;

    zones.fail_zone(()).await;
}

/// A plain `SET` takes the lock without reading the list, before any member finds it free.
#[cfg(feature = "heavy")]
async fn newcomers_do_not_hide_expired_grant() {
    let mut zones = Zones::new();
    let locks = LockManager::connect(&zones.server.url()).await.expect("connected");
    let guard = locks.acquire("room", &PATIENT).await.expect("free");
    zones.add_waiters(&[Writer; 2], Writer).await;

    zones.network.set_both(Fault::Hold);
    release(guard).await;
    sleep(ms(499)).await;
    let newcomer = locks.acquire_unfenced("room", &PATIENT).await.expect("the grant has expired");
    assert!(zones.live.iter().all(|visit| !visit.is_finished()));

    zones.add_live(Unfenced).await;
    let released = Instant::now();
    zones.fail_zone(newcomer).await;
    assert!(released.elapsed() < 6 * (BODY + 5 * ROUND_TRIP), "{:?}", released.elapsed());
}

/// The oldest waiters are the farthest away, so they are the last to rejoin.
#[cfg(feature = "heavy")]
async fn live_fair_waiters_regain_their_order() {
    let mut zones = Zones::new();
    let far = Proxy::with_latency(zones.server.port(), ms(20));
    let guard = zones.manager().await.acquire("room", &PATIENT).await.expect("free");

    zones.add_to_zone(Fair).await;
    for _ in 0..3 {
        let locks = LockManager::connect(&zones.server.url_through(far.port())).await;
        let visit = zones.enlist(locks.expect("connected"), Fair).await;
        zones.live.push(visit);
    }
    zones.add_waiters(&[Fair; 2], Fair).await;

    let served = zones.fail_zone(guard).await;
    assert!(served.is_sorted(), "{served:?}");
}

async fn silent_writer_gets_no_grant_beyond_its_bar() {
    let mut zones = Zones::new();
    let held = zones.manager().await.acquire_read("room", &PATIENT).await.expect("free");
    zones.add_to_zone(Writer).await;
    zones.add_live(Reader).await;

    tokio::spawn(async move {
        sleep(ms(1300)).await;
        drop(held);
    });
    zones.fail_zone(()).await;
}

#[cfg(feature = "heavy")]
async fn waiters_rejoin_when_their_network_returns() {
    let (mut zones, _) = fail_behind_writer(&[Writer, Reader], Writer).await;

    zones.network.pass();
    let start = Instant::now();
    served(&mut zones.in_zone).await;

    assert!(start.elapsed() < ms(500), "{:?}", start.elapsed());
    wait_until_clean(&zones.server).await;
}

/// A grant that its manager gives back is no sign of silence.
async fn cancelled_claim_leaves_others_in_place() {
    let mut zones = Zones::new();
    let cancelling = zones.manager().await;
    // This loads the release script, so that the grant below precedes the cancellation.
    release(cancelling.acquire("room", &PATIENT).await.expect("free")).await;

    let guard = zones.manager().await.acquire("room", &PATIENT).await.expect("free");
    let mut cancelled = JoinSet::new();
    cancelled.spawn(visit(cancelling.clone(), Fair));
    wait_until_listed(&zones.server, 1).await;
    zones.add_waiters(&[], Fair).await;

    drop(guard);
    sleep(ROUND_TRIP / 2).await;
    drop(cancelled);
    let start = Instant::now();
    let served = served(&mut zones.live).await;

    assert!(served.is_sorted(), "{served:?}");
    assert_at_most(served[0] - start, 2 * ROUND_TRIP);
}
