//! The fleet's data, in MongoDB or in memory: the schema, the migration attempts, the opened pools
//! and the tasks' bookings.
//!
//! Each operation is either one request that is atomic on one document, or idempotent. The caller
//! must ensure that operations run in the right order and in the right process.

use std::future::Future;

use serde::{Deserialize, Serialize};

mod local;
pub(crate) mod mongo;

pub use local::{LocalDatabase, LocalPool};
pub use mongo::{MongoDatabase, MongoPool};

/// The schema version that the tasks need. Each migration step raises the version by one.
pub const TARGET: i32 = 3;

/// Why an operation failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum DatabaseError {
    /// The MongoDB request failed, or its outcome is unknown.
    #[error("MongoDB: {0}")]
    Server(#[from] mongodb::error::Error),
    /// A task tried to write with a schema version other than the target.
    #[error("the schema has version {found}, expected {TARGET}")]
    NotMigrated {
        /// The schema's current version.
        found: i32,
    },
}

/// Shorthand for the outcome of an operation.
pub type Result<T> = std::result::Result<T, DatabaseError>;

/// How an attempt at the migration ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The attempt is still running, or its process has died.
    Begun,
    /// It failed.
    Failed,
    /// The attempt migrated the schema to the target version.
    Migrated,
    /// The schema already had the target version.
    NothingToDo,
}

/// An attempt at the migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Its number in the fleet, from 1.
    #[serde(rename = "_id")]
    pub number: i64,
    /// The process that made it.
    pub process: u32,
    /// The fencing token that it was made under.
    pub token: i64,
    /// How it ended.
    pub outcome: Outcome,
}

/// The contents of the database after a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// The process of each pool that was opened.
    pub pools: Vec<u32>,
    /// The attempts at the migration, in their order.
    pub attempts: Vec<Attempt>,
    /// The number of tasks that wrote their booking.
    pub bookings: u64,
    /// The version of the schema.
    pub version: i32,
}

/// A database that opens connection pools.
pub trait Database: Clone + Send + Sync + 'static {
    /// A connection pool. Each process opens one, and its tasks use clones.
    type Pool: Pool;

    /// Opens a pool, and records that `process` opened it.
    fn open(&self, process: u32) -> impl Future<Output = Result<Self::Pool>> + Send;

    /// Reads the contents of the database.
    fn tally(&self) -> impl Future<Output = Result<Tally>> + Send;

    /// Removes all that this run has written.
    fn discard(&self) -> impl Future<Output = Result<()>> + Send;
}

/// A connection pool, with the operations of the migration and the tasks.
pub trait Pool: Clone + Send + Sync + 'static {
    /// Records the start of a migration attempt, and returns the attempt's number.
    fn begin(&self, process: u32, token: i64) -> impl Future<Output = Result<i64>> + Send;

    /// Records the outcome of an attempt.
    fn end(&self, attempt: i64, outcome: Outcome) -> impl Future<Output = Result<()>> + Send;

    /// Atomically raises the schema's fence to `token` and reads the version. Returns `None` if
    /// `token` is stale.
    fn claim(&self, token: i64) -> impl Future<Output = Result<Option<i32>>> + Send;

    /// Applies the migration step that leads to `version`. The step is idempotent.
    fn apply(&self, version: i32) -> impl Future<Output = Result<()>> + Send;

    /// Records that the schema has `version`. Returns false, without writing, if `token` is stale.
    fn advance(&self, token: i64, version: i32) -> impl Future<Output = Result<bool>> + Send;

    /// Writes the booking of `task` under the schema version that the task knows. This is a task's
    /// actual work.
    fn book(&self, task: u32, version: i32) -> impl Future<Output = Result<()>> + Send;
}
