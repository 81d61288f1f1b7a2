//! The buyers of one process in a sale of one item on MongoDB. Each buyer starts its next purchase
//! as soon as the previous one returns.

mod seller;
mod stock;

use std::time::Duration;

use cache_lock::LockManager;
use mongodb::Client;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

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
    pub(crate) buyers: u32,
    /// No purchase starts after this time.
    pub(crate) duration: Duration,
}

/// Buyers that have connected and are waiting for the start signal.
pub(crate) struct Buyers {
    seller: Seller,
    part: Part,
}

impl Buyers {
    pub(crate) async fn connect(
        strategy: Strategy,
        part: Part,
        redis: &str,
        mongodb: &str,
    ) -> Result<Self, Error> {
        LockManager::connect(redis).await?.install()?;
        let db = Client::with_uri_str(mongodb).await?.database(DATABASE);
        // Enough buyers to fill the driver's pool.
        let warm_up = Part { buyers: part.buyers.min(16), duration: Duration::from_millis(200) };
        let seller = Seller::new(strategy, db.clone(), WARM_UP_ITEM);
        match (Self { seller, part: warm_up }).buy().await?.first_error {
            Some(error) => Err(error.into()),
            None => Ok(Self { seller: Seller::new(strategy, db, ITEM), part }),
        }
    }

    pub(crate) async fn buy(self) -> Result<Outcome, Error> {
        let end = clock::now() + u64::try_from(self.part.duration.as_nanos())?;
        let buyers = (0..self.part.buyers).map(|buyer| buy_until(self.seller.clone(), buyer, end));
        let mut outcome = Outcome::default();
        for (waits, error) in buyers.collect::<JoinSet<_>>().join_all().await {
            outcome.purchases += waits.len() as u64;
            outcome.waits.extend(waits);
            outcome.failed += u32::from(error.is_some());
            outcome.first_error = outcome.first_error.or(error);
        }
        Ok(outcome)
    }
}

/// Returns the nanoseconds that each purchase took, and the error that stopped the buyer.
async fn buy_until(seller: Seller, buyer: u32, end: u64) -> (Vec<u64>, Option<String>) {
    let mut waits = Vec::new();
    let mut requested_at = clock::now();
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
