//! Each feature has as many live allocations after 2N calls as after N. Unlike `in_hand`, this also
//! finds what no counter counts. A simulation runs the managers on the test's thread.

use std::{future::pending, time::Duration};

use allocation_counter::measure;
use cache_lock::{LockError, LockManager, LockOptions, MemoryStore, SingleFlight, cache_lock};
use test_support::{
    RedisServer, quorum_url,
    simulation::{self, Network},
};
use tokio::{
    runtime::Builder,
    task::{JoinSet, LocalSet},
    time::{sleep, timeout},
};

const ROUNDS: usize = 40;
const WORK: Duration = Duration::from_millis(10);
const OPTIONS: LockOptions = LockOptions::new().timeout(Duration::from_secs(5));
/// After this time, each retry, retention and summary has ended.
const SETTLING: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
enum Feature {
    Fenced,
    Unfenced,
    Set,
    Reentrant,
    MinimumHold,
    MaxWaiters,
    Timeout,
    Dropped,
    Lost,
    Finished,
    Combine,
    Flight,
    Fair,
    Retained,
    Read,
    Permit,
    Ticket,
    Forced,
    Fleet,
    RecordedFlight,
}

const ON_A_QUORUM: [Feature; 12] = [
    Feature::Fenced,
    Feature::Unfenced,
    Feature::Set,
    Feature::Reentrant,
    Feature::MinimumHold,
    Feature::MaxWaiters,
    Feature::Timeout,
    Feature::Dropped,
    Feature::Lost,
    Feature::Finished,
    Feature::Combine,
    Feature::Flight,
];
const ON_ONE_SERVER: [Feature; 8] = [
    Feature::Fair,
    Feature::Retained,
    Feature::Read,
    Feature::Permit,
    Feature::Ticket,
    Feature::Forced,
    Feature::Fleet,
    Feature::RecordedFlight,
];

#[cache_lock(prefix = "job", key = "{number}", options = OPTIONS, on_drop = "finish")]
async fn finished(number: usize) -> Result<(), LockError> {
    sleep(2 * WORK).await;
    Ok(())
}

#[cache_lock(prefix = "job", key = "{number}", options = OPTIONS, combine = items)]
async fn combined(number: usize, items: Vec<u8>) -> Result<Vec<u8>, LockError> {
    sleep(WORK).await;
    Ok(items)
}

#[cache_lock(prefix = "job", key = "{number}", options = OPTIONS, combine = items, fleet = "v1")]
async fn in_fleet(number: usize, items: Vec<u8>) -> Result<Vec<u8>, LockError> {
    sleep(WORK).await;
    Ok(items)
}

async fn hold<G>(acquire: impl Future<Output = Result<G, LockError>>) -> Result<(), LockError> {
    let _guard = acquire.await?;
    sleep(WORK).await;
    Ok(())
}

