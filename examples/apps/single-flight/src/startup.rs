//! The first step of every task, which is what this example shows.
//!
//! No process has a special role: each task requests what it needs, and passes the code that
//! creates it.

use std::time::Duration;

use cache_lock::single_flight::{Local, Recorded};
use cache_lock::{FencingToken, LockError, LockKey, LockManager, LockOptions, SingleFlight};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::database::{Database, DatabaseError, Outcome, Pool, TARGET};

/// Each process opens its pool, and keeps it: no other process could use it.
const POOL: SingleFlight<Local> =
    SingleFlight::new().local().keep(Duration::MAX).lock(LOCK_OPTIONS);

/// One process migrates, and the others read the recorded result. So would a process that starts up
/// to a minute later, though this example has none. Each schema has its own record, or a new
/// release would find the old one and not migrate.
const SCHEMA: SingleFlight<Recorded> = SingleFlight::new()
    .record(Duration::from_mins(1))
    .version(TARGET.unsigned_abs())
    .lock(LOCK_OPTIONS);

/// A process that dies while it holds the lock blocks the others for 2 seconds.
const LOCK_OPTIONS: LockOptions =
    LockOptions::new().timeout(Duration::from_mins(1)).expire(Duration::from_secs(2));

/// Why a task could not start.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The lock was not acquired, or was lost.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The database failed.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// The write was rejected, because a newer holder has raised the schema's fence.
    #[error("the schema's fence rejected token {token}: a newer holder has raised it")]
    Refused {
        /// The stale fencing token.
        token: i64,
    },
    /// A failure injected by `--failures`.
    #[error("migration attempt {0} failed because of --failures")]
    Injected(i64),
}

/// The schema that the tasks can rely on. This is the result that is recorded in Redis.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// Its version.
    pub version: i32,
    /// The process that has migrated it last.
    pub migrated_by: u32,
}

/// The faults to inject.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Faults {
    /// The number of migration attempts that fail.
    pub failures: u32,
    /// Whether the first attempt that does not fail hangs half way, until its process is killed.
    pub hang: bool,
    /// How long each step takes.
    pub step: Duration,
}

/// A process of the fleet, as its tasks see it.
#[derive(Debug, Clone)]
pub struct Process<D> {
    /// Its number.
    pub number: u32,
    /// Its lock manager.
    pub locks: LockManager,
    /// Where its pool comes from.
    pub database: D,
    /// The run's ID, which keeps the keys of different runs on one server apart.
    pub run: String,
    /// The faults to inject.
    pub faults: Faults,
    /// Set to `true` when the migration hangs half way.
    pub half_way: watch::Sender<bool>,
}

impl<D: Database> Process<D> {
    /// Runs a task: gets the pool and the schema, and writes the task's booking.
    ///
    /// # Errors
    /// See [`StartError`]. The attempt can be repeated.
    pub async fn start(&self, task: u32) -> Result<(), StartError> {
        let pool = self.pool().await?;
        let schema = self.schema(&pool).await?;
        Ok(pool.book(task, schema.version).await?)
    }

    fn key(&self, what: &str) -> LockKey {
        LockKey::new("startup").part(&self.run).part(what)
    }

    /// The pool of this process.
    async fn pool(&self) -> Result<D::Pool, StartError> {
        let open = || async { Ok(self.database.open(self.number).await?) };
        let pool = self.locks.single_flight(self.key("pool"), &POOL, open).await;
        pool.map_err(|error| error.into_inner())
    }

    /// The schema of the fleet.
    async fn schema(&self, pool: &D::Pool) -> Result<Schema, StartError> {
        let migrate = |token| self.migrate(pool, token);
        let schema = self.locks.single_flight_fenced(self.key("schema"), &SCHEMA, migrate).await;
        schema.map_err(|error| error.into_inner())
    }

    /// Migrates the schema. This runs in one process at a time, but a process that was paused
    /// beyond its lease may still write. Each write is therefore fenced, and each step is
    /// idempotent.
    async fn migrate(&self, pool: &D::Pool, token: FencingToken) -> Result<Schema, StartError> {
        let token = token.as_i64();
        let attempt = pool.begin(self.number, token).await?;
        let migrated = self.migrate_in(pool, token, attempt).await;
        let outcome = match &migrated {
            Ok(outcome) => *outcome,
            Err(_) => Outcome::Failed,
        };
        pool.end(attempt, outcome).await?;
        migrated?;
        Ok(Schema { version: TARGET, migrated_by: self.number })
    }

    async fn migrate_in(
        &self,
        pool: &D::Pool,
        token: i64,
        attempt: i64,
    ) -> Result<Outcome, StartError> {
        let claimed = pool.claim(token).await?;
        let version = claimed.ok_or(StartError::Refused { token })?;
        let failures = i64::from(self.faults.failures);
        for next in version + 1..=TARGET {
            tokio::time::sleep(self.faults.step).await;
            if attempt <= failures {
                return Err(StartError::Injected(attempt));
            }
            pool.apply(next).await?;
            if !pool.advance(token, next).await? {
                return Err(StartError::Refused { token });
            }
            if self.faults.hang && attempt == failures + 1 {
                self.half_way.send_replace(true);
                std::future::pending::<()>().await;
            }
        }
        Ok(if version < TARGET { Outcome::Migrated } else { Outcome::NothingToDo })
    }
}
