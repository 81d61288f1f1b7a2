//! G6 over an outage that outlasts every request: a token that may hold the lock is released when
//! the server is back, however long its lease would last.

use std::{assert_matches, time::Duration};

use cache_lock::{LockError, LockManager, LockOptions};
use test_support::{Direction, Fault, Proxy, RedisServer, eventually, simulation::ROUND_TRIP};
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::release,
    timing::ATTEMPT,
    waiters::wait_until_idle,
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] lock_of_lost_reply_is_released_after_outage,
        #[cfg(feature = "heavy")] old_token_of_lost_pass_is_released_after_outage,
        lock_whose_extension_got_no_reply_is_released_after_outage;
}

/// Many more attempts than a request may be in flight.
const OUTAGE: Duration = ATTEMPT.saturating_mul(60);
/// A long lease, so a record that disappears was released and did not expire.
const OUTLASTS_OUTAGE: LockOptions =
    LockOptions::new().expire(Duration::from_hours(1)).timeout(Duration::ZERO);
const SHORT: LockOptions =
    LockOptions::new().expire(Duration::from_millis(200)).timeout(Duration::from_millis(500));

struct Network {
    server: RedisServer,
    proxy: Proxy,
    locks: LockManager,
}

impl Network {
    async fn new() -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port());
        let url = server.url_through(proxy.port());
        let locks = LockManager::connect(&url).await.expect("the server runs");

        release(locks.acquire("warm", &OUTLASTS_OUTAGE).await.expect("it is free")).await;
        wait_until_idle(&locks).await;

        Self { server, proxy, locks }
    }

    fn is_held(&self) -> bool {
        self.server.cli(&["EXISTS", "room"]) == "1"
    }

    /// Lets the outage run its course, ends it, and asserts that the key becomes free.
    async fn assert_free_after_outage(&self) {
        sleep(OUTAGE).await;
        assert!(self.is_held(), "no release reached the server");

        self.proxy.pass();
        let start = Instant::now();
        eventually("the key is free", || !self.is_held()).await;
        // An attempt may be under way. A pause of at most 4 s follows, and then another attempt.
        assert!(start.elapsed() <= ms(4000) + 2 * ATTEMPT, "{:?}", start.elapsed());
        eventually("nothing is in hand", || self.locks.in_hand().tasks == 0).await;
    }
}

/// How the network behaves during the outage.
#[derive(Clone, Copy)]
enum Outage {
    Refuses,
    Swallows,
    /// Connections are lost, and new ones accepted but mute.
    Mutes,
}

impl Outage {
    const ALL: [Self; 3] = [Self::Refuses, Self::Swallows, Self::Mutes];
}

fn begin(proxy: &Proxy, outage: Outage) {
    match outage {
        Outage::Refuses => proxy.refuse(),
        Outage::Swallows => proxy.swallow(),
        Outage::Mutes => {
            proxy.swallow();
            proxy.cut();
        }
    }
}

#[cfg(feature = "heavy")]
async fn lock_of_lost_reply_is_released_after_outage() {
    for outage in Outage::ALL {
        let network = Network::new().await;
        network.proxy.set(Direction::Replies, Fault::Swallow);
        let acquire = tokio::spawn({
            let locks = network.locks.clone();
            async move { locks.acquire("room", &OUTLASTS_OUTAGE).await }
        });

        // The outage begins between the request and its take-back.
        sleep(ROUND_TRIP).await;
        assert!(network.is_held());

        begin(&network.proxy, outage);
        let error = acquire.await.expect("no panic").expect_err("the reply is lost");
        assert_matches!(error, LockError::Backend { .. }, "{error}");
        network.assert_free_after_outage().await;
    }
}

/// The waiter requests a much shorter lease than the one that is passed on.
#[cfg(feature = "heavy")]
async fn old_token_of_lost_pass_is_released_after_outage() {
    for outage in Outage::ALL {
        let network = Network::new().await;
        let guard = network.locks.acquire("room", &OUTLASTS_OUTAGE).await.expect("it is free");
        eventually("the acquisition has ended", || network.locks.in_hand().tasks == 0).await;

        let start = Instant::now();
        let waiter = tokio::spawn({
            let locks = network.locks.clone();
            async move { locks.acquire("room", &SHORT).await }
        });
        eventually("it waits", || network.locks.in_hand().tasks > 0).await;

        begin(&network.proxy, outage);
        // The waiter needs a pass, since the current lease is too long for it.
        drop(guard);
        let error = waiter.await.expect("no panic").expect_err("the server does not respond");
        assert_eq!(start.elapsed(), ms(500));
        assert_matches!(error, LockError::Backend { .. }, "{error}");
        network.assert_free_after_outage().await;
    }
}

async fn lock_whose_extension_got_no_reply_is_released_after_outage() {
    let network = Network::new().await;
    let brief = OUTLASTS_OUTAGE.expire(Duration::from_secs(1));
    let guard = network.locks.acquire("room", &brief).await.expect("it is free");

    // Load the script.
    guard.extend(Duration::from_secs(2)).await.expect("it is held");

    network.proxy.set(Direction::Replies, Fault::Swallow);
    guard.extend(Duration::from_hours(1)).await.expect_err("the reply is lost");
    eventually("the lease is long", || {
        network.server.cli(&["PTTL", "room"]).parse().is_ok_and(|left: u64| left > 1_000_000)
    })
    .await;

    network.proxy.refuse();
    drop(guard);
    network.assert_free_after_outage().await;
}
