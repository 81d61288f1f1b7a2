//! A flash sale over MongoDB, guarded by `cache-lock`: many buyers at once, few units.
//!
//! Start with [`shop`]. It makes the same purchase without a lock, under a lock, under a lock with
//! fenced writes, as one conditional update, and for a whole group of buyers from one process or
//! from all. The other modules run buyers against it ([`buyers`]), count what was sold ([`audit`])
//! and report the result ([`report`]).

pub mod audit;
pub mod buyers;
pub mod cli;
pub mod inventory;
pub mod latency;
pub mod model;
pub mod plot;
pub mod processes;
pub mod report;
pub mod run;
pub mod shop;
#[cfg(not(feature = "mongodb"))]
mod without_mongodb;
pub mod worker;

/// MongoDB, or stubs if the `mongodb` feature is off.
mod server {
    /// The hint on how to use a database instead of the in-memory inventory.
    pub(crate) const DATABASE_HINT: &str = if cfg!(feature = "mongodb") {
        "use --mongodb URL for a database"
    } else {
        "for a database, build with --features mongodb and use --mongodb URL"
    };

    #[cfg(not(feature = "mongodb"))]
    pub(crate) use crate::without_mongodb::{Mongo, MongoInventory, mongodb_at, mongodb_for};
    #[cfg(feature = "mongodb")]
    pub(crate) use {
        crate::inventory::MongoInventory,
        example_support::{Mongo, mongodb_at, mongodb_for},
    };
}

use cache_lock::LockError;
use example_support::{Signal, Unusable};

use crate::inventory::InventoryError;
use crate::report::PartialReport;
use crate::shop::PurchaseError;

/// An error that ends a run without a full report.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The arguments conflict.
    #[error("{0}")]
    Usage(String),
    /// A configured server cannot be used.
    #[error(transparent)]
    Unusable(#[from] Unusable),
    /// Redis failed during the run.
    #[error(transparent)]
    Incomplete(#[from] PartialReport),
    /// The lock manager could not be set up.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The inventory cannot be read or written, so nothing is known about the sale.
    #[error("the inventory failed: {0}")]
    Inventory(#[from] InventoryError),
    /// A pending order could not be completed.
    #[error("an item cannot be settled: {0}")]
    Settle(#[from] PurchaseError),
    /// Starting a worker process or communicating with it failed.
    #[error("a worker process failed: {0}")]
    Worker(#[from] std::io::Error),
    /// Serializing JSON or parsing a message from another process failed.
    #[error("JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The plot cannot be written.
    #[error("cannot write {path}: {source}")]
    Plot {
        /// The path of the plot.
        path: String,
        /// The cause.
        source: std::io::Error,
    },
    /// Ctrl-C, SIGTERM or SIGHUP.
    #[error("{0}")]
    Signal(#[from] Signal),
}
