//! A program written against release af5cf83. Never edit it: see ../README.md.

use std::{
    collections::HashSet,
    error::Error,
    fmt::Write as _,
    panic::{RefUnwindSafe, UnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use cache_lock::{
    BackendError, BackendErrorKind, FencingToken, KeyProblem, LockError, LockGuard, LockKey,
    LockKeyPart, LockManager, LockManagerBuilder, LockOptions, LockStats, LostReason, MemoryStore,
    OnLost, PartWriter,
    Released::{self, AlreadyExpired, Unknown},
    SingleFlight, SingleFlightError, TlsConfig, cache_lock,
    single_flight::{Local, Locked, Recorded, Retry, Share},
};
use test_support::RedisServer;

const MINUTE: Duration = Duration::from_secs(60);
const PATIENT: LockOptions = LockOptions::new().timeout(MINUTE).expire(MINUTE);

fn builder() -> LockManagerBuilder {
    LockManager::builder()
        .timeout(MINUTE)
        .expire(MINUTE)
        .attempt_timeout(Duration::from_secs(10))
        .background_release(false)
}

#[tokio::test]
async fn guards() -> Result<(), LockError> {
    let server = RedisServer::start();
    let (here, there) = (builder().lazy(&server.url())?, builder().connect(&server.url()).await?);
    here.ping().await?;

    let guard = here.acquire("room:1", &PATIENT.max_hold(MINUTE * 10)).await?;
    assert!(there.try_acquire("room:1", &PATIENT).await?.is_none());
    assert_eq!(Some(&guard).map(LockGuard::key).map(LockKey::as_str), Some("room:1"));
    assert_eq!(Some(&guard).map(LockGuard::is_lost), Some(false));
    assert!(LockGuard::waited(&guard) < MINUTE * 10);
    LockGuard::extend(&guard, MINUTE * 5).await?;
    assert!(LockGuard::remaining(&guard) > MINUTE);
    let first: FencingToken = LockGuard::token(&guard);
    let released: Released = LockGuard::release(guard).await?;
    assert!(released == Released::Released && !matches!(released, AlreadyExpired | Unknown));

    let brief = PATIENT.expire(Duration::from_millis(500)).renew(false).on_lost(OnLost::Finish);
    let body = async |lock: &LockGuard| (lock.token(), LockGuard::lost(lock).await);
    let (second, reason) = there.run("room:1", &brief.background_release(true), body).await?;
    assert!(i64::from(second) > first.as_i64());
    assert_eq!(reason, LostReason::Expired);
    let json = serde_json::to_string(&second).expect("it is a number");
    assert_eq!(json, second.to_string());
    assert_eq!(serde_json::from_str::<FencingToken>(&json).ok(), Some(second));

    let LockStats { acquired, contended, failed, lost, handed_over, .. } = there.stats();
    assert!(acquired == 1 && contended == 1 && failed + handed_over == 0 && lost == 1);
    there.shutdown().await;
    assert!(matches!(there.acquire("room:1", &PATIENT).await, Err(LockError::ShutDown)));
    Ok(())
}

#[tokio::test]
async fn tls() -> Result<(), LockError> {
    let server = RedisServer::builder().tls().start();
    let authority = std::fs::read(server.ca_certificate()).expect("it was generated");
    let tls = TlsConfig::new().root_certificate(authority);
    let _with_client = tls.clone().client_certificate("certificate", "key");
    builder().tls(tls).connect(&server.tls_url()).await?.run("job", &PATIENT, async |_| ()).await
}

#[tokio::test]
async fn errors() {
    fn cause(error: &LockError) -> Option<BackendErrorKind> {
        Some(error.source()?.downcast_ref::<Arc<BackendError>>()?.kind())
    }
    let server = RedisServer::builder().password("word").start();
    let wrong = server.url().replace("word", "wrong");
    let error = LockManager::connect(&wrong).await.expect_err("the password is wrong");
    assert!(matches!(&error, LockError::Connect { source, .. } if !source.is_transient()));
    assert_eq!(cause(&error), Some(BackendErrorKind::Denied));

    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    server.cli(&["RPUSH", "list", "no lock"]);
    let error = locks.acquire("list", &PATIENT).await.expect_err("it is a list");
    assert_eq!(cause(&error), Some(BackendErrorKind::ForeignRecord));
    assert!(!error.is_retryable() && !error.is_lost() && error.key().is_some());

    server.cli(&["SET", "taken", "for ever"]);
    let error = locks.acquire("taken", &PATIENT.timeout(Duration::ZERO)).await.expect_err("taken");
    assert!(error.is_contended() && matches!(error, LockError::Contended { no_expiry: true, .. }));
    let error = locks.acquire("", &PATIENT).await.expect_err("empty");
    assert!(matches!(error, LockError::InvalidKey { problem: KeyProblem::Empty, .. }));
    let error = locks.acquire("a", &PATIENT.expire(Duration::ZERO)).await.expect_err("too short");
    assert!(matches!(error, LockError::InvalidOption { option: "expire", .. }));
}

struct Seat(u8, char);

impl LockKeyPart for Seat {
    fn write_part(&self, part: &mut PartWriter<'_>) {
        part.push_str("s");
        let _ = write!(part, "{}", self.0);
        self.1.write_part(part);
    }
}

#[test]
fn keys() {
    let key = LockKey::new(String::from("a")).part("b:c").part(7_u8).part(true).part(Seat(1, 'F'));
    assert_eq!(key.to_string(), "a:b%3Ac:7:true:s1F");
    let ids = LockKey::new("id")
        .part(uuid::Uuid::nil())
        .part(bson_2::oid::ObjectId::from_bytes([0; 12]))
        .part(bson_3::oid::ObjectId::from_bytes([1; 12]));
    let expected =
        "id:00000000-0000-0000-0000-000000000000:000000000000000000000000:010101010101010101010101";
    assert!(HashSet::from([ids]).contains(&LockKey::from(expected)));
}

#[test]
fn traits() {
    fn shared<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + std::fmt::Debug>() {}
    shared::<LockManager>();
    shared::<LockManagerBuilder>();
    shared::<LockGuard>();
    shared::<MemoryStore>();
    let locks = LockManager::in_memory();
    assert_eq!(catch_unwind(|| locks.stats().acquired).ok(), Some(0));
    // These matches are exhaustive.
    let _ = |on_lost: OnLost, error: SingleFlightError<()>| match (on_lost, error) {
        (OnLost::Cancel | OnLost::Finish, SingleFlightError::Lock(_)) => {}
        (_, SingleFlightError::Compute(())) => {}
    };
}

#[tokio::test]
async fn single_flights() -> Result<(), LockError> {
    const LOCKED: SingleFlight<Locked, Retry> = SingleFlight::new().lock(PATIENT).keep(MINUTE);
    const LOCAL: SingleFlight<Local, Share> = SingleFlight::new().local().share_errors();
    const RECORDED: SingleFlight<Recorded> =
        SingleFlight::new().record(MINUTE).stale(MINUTE).max_size(100);
    let store = MemoryStore::new();
    let (here, there) = (builder().in_memory(store.clone())?, builder().in_memory(store.clone())?);
    let value = |value: u32| async move || Ok::<_, LockError>(value);
    let inner = SingleFlightError::into_inner;

    assert_eq!(here.single_flight("kept", &LOCKED, value(1)).await.map_err(inner)?, 1);
    assert_eq!(here.single_flight("kept", &LOCKED, value(2)).await.map_err(inner)?, 1);
    assert_eq!(here.single_flight("local", &LOCAL, value(3)).await.map_err(inner)?, 3);
    assert_eq!(here.single_flight("rate", &RECORDED, value(4)).await.map_err(inner)?, 4);
    let fenced = there.single_flight_fenced("rate", &RECORDED, async |_| Ok::<u32, LockError>(5));
    assert_eq!(fenced.await.map_err(inner)?, 4);
    assert!(store.is_empty() && store.len() == store.clone().len());
    Ok(())
}

/// The names and values of these records are those that this release writes.
#[tokio::test]
async fn stored_records() -> Result<(), LockError> {
    let server = RedisServer::start();
    server.cli(&["SET", "room:{room:1}:fence", "8000000000000000", "PX", "86400000"]);
    server.cli(&["SET", "rate:{rate:usd}:result", "[1.08,\"EUR\"]", "PX", "3600000"]);
    let locks = builder().connect(&server.url()).await?;
    assert_eq!(locks.acquire("room:1", &PATIENT).await?.token().as_i64(), 8_000_000_000_000_001);
    let (recorded, compute) = (SingleFlight::new().record(MINUTE), async || Err::<_, ()>(()));
    let rate: Option<(f64, String)> =
        locks.single_flight("rate:usd", &recorded, compute).await.ok();
    assert_eq!(rate, Some((1.08, "EUR".to_owned())));
    Ok(())
}

const PREFIX: &str = "order";

struct Shop {
    locks: LockManager,
    tenant: &'static str,
}

struct User {
    id: u64,
}

impl Shop {
    #[cache_lock(
        prefix = PREFIX,
        key = "{self.tenant}:{user.id}",
        timeout = "1m",
        expire = 30_000,
        renew = true,
        max_hold = MINUTE,
        bind = lock,
        on_lost = "finish",
        release = "background",
        when = user.id > 0,
        with = self.locks,
        crate = cache_lock,
    )]
    async fn order(&self, user: &User) -> Result<Option<String>, LockError> {
        Ok(lock.map(LockGuard::key).map(LockKey::to_string))
    }
}

