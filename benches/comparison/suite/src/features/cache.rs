//! A cache as users run it: values of mixed sizes, with misses and invalidations.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use cache_lock::{LockKey, SingleFlight, single_flight::Recorded};
use redis::AsyncCommands as _;
use test_support::{Proxy, RedisServer};
use tokio::{task::JoinSet, time::sleep};

use super::{
    Bench, Clients, Done, EACH_WAY, ensure,
    values::{Line, lines_of},
};
use crate::Error;

const TTL: Duration = Duration::from_hours(1);
const CACHE: SingleFlight<Recorded> = SingleFlight::new().record(TTL).repeatable();

const KEYS: u32 = 500;
/// The sizes between these have a log-uniform distribution.
const BYTES: (f64, f64) = (200.0, 50_000.0);
const LOAD: Duration = Duration::from_millis(5);
const VIEWS_PER_INVALIDATION: u32 = 20;

const ROUND: Duration = Duration::from_secs(1);
const FAR: Duration = Duration::from_millis(10);

/// The callers, and the latency in each direction.
const CASES: [(u32, Duration); 5] =
    [(1, EACH_WAY), (32, EACH_WAY), (128, EACH_WAY), (32, FAR), (128, FAR)];

#[derive(Debug)]
pub(crate) struct CacheRow {
    pub(crate) callers: u32,
    pub(crate) round_trip: Duration,
    /// The views a second.
    pub(crate) ours: f64,
    pub(crate) baseline: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Side {
    Ours,
    Baseline,
}

pub(super) async fn measure(bench: &Bench<'_>) -> Result<Vec<CacheRow>, Error> {
    let mut rows = Vec::new();

    for (callers, latency) in CASES.into_iter().filter(|_| bench.wants("a cache")) {
        eprintln!("a cache, {callers} callers, {latency:?} each way");
        let server = RedisServer::start();
        fill(Clients::connect(server.url()).await?).await?;

        let link = Proxy::with_latency(server.port(), latency);
        let clients = Clients::connect(server.url_through(link.port())).await?;
        let round = async |side| views_per_second(&clients, side, callers).await;
        let medians = bench
            .compare(async || round(Side::Ours).await, async || round(Side::Baseline).await)
            .await?;

        let (ours, baseline) = (medians.ours, medians.baseline);
        rows.push(CacheRow { callers, round_trip: 2 * latency, ours, baseline });
    }
    Ok(rows)
}

/// Views each page once, so that the share of misses is steady from the start.
async fn fill(clients: Arc<Clients>) -> Done {
    let mut views = JoinSet::new();
    for page in 0..KEYS {
        views.spawn(view(Arc::clone(&clients), Side::Ours, page));
        views.spawn(view(Arc::clone(&clients), Side::Baseline, page));
    }
    views.join_all().await.into_iter().collect()
}

/// A view counts only if it ends within the round.
async fn views_per_second(clients: &Arc<Clients>, side: Side, callers: u32) -> Result<f64, Error> {
    let end = Instant::now() + ROUND;
    let mut tasks = JoinSet::new();

    for _ in 0..callers {
        let clients = Arc::clone(clients);
        tasks.spawn(async move {
            let mut views = 0_u32;
            loop {
                view(Arc::clone(&clients), side, fastrand::u32(..KEYS)).await?;
                if Instant::now() >= end {
                    return Ok::<_, Error>(views);
                }
                views += 1;
            }
        });
    }

    let views = tasks.join_all().await.into_iter().sum::<Result<u32, _>>()?;
    Ok(f64::from(views) / ROUND.as_secs_f64())
}

async fn view(clients: Arc<Clients>, side: Side, page: u32) -> Done {
    let (smallest, largest) = BYTES;
    let bytes = smallest * (largest / smallest).powf(f64::from(page) / f64::from(KEYS - 1));
    let load = async move || {
        sleep(LOAD).await;
        lines_of(bytes as usize)
    };
    ensure(!cached(&clients, side, page, load).await?.is_empty(), "a view")?;

    if fastrand::u32(..VIEWS_PER_INVALIDATION) == 0 {
        match side {
            Side::Ours => clients.locks.invalidate(key_of(page), &CACHE).await?,
            Side::Baseline => clients.redis.clone().del(raw_key_of(page)).await?,
        }
    }
    Ok(())
}

pub(super) async fn cached(
    clients: &Clients,
    side: Side,
    page: u32,
    load: impl AsyncFnOnce() -> Vec<Line>,
) -> Result<Vec<Line>, Error> {
    if side == Side::Ours {
        let compute = async move || Ok::<_, !>(load().await);
        return Ok(clients.locks.single_flight(key_of(page), &CACHE, compute).await?);
    }

    let mut redis = clients.redis.clone();
    let key = raw_key_of(page);
    if let Some(text) = redis.get::<_, Option<Vec<u8>>>(&key).await? {
        return Ok(serde_json::from_slice(&text)?);
    }

    let lines = load().await;
    let () = redis.set_ex(key, serde_json::to_vec(&lines)?, TTL.as_secs()).await?;
    Ok(lines)
}

fn key_of(page: u32) -> LockKey {
    LockKey::new("page").part(page)
}

fn raw_key_of(page: u32) -> String {
    format!("raw:{page}")
}
