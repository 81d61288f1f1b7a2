//! Measures a sale with more processes than one machine can run, for `docs/benchmarks/sale.md`.

use std::time::Duration;

use cache_lock::{LockError, LockManager, cache_lock};
use test_support::{Proxy, RedisServer};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::seed::simulate;

const PROCESSES: usize = 1000;
const BUYERS_PER_MILLISECOND: usize = 3;
const MILLISECONDS: usize = 5000;
const SECTION: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
enum Strategy {
    Fleet,
    Combined,
}

#[cache_lock(prefix = "stock", combine = buyers, fleet = "sell", timeout = "60s")]
async fn in_fleet(buyers: Vec<usize>) -> Result<Vec<usize>, LockError> {
    sleep(SECTION).await;
    Ok(buyers)
}

#[cache_lock(prefix = "stock", combine = buyers, timeout = "60s")]
async fn combined(buyers: Vec<usize>) -> Result<Vec<usize>, LockError> {
    sleep(SECTION).await;
    Ok(buyers)
}

/// Returns the method and the figures as Markdown.
pub(crate) fn report() -> String {
    let fleet = simulate(0, measure(Strategy::Fleet));
    let combined = simulate(0, measure(Strategy::Combined));

    format!(
        "{BUYERS_PER_MILLISECOND},000 buyers a second arrive at random processes for {} s. A section takes {} ms, and a round trip \
         to Redis takes 2 ms.\n\n\
         | processes | strategy | p50 | p99 | group | requests for each purchase |\n\
         |--:|---|--:|--:|--:|--:|\n\
         | {PROCESSES} | fleet | {fleet} |\n\
         | {PROCESSES} | combined | {combined} |",
        MILLISECONDS / 1000,
        SECTION.as_millis(),
    )
}

async fn measure(strategy: Strategy) -> String {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());

    let mut managers = Vec::new();
    for _ in 0..PROCESSES {
        let locks = LockManager::connect(&server.url_through(proxy.port())).await;
        let locks = locks.expect("the server runs");

        // This opens the inbox, which a running service already has.
        assert!(locks.receives_pushes().await.expect("the server runs"));
        managers.push(locks);
    }

    let requests_before = proxy.commands();
    let mut random = fastrand::Rng::with_seed(0);
    let mut purchases = JoinSet::new();
    for _ in 0..MILLISECONDS {
        for _ in 0..BUYERS_PER_MILLISECOND {
            let locks = &managers[random.usize(..PROCESSES)];
            purchases.spawn(locks.scope(buy(strategy, purchases.len())));
        }
        sleep(Duration::from_millis(1)).await;
    }

    let mut waits = purchases.join_all().await;
    waits.sort_unstable();
    let percentile = |percent: usize| waits[waits.len() * percent / 100].as_millis();

    let groups: u64 = managers.iter().map(|locks| locks.stats().groups).sum();
    let group = waits.len() as f64 / groups as f64;
    let requests = (proxy.commands() - requests_before) as f64 / waits.len() as f64;

    format!("{} ms | {} ms | {group:.1} | {requests:.1}", percentile(50), percentile(99))
}

/// Returns the time that the purchase took.
async fn buy(strategy: Strategy, buyer: usize) -> Duration {
    let start = Instant::now();
    let served = match strategy {
        Strategy::Fleet => in_fleet(vec![buyer]).await,
        Strategy::Combined => combined(vec![buyer]).await,
    };

    assert_eq!(served.expect("the purchase succeeds"), [buyer]);
    start.elapsed()
}