#[cache_lock(prefix = "user", skip_if_locked, bind = lock)]
async fn skipped(#[lock_key(id)] user: &User) -> Result<Option<String>, LockError> {
    Ok(Some(lock.key().to_string()))
}

#[cache_lock(prefix = "job", key = "{id}", timeout = 0, release = "wait", or_else = |_| Ok(id))]
async fn fallback(id: u32) -> Result<u32, LockError> {
    Ok(0)
}

#[cache_lock(prefix = "no-key", bind = lock)]
async fn without_key(id: u64) -> Result<String, LockError> {
    Ok(format!("{} {id}", lock.key()))
}

#[cache_lock(prefix = "constant", key = "id", bind = lock)]
async fn constant_key(id: u64) -> Result<String, LockError> {
    Ok(format!("{} {id}", lock.key()))
}

#[cache_lock(prefix = "own", key = "{id}", with = LockManager::in_memory(), bind = lock)]
#[allow(dropping_references)]
async fn own_manager(id: u64) -> Result<u64, LockError> {
    drop(lock);
    Ok(id)
}

#[tokio::test]
async fn attribute() -> Result<(), LockError> {
    let server = RedisServer::start();
    let locks = builder().connect(&server.url()).await?;
    assert!(matches!(LockManager::current(), Err(LockError::NoManager)));
    assert_eq!(locks.scope(without_key(1)).await?, "no-key 1");
    locks.install()?;
    assert!(matches!(locks.install(), Err(LockError::AlreadyInstalled)));

    let shop = Shop { locks: locks.clone(), tenant: "eu" };
    assert_eq!(shop.order(&User { id: 7 }).await?.as_deref(), Some("order:eu:7"));
    assert_eq!(shop.order(&User { id: 0 }).await?, None);
    assert_eq!(skipped(&User { id: 7 }).await?.as_deref(), Some("user:7"));
    let _taken =
        (locks.acquire("user:7", &PATIENT).await?, locks.acquire("job:5", &PATIENT).await?);
    assert_eq!(skipped(&User { id: 7 }).await?, None);
    assert_eq!(fallback(5).await?, 5);
    assert_eq!(constant_key(2).await?, "constant:id 2");
    assert_eq!(own_manager(3).await?, 3);
    Ok(())
}
