//! The chapter on seats sells each seat once, and charges each order once.

use cache_lock::LockManager;
use mongodb::bson::{DateTime, Document, doc};
use mongodb::{Client, Database};
use test_support::{MongoServer, RedisServer, Trial, fail_each_write, leave_out};

use super::seats::{hold, pay, price, report, set_price};

type Tested = Result<(), Box<dyn std::error::Error>>;

/// Stores seats for 30 each, and wallets with 100.
async fn open(uri: &str, seats: &[i32], users: &[&str]) -> mongodb::error::Result<Database> {
    let db = Client::with_uri_str(uri).await?.database("tickets");
    let seats = seats.iter().map(|id| doc! { "_id": id, "price": 30 });
    let wallets = users.iter().map(|user| doc! { "_id": user, "balance": 100_i64 });

    db.collection("seats").insert_many(seats).await?;
    db.collection("wallets").insert_many(wallets).await?;
    Ok(db)
}

async fn balance(db: &Database, user: &str) -> i64 {
    let found = db.collection::<Document>("wallets").find_one(doc! { "_id": user }).await;
    found.expect("MongoDB runs").expect("it exists").get_i64("balance").expect("it is a number")
}

/// It spawns the call, as a web server does.
async fn buy(
    locks: &LockManager,
    db: &Database,
    user: &str,
    ids: &[i32],
) -> Result<bool, crate::Error> {
    let paying = pay(db.clone(), user.into(), ids.iter().copied().collect(), format!("{ids:?}"));
    let locks = locks.clone();
    tokio::spawn(async move { locks.scope(paying).await }).await.expect("no panic")
}

#[tokio::test]
async fn seats_are_held_paid_and_priced() -> Tested {
    let Some(mongo) = MongoServer::replica_set() else {
        leave_out("transactions need mongod");
        return Ok(());
    };
    let redis = RedisServer::start();
    let here = LockManager::connect(&redis.url()).await?;
    let there = LockManager::connect(&redis.url()).await?;
    let _entered = here.enter();
    let db = open(mongo.uri(), &[1, 2, 3, 4, 5], &["ann", "bob"]).await?;

    assert!(hold(&db, 1, "ann").await? && hold(&db, 1, "ann").await?);
    assert!(!hold(&db, 1, "bob").await? && !hold(&db, 9, "bob").await?);
    assert!(!buy(&there, &db, "bob", &[2, 1]).await?, "Ann holds one of them");

    for _retry in 0..2 {
        assert!(buy(&here, &db, "ann", &[1, 2, 2]).await?);
        assert_eq!(balance(&db, "ann").await, 40);
    }
    assert!(
        !pay(db.clone(), "ann".into(), [3].into(), "[1, 2, 2]".into()).await?,
        "the ID is in use"
    );
    assert!(!buy(&here, &db, "ann", &[]).await?);
    assert!(!buy(&here, &db, "ann", &[3, 4]).await?, "the balance is too low");

    assert!(hold(&db, 3, "ann").await?);
    let expired = doc! { "$set": { "held_until": DateTime::from_millis(0) } };
    db.collection::<Document>("seats").update_many(doc! {}, expired).await?;
    assert!(!hold(&db, 1, "bob").await?, "it is sold");
    assert!(buy(&there, &db, "bob", &[3, 4]).await?, "the hold has expired");

    assert_eq!(price(&there, &db, 5).await?, Some(30));
    assert!(set_price(here.clone(), db.clone(), 5, 45).await?);
    assert!(!set_price(here.clone(), db.clone(), 9, 45).await?);
    assert_eq!(price(&there, &db, 5).await?, Some(45));

    assert_eq!([report(&db).await?, there.scope(report(&db)).await?], [Some(2), None]);
    Ok(())
}

async fn compete(trial: Trial) {
    let seat = 2 * i32::try_from(trial.number()).expect("it is small");
    let seats = [seat, seat + 1];
    let [ann, bob] = ["ann", "bob"].map(|user| format!("{user}{seat}"));
    let db = open(&trial.uri(), &seats, &[&ann, &bob]).await.expect("MongoDB runs");
    let locks = LockManager::in_memory();

    let end_lease = async { locks.force_release(format!("seat:{seat}")).await };
    let paying = pay(db.clone(), ann.clone(), seats.into(), format!("{seats:?}"));
    let _first = trial.disturb_transaction(locks.scope(paying), end_lease).await;
    let rival = buy(&locks, &db, &bob, &seats).await.expect("MongoDB runs");
    let retry = buy(&locks, &db, &ann, &seats).await.expect("MongoDB runs");
    trial.deliver().await;

    let expected = [retry, rival].map(|has_bought| if has_bought { 40 } else { 100 });
    assert_ne!(retry, rival);
    assert_eq!([balance(&db, &ann).await, balance(&db, &bob).await], expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_buyer_pays_despite_late_writes() {
    let Some(mongo) = MongoServer::replica_set() else {
        return leave_out("transactions need mongod");
    };

    fail_each_write(&mongo, 8, compete).await;
}
