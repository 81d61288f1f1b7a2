//! In an outage, the number of log lines does not grow with the number of locks or calls.

use std::{fmt, sync::Arc, thread, time::Duration};

use cache_lock::{LockError, LockManager, LockOptions, MemoryStore, SingleFlight, cache_lock};
use test_support::{Proxy, RedisServer, quorum_url};
use tokio::{
    sync::Barrier,
    task::JoinSet,
    time::{sleep, timeout},
};
use tracing::Level;

use crate::common::{
    log::{Log, Record},
    simulated::{ms, simulated},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] guards,
        #[cfg(feature = "heavy")] bodies,
        #[cfg(feature = "heavy")] on_a_quorum,
        #[cfg(feature = "heavy")] summary_lists_a_hundred_keys,
        summary_has_the_error_of_each_section_without_a_caller,
        summary_names_each_body_that_hangs;
}

const CALLS: usize = 1000;
const OPTIONS: LockOptions = LockOptions::new().timeout(ms(100)).expire(ms(1500));
/// The calls that began before the outage still run at this time.
const OUTAGE_BEGINS: Duration = ms(200);
const WORK: Duration = ms(300);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Released,
    Lost,
    Read,
    Permit,
    Set,
    Kept,
    Ticket,
    WithoutTimeout,
    Dropped,
    Finished,
    Fleet,
    Flight,
    Recorded,
}

#[cache_lock(prefix = "job", key = "{key}", options = OPTIONS, on_drop = "finish")]
async fn finished(key: String) -> Result<(), LockError> {
    sleep(10 * WORK).await;
    Ok(())
}

#[cache_lock(prefix = "job", key = "{key}", options = OPTIONS, combine = items, fleet = "v1")]
async fn in_fleet(key: String, items: Vec<u8>) -> Result<Vec<u8>, LockError> {
    sleep(WORK).await;
    Ok(items)
}

async fn hold<G>(time: Duration, acquire: impl Future<Output = G>) -> G {
    let guard = acquire.await;
    sleep(time).await;
    guard
}

async fn call(locks: Arc<LockManager>, kind: Kind, number: usize) {
    let key = format!("job:{number}");
    let flight = SingleFlight::new().lock(OPTIONS);
    let compute = || hold(WORK, async { Ok::<_, LockError>(1) });

    match kind {
        Kind::Released => drop(hold(WORK, locks.acquire(key, &OPTIONS)).await),
        Kind::Lost => drop(hold(10 * WORK, locks.acquire(key, &OPTIONS)).await),
        Kind::Read => drop(hold(10 * WORK, locks.acquire_read(key, &OPTIONS)).await),
        Kind::Permit => drop(hold(10 * WORK, locks.acquire_permit(key, 2, &OPTIONS)).await),
        Kind::Set => drop(hold(WORK, locks.acquire_all([format!("{key}:2"), key], &OPTIONS)).await),
        Kind::Kept => drop(hold(WORK, locks.acquire(key, &OPTIONS.hold_at_least(ms(9000)))).await),
        Kind::Ticket => {
            if let Ok(guard) = hold(WORK, locks.acquire(key, &OPTIONS)).await {
                drop(guard.into_ticket().await);
            }
        }
        Kind::WithoutTimeout => {
            drop(timeout(WORK, locks.acquire(key, &OPTIONS.timeout(Duration::MAX))).await);
        }
        Kind::Dropped => {
            drop(timeout(WORK, locks.run(key, &OPTIONS, async |_| sleep(2 * WORK).await)).await);
        }
        Kind::Finished => drop(timeout(WORK, locks.scope(finished(key))).await),
        Kind::Fleet => drop(locks.scope(in_fleet(key, vec![1])).await),
        Kind::Flight => drop(locks.single_flight(key, &flight, compute).await),
        Kind::Recorded => drop(locks.single_flight(key, &flight.record(ms(9000)), compute).await),
    }
}

/// Makes as many calls before an outage as during it, and returns the warnings.
async fn warnings_of(kind: Kind, servers: usize) -> Vec<Record> {
    let servers = Vec::from_iter((0..servers).map(|_| RedisServer::start()));
    let proxies = Vec::from_iter(servers.iter().map(|server| Proxy::start(server.port())));
    let url = match &proxies[..] {
        [only] => servers[0].url_through(only.port()),
        all => quorum_url(all.iter().map(Proxy::port), "0"),
    };
    let locks = Arc::new(LockManager::connect(&url).await.expect("it runs"));
    let start = |first| -> JoinSet<_> {
        (first..first + CALLS).map(|number| call(Arc::clone(&locks), kind, number)).collect()
    };

    let before = start(0);
    sleep(OUTAGE_BEGINS).await;
    let log = Log::record();
    proxies.iter().for_each(Proxy::refuse);

    start(CALLS).join_all().await;
    before.join_all().await;
    locks.drain(ms(25_000)).await;

    log.matching(|record| record.level == Level::WARN)
}

