//! A job that runs once a night, although a timer fires in every process.
//!
//! `skip_if_locked` is not enough: it keeps two runs from overlapping. A process whose timer goes
//! off after the first run has ended finds the lock free, and would run the job again.
//!
//! Each night has its own lock, so a late run can overlap the next night's. The fencing tokens of
//! different nights are not comparable.
//!
//! `cargo run --example once_a_night --features serde` uses a store in memory; with `REDIS_URL`
//! set, a Redis server, and then the second start within the night finds the job done.

use std::{env, time::Duration};

use cache_lock::{
    FencingToken, LockError, LockKey, LockManager, LockOptions, MemoryStore, SingleFlight,
    SingleFlightError, single_flight::Recorded,
};

const HOUR: Duration = Duration::from_hours(1);

/// The lease survives an outage of Redis of 35 s.
const LOCK: LockOptions = LockOptions::new().timeout(HOUR).expire(Duration::from_secs(70));

/// The recorded result outlasts the last call for its night, even one at a restart a day later. If
/// the importing process fails or dies, a waiting process takes over.
const ONCE: SingleFlight<Recorded> = SingleFlight::new().lock(LOCK).record(HOUR.saturating_mul(48));

/// Returns the number of rows that this process or another one has imported for `night`.
pub(crate) async fn once<E>(
    locks: &LockManager,
    night: &str,
    import: impl AsyncFnOnce(FencingToken) -> Result<u64, E>,
) -> Result<u64, SingleFlightError<E>> {
    locks.single_flight_fenced(LockKey::new("import").part(night), &ONCE, import).await
}

#[tokio::main]
async fn main() -> Result<(), SingleFlightError<LockError>> {
    let url = env::var("REDIS_URL");
    if url.is_err() {
        eprintln!("REDIS_URL is not set, so the locks are in memory, and each copy runs the job");
    }

    let store = MemoryStore::new();
    for process in ["first", "second", "third"] {
        let locks = match &url {
            Ok(url) => LockManager::connect(url).await?,
            Err(_) => LockManager::builder().in_memory(store.clone())?,
        };

        let rows = once(&locks, "2026-12-01", async |token| {
            println!("the {process} process imports; its writes carry the token {token}");
            Ok(1200)
        });
        println!("{} rows, knows the {process} process", rows.await?);

        locks.shutdown().await;
    }

    Ok(())
}
