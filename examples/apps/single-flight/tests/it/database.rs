//! Both databases behave alike.

use std::assert_matches;

use example_support::mongodb_at;
use mongodb::bson::oid::ObjectId;
use single_flight::database::{
    Database, DatabaseError, LocalDatabase, MongoDatabase, Outcome, Pool, TARGET,
};
use test_support::MongoServer;

async fn mongodb() -> MongoDatabase {
    let uri = MongoServer::start().uri().to_owned();
    let mongo = mongodb_at(&uri.into()).await.expect("the request succeeds");
    MongoDatabase::new(mongo, &format!("single_flight_{}", ObjectId::new().to_hex()))
}

/// Runs a migration in which an older holder keeps writing with a stale fencing token.
async fn migrate(database: impl Database) {
    let pool = database.open(1).await.expect("the request succeeds");
    assert_eq!(pool.begin(1, 10).await.expect("the request succeeds"), 1);
    assert_eq!(pool.claim(10).await.expect("the request succeeds"), Some(0));
    pool.apply(1).await.expect("the request succeeds");
    assert!(pool.advance(10, 1).await.expect("the request succeeds"));

    assert_eq!(pool.begin(2, 20).await.expect("the request succeeds"), 2);
    assert_eq!(pool.claim(20).await.expect("the request succeeds"), Some(1));
    assert!(
        !pool.advance(10, 2).await.expect("the request succeeds"),
        "a newer holder has raised it"
    );
    assert_eq!(pool.claim(10).await.expect("the request succeeds"), None);
    for version in 1..=TARGET {
        // This includes a step that was already applied.
        pool.apply(version).await.expect("the request succeeds");
        assert!(pool.advance(20, version).await.expect("the request succeeds"));
    }
    pool.end(2, Outcome::Migrated).await.expect("the request succeeds");
    assert_matches!(pool.book(7, 1).await, Err(DatabaseError::NotMigrated { .. }));
    for _ in 0..2 {
        pool.book(7, TARGET).await.expect("the request succeeds");
    }

    let tally = database.tally().await.expect("the request succeeds");
    assert_eq!((tally.bookings, tally.version, &tally.pools[..]), (1, TARGET, &[1][..]));
    let outcomes: Vec<_> = tally.attempts.iter().map(|one| (one.number, one.outcome)).collect();
    assert_eq!(outcomes, [(1, Outcome::Begun), (2, Outcome::Migrated)]);
    database.discard().await.expect("the request succeeds");
    assert_eq!(database.tally().await.expect("the request succeeds"), Default::default());
}

#[tokio::test]
async fn in_memory() {
    migrate(LocalDatabase::default()).await;
}

#[tokio::test]
async fn on_mongodb() {
    migrate(mongodb().await).await;
}