async fn assert_few_lines(kinds: &[Kind], servers: usize) {
    for &kind in kinds {
        let lines = warnings_of(kind, servers).await.len();
        assert!((1..=15).contains(&lines), "{kind:?}: {lines} lines");
    }
}

#[cfg(feature = "heavy")]
async fn guards() {
    use Kind::{Permit, Read, Released, Set, Ticket, WithoutTimeout};
    assert_few_lines(&[Released, Read, Permit, Set, Ticket, WithoutTimeout], 1).await;
}

#[cfg(feature = "heavy")]
async fn bodies() {
    assert_few_lines(&[Kind::Dropped, Kind::Finished, Kind::Fleet, Kind::Flight], 1).await;
}

#[cfg(feature = "heavy")]
async fn on_a_quorum() {
    assert_few_lines(&[Kind::Lost], 3).await;
}

#[cfg(feature = "heavy")]
async fn summary_lists_a_hundred_keys() {
    for (kind, name) in
        [(Kind::Lost, "lock_lost"), (Kind::Kept, "not_kept"), (Kind::Recorded, "not_recorded")]
    {
        let mut warnings = warnings_of(kind, 1).await;
        assert!(warnings.len() <= 15, "{kind:?}: {} lines", warnings.len());

        warnings.retain(|record| record.field("warning") == format!("{name:?}"));
        let [first, summary] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(first.field("key").starts_with("job:"));
        assert_eq!(summary.field("unlogged"), "999");
        assert_eq!(summary.field("keys").matches("job:").count(), 100);
    }
}

#[cache_lock(prefix = "payment", key = "{number}", on_drop = "finish")]
async fn pay(number: usize) -> anyhow::Result<()> {
    sleep(WORK).await;
    anyhow::bail!("card {number} was declined{}", "!".repeat(10_000))
}

async fn summary_has_the_error_of_each_section_without_a_caller() {
    let log = Log::record();
    let locks = LockManager::in_memory();

    for number in 0..5 {
        timeout(WORK / 2, locks.scope(pay(number))).await.expect_err("its client leaves");
    }
    locks.drain(ms(25_000)).await;

    let [first, summary] = &log.matching(|record| record.level == Level::WARN)[..] else {
        panic!("there are two warnings");
    };
    assert!(first.field("error").contains("card 0"));

    let keys = summary.field("keys");
    assert!(keys.len() < 2000 && keys.contains("!...), payment:2"), "{keys}");
    for number in 1..5 {
        assert!(keys.contains(&format!("payment:{number} (card {number} was declined")), "{keys}");
    }
}

/// Delays its section between the release and the log, as a busy runtime does.
#[derive(Debug)]
struct SlowError;

impl fmt::Display for SlowError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        thread::sleep(ms(300));
        f.write_str("the refund was declined")
    }
}

impl std::error::Error for SlowError {}

#[cache_lock(prefix = "refund", on_drop = "finish", with = locks)]
async fn refund(locks: LockManager, steps: Arc<Barrier>) -> anyhow::Result<()> {
    steps.wait().await;
    steps.wait().await;
    Err(SlowError.into())
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_waits_until_a_failure_is_logged() {
    let log = Log::record();
    let patient = LockManager::builder().attempt_timeout(ms(20_000));
    let locks = patient.in_memory(MemoryStore::new()).expect("valid options");
    let steps = Arc::new(Barrier::new(2));

    tokio::select! {
        _ = refund(locks.clone(), Arc::clone(&steps)) => panic!("it waits for the second step"),
        _ = steps.wait() => {}
    }
    steps.wait().await;
    locks.drain(ms(25_000)).await;

    assert_eq!(log.matching(|record| record.field("error").contains("the refund was")).len(), 1);
}

async fn summary_names_each_body_that_hangs() {
    let log = Log::record();
    let locks = LockManager::in_memory();

    let _first = locks.acquire("first", &OPTIONS).await.expect("it is free");
    let _second = locks.acquire("second", &OPTIONS).await.expect("it is free");
    sleep(ms(29_000)).await;

    let warnings = log.matching(|record| record.field("warning").contains("long_hold"));
    let named =
        String::from_iter(warnings.iter().flat_map(|one| [one.field("key"), one.field("keys")]));
    assert!(named.contains("first") && named.contains("second"), "{named}");
}
