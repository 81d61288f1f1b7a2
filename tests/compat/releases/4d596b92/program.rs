//! A program written against release 4d596b92. Never edit it: see ../README.md.

use std::{borrow::Cow, error::Error, marker::PhantomData, pin::Pin, rc::Rc, time::Duration};

use cache_lock::{LockError, LockKey, LockManager, LockOptions, cache_lock, testing};
use mongodb::bson::oid::ObjectId;
use test_support::{RedisServer, wait_until};

type Failure = Box<dyn Error + Send + Sync>;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const PATIENT: LockOptions = LockOptions::new().timeout(MINUTE).expire(HOUR);

/// An owner token of another process, as this release writes it.
const LEADER: &str = "cl2:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f21";

async fn connect(server: &RedisServer) -> Result<LockManager, LockError> {
    LockManager::builder().attempt_timeout(MINUTE).connect(&server.url()).await
}

#[cache_lock(exact_key = format!("JOB_{name}"), bind = lock)]
async fn formatted(name: &str) -> Result<String, LockError> {
    Ok(lock.key().to_string())
}

#[cache_lock(exact_key = name, bind = lock)]
async fn passed(name: String) -> Result<bool, LockError> {
    Ok(lock.key().to_string() == name)
}

#[cache_lock(exact_key = "{EU}:migrate", bind = lock)]
async fn tagged() -> Result<String, LockError> {
    Ok(lock.key().to_string())
}

#[tokio::test]
async fn exact_keys_are_not_escaped() -> Result<(), Failure> {
    let locks = LockManager::in_memory();

    assert_eq!(locks.scope(formatted("db:5432")).await?, "JOB_db:5432");
    assert!(locks.scope(passed("50%".to_owned())).await?);
    assert_eq!(locks.scope(tagged()).await?, "{EU}:migrate");
    Ok(())
}

#[cache_lock(prefix = "node", key = "{node}", bind = lock)]
fn unwrapped(node: Option<u8>) -> Pin<Box<dyn Future<Output = Result<String, LockError>>>> {
    Box::pin(async move {
        let Some(node) = node else { return Ok(String::new()) };
        Ok(lock.key().to_string())
    })
}

#[cache_lock(prefix = "row", key = "{row}", bind = lock)]
fn destructured(seat: (u8, u8)) -> Pin<Box<dyn Future<Output = Result<String, LockError>>>> {
    Box::pin(async move {
        let (row, _) = seat;
        Ok(lock.key().to_string())
    })
}

#[tokio::test]
async fn key_uses_the_first_statement_of_a_boxed_body() -> Result<(), Failure> {
    let locks = LockManager::in_memory();

    assert_eq!(locks.scope(unwrapped(Some(3))).await?, "node:3");
    assert_eq!(locks.scope(destructured((4, 5))).await?, "row:4");
    Ok(())
}

#[cache_lock(prefix = "order", key = "{id}", on_drop = "finish")]
async fn unnamed<T: Send>(
    id: u8,
    _: Rc<u8>,
    _: Cow<'_, str>,
    _: PhantomData<T>,
    _: impl Send,
) -> Result<u8, LockError> {
    Ok(id)
}

#[tokio::test]
async fn unnamed_arguments_need_not_fit_into_a_task() -> Result<(), Failure> {
    let text = String::from("borrowed");
    let call = unnamed::<&str>(7, Rc::new(1), Cow::from(&text), PhantomData, &text);

    assert_eq!(LockManager::in_memory().scope(call).await?, 7);
    Ok(())
}

#[tokio::test]
async fn unfenced_attempt_takes_borrowed_keys_and_leaves_no_record() -> Result<(), Failure> {
    let server = RedisServer::start();
    let locks = connect(&server).await?;
    let key = LockKey::new("user").part(ObjectId::from_bytes([1; 12]));
    let name = String::from("user:010101010101010101010101");

    let guard = locks.try_acquire_unfenced(&key, &PATIENT).await?.ok_or("the lock is free")?;
    assert!(locks.try_acquire_unfenced(&name, &PATIENT).await?.is_none());

    guard.release().await?;
    assert_eq!(server.cli(&["DBSIZE"]), "0");
    Ok(())
}

#[test]
fn options_are_written_and_read_again() -> Result<(), Failure> {
    let read: LockOptions = serde_json::from_str(&serde_json::to_string(&PATIENT)?)?;

    assert_eq!(format!("{read:?}"), format!("{PATIENT:?}"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn manager_follows_the_paused_clock() -> Result<(), Failure> {
    let _clock: testing::ClockGuard = testing::use_tokio_clock();
    let locks = LockManager::in_memory();
    let _held = locks.lock("report").await?;

    let refused = locks.acquire("report", &LockOptions::new().timeout(HOUR)).await;
    assert!(refused.is_err_and(|error| error.is_contended()));
    Ok(())
}

#[cache_lock(prefix = "stock", key = "7", combine = buyers, fleet = "sell-v1", options = PATIENT)]
async fn sell(buyers: Vec<u8>) -> Result<Vec<u8>, LockError> {
    Ok(buyers)
}

#[tokio::test(flavor = "multi_thread")]
async fn call_follows_the_stored_pointer_of_its_function() -> Result<(), Failure> {
    let server = RedisServer::start();
    let locks = connect(&server).await?;

    // The function's part of the name differs between builds.
    let guard = locks.acquire("stock:7", &PATIENT).await?;
    let first = tokio::spawn(locks.scope(sell(vec![10])));
    let find = || server.cli(&["KEYS", "stock:{stock:7}:sell-v1.?*.open:result"]);
    wait_until("a group is open", || !find().is_empty());
    let pointer = find();
    guard.release().await?;
    assert_eq!(first.await??, [10]);

    let group = format!("stock:{{stock:7}}:{LEADER}.group:result");
    server.cli(&["HSET", &group, "room", "999", "bytes", "0"]);
    server.cli(&["PEXPIRE", &group, "3600000"]);
    server.cli(&["SET", &pointer, LEADER, "PX", "50000"]);

    let call = tokio::spawn(locks.scope(sell(vec![20])));
    wait_until("the call has joined", || server.cli(&["HGET", &group, "room"]) == "998");
    let fields = server.cli(&["HKEYS", &group]);
    let parcel = fields.lines().find(|field| field.contains(':')).ok_or("there is a parcel")?;

    server.cli(&["DEL", &pointer]);
    server.cli(&["HSET", &group, "done", "1", "room", "-1", "bytes", "0", parcel, "[21]"]);
    assert_eq!(call.await??, [21]);
    assert_eq!(locks.stats().failed_groups, 0);
    Ok(())
}
