//! The buyers of one process in a sale of one item on MongoDB.

mod seller;
mod stock;

use std::{future::pending, thread, time::Duration};

use cache_lock::LockManager;
use mongodb::Client;
use serde::{Deserialize, Serialize};
use tokio::{
    runtime::{Builder, Handle},
    task::JoinSet,
};

use self::seller::Seller;
pub(crate) use self::stock::Stock;
use crate::{Error, clock, implementation::Strategy, outcome::Outcome};

const DATABASE: &str = "sale";
/// The item whose sale is measured.
const ITEM: u32 = 1;
/// The item that is sold before the measurement, to open the connections.
const WARM_UP_ITEM: u32 = 0;

/// One process's part of a sale.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) load: Load,
    pub(crate) layout: Layout,
    /// The time that each section sleeps in addition to its requests.
    pub(crate) delay: Duration,
    /// No purchase starts after this time.
    pub(crate) duration: Duration,
}

/// When the purchases of a process start.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Load {
    /// Each of these buyers starts its next purchase as soon as the previous one returns.
    Buyers(u32),
    /// Buyers arrive at random times, however many are still waiting.
    Arrivals { per_second: f64 },
}

/// The managers and runtimes of a process, over which its buyers are spread evenly.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Layout {
    /// The process's own runtime, and this many managers. Each manager has its own MongoDB client,
    /// so it stands for a process.
    Managers(u32),
    /// One manager, and this many single-threaded runtimes, as in actix-web.
    Runtimes(u32),
}

/// Buyers that have connected and are waiting for the start signal.
pub(crate) struct Buyers {
    sellers: Vec<Seller>,
    runtimes: Vec<Handle>,
    part: Part,
}

/// The nanoseconds that each purchase of a buyer took, and the error that stopped the buyer.
type Purchases = (Vec<u64>, Option<String>);

impl Buyers {
    pub(crate) async fn connect(
        strategy: Strategy,
        part: Part,
        redis: &str,
        mongodb: &str,
    ) -> Result<Self, Error> {
        let (managers, runtimes) = match part.layout {
            Layout::Managers(managers) => (managers, vec![Handle::current()]),
            Layout::Runtimes(runtimes) => {
                (1, (0..runtimes).map(|_| start_runtime()).collect::<Result<_, _>>()?)
            }
        };
        let (mut sellers, mut warm_up) = (Vec::new(), Vec::new());
        for _ in 0..managers {
            let locks = LockManager::connect(redis).await?;
            let db = Client::with_uri_str(mongodb).await?.database(DATABASE);
            warm_up.push(Seller::new(strategy, locks.clone(), &db, WARM_UP_ITEM, Duration::ZERO));
            sellers.push(Seller::new(strategy, locks, &db, ITEM, part.delay));
        }
        // Enough buyers to fill the driver's pool, and to reach each manager and runtime.
        let load = match part.load {
            Load::Buyers(buyers) => Load::Buyers(buyers.min(managers.max(16))),
            Load::Arrivals { .. } => Load::Buyers(1),
        };
        let short = Part { load, duration: Duration::from_millis(200), ..part };
        let warm_up = Self { sellers: warm_up, runtimes, part: short };
        match warm_up.buy().await?.first_error {
            Some(error) => Err(error.into()),
            None => Ok(Self { sellers, runtimes: warm_up.runtimes, part }),
        }
    }

    pub(crate) async fn measure(self) -> Result<Outcome, Error> {
        let (cpu, started) = (clock::cpu(), clock::now());
        let outcome = self.buy().await?;
        let (cpu, ended) = (clock::cpu() - cpu, clock::now());
        for seller in &self.sellers {
            // Other processes may still be waiting for the results of a group that this one led.
            seller.locks.drain(Duration::from_secs(80)).await;
        }
        let groups = self.sellers.iter().map(Seller::groups).sum();
        let in_bodies = self.sellers.iter().map(Seller::time_in_bodies).sum();
        Ok(Outcome { started, ended, cpu, groups, in_bodies, ..outcome })
    }

    async fn buy(&self) -> Result<Outcome, Error> {
        let end = clock::now() + u64::try_from(self.part.duration.as_nanos())?;
        let mut running = JoinSet::new();
        let mut start = |buyer: u32, arrival: u64, end: u64| {
            let seller = self.sellers[buyer as usize % self.sellers.len()].clone();
            let runtime = &self.runtimes[buyer as usize % self.runtimes.len()];
            running.spawn_on(buy_until(seller, buyer, arrival, end), runtime);
        };
        match self.part.load {
            Load::Buyers(buyers) => (0..buyers).for_each(|buyer| start(buyer, clock::now(), end)),
            Load::Arrivals { per_second } => {
                for (buyer, arrival) in (0..).zip(arrivals(clock::now(), end, per_second)) {
                    let pause = Duration::from_nanos(arrival.saturating_sub(clock::now()));
                    tokio::time::sleep(pause).await;
                    // The wait counts from the planned arrival, so a process that falls behind
                    // does not hide its delay.
                    start(buyer, arrival, arrival + 1);
                }
            }
        }
        let mut outcome = Outcome::default();
        for (waits, error) in running.join_all().await {
            outcome.purchases += waits.len() as u64;
            outcome.waits.extend(waits);
            outcome.failed += u32::from(error.is_some());
            outcome.first_error = outcome.first_error.or(error);
        }
        Ok(outcome)
    }
}

/// Starts a single-threaded runtime that runs until the process exits.
fn start_runtime() -> std::io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::spawn(move || runtime.block_on(pending::<()>()));
    Ok(handle)
}

/// The times of a Poisson process, in nanoseconds.
fn arrivals(start: u64, end: u64, per_second: f64) -> impl Iterator<Item = u64> {
    let gap = move || (-(1.0 - fastrand::f64()).ln() / per_second * 1e9) as u64;
    std::iter::successors(Some(start + gap()), move |last| Some(last + gap()))
        .take_while(move |arrival| *arrival < end)
}

async fn buy_until(seller: Seller, buyer: u32, mut requested_at: u64, end: u64) -> Purchases {
    let mut waits = Vec::new();
    while requested_at < end {
        match seller.sell(buyer).await {
            Ok(true) => {}
            Ok(false) => return (waits, Some("the item is sold out".to_owned())),
            Err(error) => return (waits, Some(error.to_string())),
        }
        let served = clock::now();
        waits.push(served - requested_at);
        requested_at = served;
    }
    (waits, None)
}

#[cfg(test)]
mod tests {
    use super::arrivals;

    #[test]
    fn arrivals_have_the_requested_rate() {
        fastrand::seed(1);
        let times: Vec<_> = arrivals(5, 10_000_000_005, 3000.0).collect();
        assert!(times.is_sorted() && (29_000..31_000).contains(&times.len()), "{}", times.len());
    }
}
