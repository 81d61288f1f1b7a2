//! A program written against release 8673af64. Never edit it: see ../README.md.

use std::{error::Error, time::Duration};

use cache_lock::{Abort, LockError, LockManager, LockOptions, LockStats, LostReason, cache_lock};
use mongodb::bson::{Document, doc};
use test_support::{MongoServer, RedisServer, leave_out, wait_until};
use tokio::{sync::oneshot, task::JoinHandle};

type Failure = Box<dyn Error + Send + Sync>;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const PATIENT: LockOptions = LockOptions::new().timeout(MINUTE).expire(HOUR);
const FAIR: LockOptions = PATIENT.fair(true);

// The names and values of the records in this file are those that this release writes.
const WAITING_LIST: &str = "room:{room:1}:waiting";
/// Two owner tokens of another process.
const FIRST: &str = "cl2:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f21";
const SECOND: &str = "cl2:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f22";

fn group_record(id: &str) -> String {
    format!("stock:{{stock:7}}:{id}.group:result")
}

/// Waits for an open group, and returns the name of its pointer. Releases need not share their groups,
/// so a later one may add to that name.
fn pointer(server: &RedisServer) -> String {
    let find = || server.cli(&["KEYS", "stock:{stock:7}:sell-v1*.open:result"]);
    wait_until("a group is open", || !find().is_empty());
    find()
}

async fn connect(server: &RedisServer) -> Result<LockManager, LockError> {
    LockManager::builder().attempt_timeout(MINUTE).connect(&server.url()).await
}

/// Returns a receipt for each buyer, which shows the buyer's position in the group.
#[cache_lock(prefix = "stock", key = "{item}", combine = buyers, fleet = "sell-v1", options = PATIENT)]
async fn sell(item: u8, buyers: Vec<u8>) -> Result<Vec<(u8, u8)>, LockError> {
    Ok(buyers.into_iter().zip(1..).collect())
}

