//! The startup of a fleet. Every task needs a connection pool, which each process must open once,
//! and a schema, which the whole fleet must migrate once.
//!
//! Start with [`startup`]. The other modules start tasks and processes ([`tasks`], [`fleet`],
//! [`worker`]), read the result from the database ([`database`]) and report it ([`report`]).

pub mod cli;
pub mod database;
pub mod fleet;
pub mod report;
pub mod startup;
pub mod tasks;
pub mod worker;

use cache_lock::LockError;
use example_support::{Signal, Unusable};

use crate::database::DatabaseError;

/// An error that ends a run without a report.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The arguments conflict.
    #[error("{0}")]
    Usage(String),
    /// A configured server cannot be used.
    #[error(transparent)]
    Unusable(#[from] Unusable),
    /// The lock manager could not be set up.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The database cannot be read, so nothing is known about the start.
    #[error("the database failed: {0}")]
    Database(#[from] DatabaseError),
    /// Starting a worker process or communicating with it failed.
    #[error("a worker process failed: {0}")]
    Worker(#[from] std::io::Error),
    /// Serializing JSON or parsing a message from another process failed.
    #[error("JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// Ctrl-C or SIGTERM.
    #[error("{0}")]
    Signal(#[from] Signal),
}