impl Feature {
    async fn call(self, locks: LockManager, number: usize) -> Result<(), LockError> {
        let key = &*format!("job:{number}");
        let with = async |options| hold(locks.acquire(key, &options)).await;
        let flight = SingleFlight::new().lock(OPTIONS);
        let compute = || hold(async { Ok(()) });

        match self {
            Self::Fenced => with(OPTIONS).await?,
            Self::MinimumHold => with(OPTIONS.hold_at_least(2 * WORK)).await?,
            Self::Fair => with(OPTIONS.fair(true)).await?,
            Self::Retained => with(OPTIONS.retain(WORK)).await?,
            Self::MaxWaiters => drop(with(OPTIONS.max_waiters(1)).await),
            Self::Timeout => drop(with(OPTIONS.timeout(WORK / 2)).await),
            Self::Unfenced => hold(locks.acquire_unfenced(key, &OPTIONS)).await?,
            Self::Set => hold(locks.acquire_all([key, &format!("{key}:2")], &OPTIONS)).await?,
            Self::Read => hold(locks.acquire_read(key, &OPTIONS)).await?,
            Self::Permit => hold(locks.acquire_permit(key, 2, &OPTIONS)).await?,
            Self::Reentrant => {
                let options = OPTIONS.reentrant(true);
                let inner = || locks.run(key, &options, async |_| sleep(WORK).await);
                locks.run(key, &options, async |_| inner().await).await??;
            }
            Self::Dropped => {
                let body = locks.run(key, &OPTIONS, async |_| pending::<()>().await);
                timeout(WORK, body).await.expect_err("it never ends");
            }
            Self::Lost => {
                let brief = OPTIONS.expire(10 * WORK).renew(false);
                locks.acquire(key, &brief).await?.lost().await;
            }
            Self::Forced => {
                let guard = locks.acquire(key, &OPTIONS).await?;
                locks.force_release(key).await?;
                guard.lost().await;
            }
            Self::Ticket => {
                let ticket = locks.acquire(key, &OPTIONS).await?.into_ticket().await?;
                hold(locks.adopt(&ticket, &OPTIONS)).await?;
            }
            Self::Finished => drop(timeout(WORK, locks.scope(finished(number))).await),
            Self::Combine => drop(locks.scope(combined(number, vec![1])).await?),
            Self::Fleet => drop(locks.scope(in_fleet(number, vec![1])).await?),
            Self::Flight => {
                locks.single_flight(key, &flight, compute).await.expect("it computes");
            }
            Self::RecordedFlight => {
                locks.single_flight(key, &flight.record(WORK), compute).await.expect("it computes");
            }
        }
        Ok(())
    }

    /// In each round, two callers of each manager compete for a new key.
    async fn run(self, managers: &[LockManager; 2], first_key: usize) {
        for number in first_key..first_key + ROUNDS {
            let mut calls = JoinSet::new();
            for locks in managers.iter().chain(managers) {
                calls.spawn_local(self.call(locks.clone(), number));
            }

            for result in calls.join_all().await {
                result.unwrap_or_else(|error| panic!("{self:?}: {error}"));
            }
        }

        sleep(SETTLING).await;
    }
}

fn check(features: &[Feature], servers: usize) {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("a runtime");
    let _context = runtime.enter();
    let _network = Network::start(0);
    let _clock = cache_lock::testing::simulate(0, simulation::connect);

    let memory = MemoryStore::new();
    let servers = Vec::from_iter((0..servers).map(|_| RedisServer::start()));
    let connect = |()| match &servers[..] {
        [] => LockManager::builder().in_memory(memory.clone()),
        [only] => LockManager::builder().connect_lazy(&only.url()),
        all => {
            LockManager::builder().connect_lazy(&quorum_url(all.iter().map(RedisServer::port), "0"))
        }
    };
    let managers = [(); 2].map(connect).map(|locks| locks.expect("the settings are valid"));

    let callers = LocalSet::new();
    for (feature, first_key) in features.iter().zip((0..).step_by(2 * ROUNDS)) {
        // These calls make the allocations that last, such as the capacity of each map.
        callers.block_on(&runtime, feature.run(&managers, first_key));
        let second = || callers.block_on(&runtime, feature.run(&managers, first_key + ROUNDS));
        let kept = measure(second);

        // New keys may still reach a few more shards of a map, but a leak grows with each round.
        assert!(kept.count_current < ROUNDS as i64 / 2, "{feature:?}: {kept:?}");
    }
}

#[test]
fn in_memory() {
    check(&[&ON_A_QUORUM[..], &ON_ONE_SERVER].concat(), 0);
}

#[test]
fn on_one_server() {
    check(&[&ON_A_QUORUM[..], &ON_ONE_SERVER].concat(), 1);
}

#[cfg(feature = "quorum")]
mod quorum {
    #[test]
    fn test() {
        super::check(&super::ON_A_QUORUM, 3);
    }
}