fn buy(locks: &LockManager, buyer: u8) -> JoinHandle<Result<Vec<(u8, u8)>, LockError>> {
    tokio::spawn(locks.scope(sell(7, vec![buyer])))
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_serves_stored_parcels() -> Result<(), Failure> {
    let server = RedisServer::start();
    let locks = connect(&server).await?;
    let guard = locks.acquire("stock:7", &PATIENT).await?;

    let call = buy(&locks, 10);
    let group = group_record(&server.cli(&["GET", &pointer(&server)]));
    assert_eq!(server.cli(&["HMGET", &group, "room", "bytes"]), "999\n0");

    server.cli(&["HSET", &group, "room", "995", "bytes", "16"]);
    server.cli(&["HSET", &group, SECOND, "16 [30]\n[40,50]", FIRST, "4 [20]"]);
    guard.release().await?;
    assert_eq!(call.await??, [(10, 1)]);

    wait_until("the group has a verdict", || server.cli(&["HGET", &group, "done"]) == "1");
    assert_eq!(server.cli(&["HGET", &group, FIRST]), "[[20,2]]");
    assert_eq!(server.cli(&["HGET", &group, SECOND]), "[[30,3]]\n[[40,4],[50,5]]");
    Ok(())
}

/// Stores an open group, lets buyer 20 join it, and writes a verdict with this outcome.
async fn join_stored_group(outcome: &str) -> (Result<Vec<(u8, u8)>, LockError>, LockStats) {
    let server = RedisServer::start();
    let locks = connect(&server).await.expect("the server runs");

    let guard = locks.acquire("stock:7", &PATIENT).await.expect("the lock is free");
    let first = buy(&locks, 10);
    let pointer = pointer(&server);
    drop(guard);
    first.await.expect("the call does not panic").expect("the sale succeeds");

    let group = group_record(FIRST);
    server.cli(&["HSET", &group, "room", "999", "bytes", "0"]);
    server.cli(&["PEXPIRE", &group, "3600000"]);
    server.cli(&["SET", &pointer, FIRST, "PX", "50000"]);

    let call = buy(&locks, 20);
    wait_until("the call has joined", || server.cli(&["HGET", &group, "room"]) == "998");
    let fields = server.cli(&["HKEYS", &group]);
    let parcel = fields.lines().find(|field| field.contains(':')).expect("there is a parcel");
    assert_eq!(server.cli(&["HGET", &group, parcel]), "4 [20]");

    server.cli(&["DEL", &pointer]);
    server.cli(&["HSET", &group, "done", "1", "room", "-1", "bytes", "0", parcel, outcome]);
    (call.await.expect("the call does not panic"), locks.stats())
}

#[tokio::test(flavor = "multi_thread")]
async fn member_reads_stored_verdicts() -> Result<(), Failure> {
    let (served, stats) = join_stored_group("[[20,2]]").await;
    assert_eq!(served?, [(20, 2)]);
    assert_eq!(stats.went_local, 0);

    let (returned, stats) = join_stored_group("").await;
    assert_eq!(returned?, [(20, 1)]);
    assert_eq!(stats.went_local, 1);

    let (failed, _) = join_stored_group("!the database is down").await;
    let error = failed.expect_err("the group has failed");
    assert!(matches!(error, LockError::GroupFailed { .. }), "{error:?}");
    assert!(error.to_string().contains("the database is down"), "{error}");
    assert!(error.may_have_taken_effect());
    Ok(())
}

#[cache_lock(prefix = "room", key = "1", fair, timeout = "60s")]
async fn fair_by_argument() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "room", key = "1", options = options)]
async fn fair_by_options(options: LockOptions) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn fair_callers_join_a_stored_waiting_list_by_arrival() -> Result<(), Failure> {
    let server = RedisServer::start();
    let guard = connect(&server).await?.acquire("room:1", &PATIENT).await?;

    // A score is the time of arrival, in microseconds on the server's clock.
    let now: u64 = server.cli(&["TIME"]).lines().next().expect("the seconds").parse()?;
    for (token, arrival) in [(FIRST, now - 600), (SECOND, now + 600)] {
        server.cli(&["ZADD", WAITING_LIST, &(arrival * 1_000_000).to_string(), token]);
    }

    let configured = serde_json::from_str(r#"{ "fair": true, "timeout": "60s" }"#)?;
    let calls = [
        tokio::spawn(connect(&server).await?.scope(fair_by_argument())),
        tokio::spawn(connect(&server).await?.scope(fair_by_options(FAIR))),
        tokio::spawn(connect(&server).await?.scope(fair_by_options(configured))),
    ];
    wait_until("the callers wait", || server.cli(&["ZCARD", WAITING_LIST]) == "5");
    assert_eq!(server.cli(&["ZRANK", WAITING_LIST, FIRST]), "0");
    assert_eq!(server.cli(&["ZRANK", WAITING_LIST, SECOND]), "4");

    // The manager of the stored tokens is not subscribed, so they are skipped.
    guard.release().await?;
    for call in calls {
        call.await??;
    }
    Ok(())
}

#[cache_lock(prefix = "order", on_drop = "finish", options = PATIENT)]
async fn pay(started: oneshot::Sender<()>, paid: oneshot::Receiver<()>) -> Result<(), LockError> {
    started.send(()).expect("the test waits");
    paid.await.expect("the test pays");
    Ok(())
}

#[tokio::test]
async fn drain_waits_for_the_body_of_a_dropped_call() -> Result<(), Failure> {
    let locks = LockManager::in_memory();
    let (started, has_started) = oneshot::channel();
    let (payment, paid) = oneshot::channel();
    tokio::select! {
        result = locks.scope(pay(started, paid)) => panic!("the body ended early: {result:?}"),
        result = has_started => result?,
    }

    let (interrupted, sent) = tokio::join!(locks.drain(MINUTE), async { payment.send(()) });
    assert_eq!(interrupted, 0);
    assert!(sent.is_ok(), "the body outlives its call");

    let refused = locks.lock("order").await.expect_err("the manager has shut down");
    assert!(!refused.may_have_taken_effect());
    Ok(())
}

#[test]
fn blocking_drain_counts_interrupted_sections() -> Result<(), LockError> {
    let locks = LockManager::in_memory().blocking();
    let _guard = locks.acquire("job", &PATIENT)?;

    assert_eq!(locks.drain(Duration::ZERO)?, 1);
    Ok(())
}

#[tokio::test]
async fn sharded_manager_excludes_an_ordinary_one() -> Result<(), Failure> {
    let server = RedisServer::start();
    let client = redis::Client::open(server.url())?;
    let builder = LockManager::builder().attempt_timeout(MINUTE).sharded(true);
    let sharded = builder.connect_to(client.get_connection_info()).await?;

    let _guard = sharded.acquire("job", &PATIENT).await?;
    assert!(connect(&server).await?.try_lock("job").await?.is_none());
    Ok(())
}

#[tokio::test]
async fn transactions_commit_and_abort() -> Result<(), Failure> {
    let Some(server) = MongoServer::replica_set() else {
        leave_out("transactions need mongod");
        return Ok(());
    };
    let db = mongodb::Client::with_uri_str(server.uri()).await?.database("shop");
    let items = db.collection::<Document>("items");
    items.insert_one(doc! { "_id": 7, "stock": 5 }).await?;

    let lock = LockManager::in_memory().acquire("stock:7", &PATIENT).await?;
    for is_paid in [true, false] {
        let sale = lock.transaction::<_, Failure>(&db, async |session| {
            let take = doc! { "$inc": { "stock": -1 } };
            lock.fenced(&items).session(session).update_one(doc! { "_id": 7 }, take).await?;
            if is_paid { Ok(()) } else { Err(Abort::new("declined".into())) }
        });
        assert_eq!(sale.await.is_ok(), is_paid);
    }

    assert_eq!(items.count_documents(doc! { "stock": 4 }).await?, 1);
    Ok(())
}

#[test]
fn errors_have_new_details() {
    let server = RedisServer::start();
    let invalid = LockManager::builder().namespace("{shop}").connect_lazy(&server.url());
    assert!(matches!(invalid, Err(LockError::InvalidName { value, .. }) if &*value == "{shop}"));

    assert_ne!(LostReason::RuntimeEnded, LostReason::TicketOver);
}
