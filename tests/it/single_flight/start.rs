//! The start of a fleet, as described in docs/single-flight.md.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use cache_lock::{
    FencingToken, LockManager, LockOptions, SingleFlight, SingleFlightError,
    single_flight::{Local, Recorded},
};

use crate::common::store::{TestStore, on_each_store_but_quorum};

on_each_store_but_quorum!(each_process_connects_once_and_one_migrates);

type Pool = usize;
type Schema = i64;
type Failed = SingleFlightError<!>;

#[derive(Default)]
struct Database {
    pools: AtomicUsize,
    migrations: AtomicUsize,
}

impl Database {
    async fn connect(&self) -> Result<Pool, !> {
        Ok(self.pools.fetch_add(1, Ordering::SeqCst))
    }

    async fn migrate(&self, _: Pool, token: FencingToken) -> Result<Schema, !> {
        self.migrations.fetch_add(1, Ordering::SeqCst);
        Ok(token.as_i64())
    }
}

const POOL: SingleFlight<Local> = SingleFlight::new().local().keep(Duration::MAX);

/// The other processes wait for the migration, so this must outlast it.
const LOCK: LockOptions = LockOptions::new().timeout(Duration::from_mins(10));

/// Raise the version with each schema, or a release may find the old record and not migrate.
const SCHEMA: SingleFlight<Recorded> =
    SingleFlight::new().lock(LOCK).record(Duration::from_mins(1)).version(1);

async fn start(locks: &LockManager, database: &Database) -> Result<Schema, Failed> {
    let pool = locks.single_flight("pool", &POOL, || database.connect()).await?;
    let migrate = |token| database.migrate(pool, token); // its writes carry the fencing token
    locks.single_flight_fenced("schema", &SCHEMA, migrate).await
}

async fn each_process_connects_once_and_one_migrates(store: TestStore) {
    let database = Database::default();
    let (here, there) = (store.manager().await, store.manager().await);
    let (first, second, third) =
        tokio::join!(start(&here, &database), start(&here, &database), start(&there, &database),);
    let schema = first.expect("no failure");
    assert_eq!([second, third].map(|started| started.expect("no failure")), [schema, schema]);
    assert_eq!(database.pools.load(Ordering::SeqCst), 2);
    assert_eq!(database.migrations.load(Ordering::SeqCst), 1);
}
