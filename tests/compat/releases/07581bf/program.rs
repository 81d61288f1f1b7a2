//! A program written against release 07581bf. Never edit it: see ../README.md.

use std::{borrow::Borrow, convert::Infallible, ops::ControlFlow, time::Duration};

use cache_lock::{
    BackendErrorKind, BlockingGuard, BlockingLockManager, Credentials, FenceError, Holder,
    LockError, LockGuard, LockKey, LockManager, LockManagerBuilder, LockOptions, LockSet,
    LockStats, LockTicket, LostReason, MemoryStore, ReleaseOutcome, SingleFlight, TlsConfig,
    UnfencedGuard, cache_lock,
};
use mongodb::bson::{Document, doc};
use test_support::{MongoServer, RedisServer, ReplicatedRedis};

const MINUTE: Duration = Duration::from_secs(60);
const PATIENT: LockOptions = LockOptions::new().timeout(MINUTE).expire(MINUTE);

fn builder() -> LockManagerBuilder {
    LockManager::builder()
        .attempt_timeout(Duration::from_secs(10))
        .connect_timeout(MINUTE)
        .keepalive(MINUTE)
        .client_name("release")
        .retain(Duration::ZERO)
        .options_for("long", LockOptions::new().expire(MINUTE * 60))
        .strict()
}

#[tokio::test]
async fn connections() -> Result<(), LockError> {
    let server = RedisServer::builder().tls().user("app", "word", "~* &* +@all").start();
    let provider = async || Ok::<_, Infallible>(Credentials::new("app", "word").valid_for(MINUTE));
    let locks = builder().credentials(provider).database(2).connect_lazy(&server.url())?;
    assert!(locks.acquire("long:1", &LockOptions::new()).await?.remaining() > MINUTE);
    assert!(server.cli(&["CLIENT", "LIST"]).contains("user=app"));

    let tls = TlsConfig::new().server_name("localhost").danger_accept_any_certificate();
    let locks = builder().tls(tls).connect(&server.tls_url()).await?;
    locks.ping().await?;
    server.kill();
    assert!(matches!(locks.ping().await, Err(LockError::Ping { .. })));

    let service = ReplicatedRedis::start();
    builder().replicas(1).connect(&service.url()).await?.run("job", &PATIENT, async |_| ()).await
}

#[tokio::test]
async fn guards_sets_and_tickets() -> Result<(), LockError> {
    let server = RedisServer::start();
    let (here, there) =
        (builder().connect(&server.url()).await?, builder().connect(&server.url()).await?);

    let unfenced: UnfencedGuard = here.acquire_unfenced("room:1", &PATIENT).await?;
    let error = there.acquire("room:1", &PATIENT.timeout(Duration::ZERO)).await.expect_err("taken");
    assert!(matches!(error, LockError::Contended { .. }));
    let Holder { process, remaining, is_here, .. } = here.holder("room:1").await?.expect("held");
    assert!(process.is_some() && remaining.is_some() && is_here);
    let forced = there.force_release("room:1").await?.expect("it was held");
    assert_eq!(unfenced.release().await?, ReleaseOutcome::AlreadyExpired);

    let guard = here.acquire("room:1", &PATIENT).await?;
    let (token, borrowed): (_, &UnfencedGuard) = (guard.token(), guard.borrow());
    assert!(token > forced && !UnfencedGuard::is_lost(borrowed));
    let ticket: LockTicket = guard.into_ticket().await?.to_string().parse()?;
    let adopted = there.adopt(&ticket, &PATIENT).await?;
    assert!(adopted.token() > token && ticket.key() == adopted.key());
    let again = here.adopt(&ticket, &PATIENT).await;
    assert!(matches!(again, Err(LockError::Lost { reason: LostReason::TicketOver, .. })));
    assert!(matches!("no".parse::<LockTicket>(), Err(LockError::InvalidTicket)));
    UnfencedGuard::from(adopted).release().await?;

    let set: LockSet = here.acquire_all(["a:9", "a:10"], &PATIENT).await?;
    assert_eq!(set.iter().map(|lock| lock.key().as_str()).collect::<Vec<_>>(), ["a:10", "a:9"]);
    assert!(set.guard("a:9").is_some() && !set.is_lost());
    assert_eq!(set.release().await?, ReleaseOutcome::Released);
    let none = here.acquire_all(Vec::<LockKey>::new(), &PATIENT).await;
    assert!(matches!(none, Err(LockError::InvalidSet { locks: 0, .. })));

    let term = async |lock: &LockGuard| {
        here.assert_held(lock.key().clone());
        ControlFlow::Break(7)
    };
    assert_eq!(here.lead("leader", &PATIENT, term).await?, 7);
    let LockStats { retained, reused, demanded, .. } = here.stats();
    assert_eq!(retained + reused + demanded, 0);
    Ok(())
}

/// The names and values of these records are those that this release writes.
#[tokio::test]
async fn stored_records() -> Result<(), LockError> {
    const KEPT: &str = "cl0:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f20123456789abcdefk";
    let server = RedisServer::start();
    server.cli(&["SET", "{eu}:room:1::fence", "8000000000000000", "PX", "86400000"]);
    server.cli(&["SET", "order:7", KEPT, "PX", "3600000"]);
    server.cli(&["SET", "rate:{rate:usd}:v2:result", "108", "PX", "3600000"]);
    let locks = builder().connect(&server.url()).await?;
    let token = locks.acquire("{eu}:room:1", &PATIENT).await?.token();
    assert_eq!(token.as_i64(), 8_000_000_000_000_001);

    assert!(locks.try_acquire("order:7", &PATIENT).await?.is_none());
    let holder = locks.holder("order:7").await?.and_then(|holder| holder.process);
    assert_eq!(holder.as_deref(), Some("app-7.4242"));
    let ticket = serde_json::from_str(&format!("\"{KEPT} order:7\"")).expect("it is a ticket");
    assert_eq!(locks.adopt(&ticket, &PATIENT).await?.release().await?, ReleaseOutcome::Released);

    let recorded = SingleFlight::new().record(MINUTE).version(2);
    let rate = locks.single_flight("rate:usd", &recorded, async || Err::<u32, ()>(())).await;
    assert_eq!(rate.ok(), Some(108));
    Ok(())
}

#[tokio::test]
async fn fenced_writes() -> Result<(), Box<dyn std::error::Error>> {
    let server = MongoServer::start();
    let client = mongodb::Client::with_uri_str(server.uri()).await?;
    let name = format!("release-{}", std::process::id());
    let stock = client.database(&name).collection::<Document>("stock");
    stock.insert_one(doc! { "_id": 1, "left": 2 }).await?;
    let (item, sell) = (doc! { "_id": 1 }, doc! { "$inc": { "left": -1 } });

    let store = MemoryStore::new();
    let (here, there) = (builder().in_memory(store.clone())?, builder().in_memory(store.clone())?);
    let stale = here.acquire("item:1", &PATIENT).await?;
    store.lose("item:1");
    let holder = there.acquire("item:1", &PATIENT).await?;
    holder.fenced(&stock).update_one(item.clone(), sell.clone()).await?;
    let refused = stale.fenced(&stock).update_one(item.clone(), sell).await;
    assert!(matches!(refused, Err(FenceError::Stale { .. })), "{refused:?}");
    let document = stock.find_one(item).await?.expect("it was inserted");
    assert_eq!((document.get_i32("left")?, document.get_i64("fence")?), (1, holder.token().into()));
    Ok(client.database(&name).drop().await?)
}

#[cache_lock(prefix = "plain", key = "{id}", on_lost = "finish", bind = lock)]
fn plain(id: u64) -> Result<String, LockError> {
    Ok(lock.key().to_string())
}

#[test]
fn threads() -> Result<(), LockError> {
    let store = MemoryStore::new();
    let locks: BlockingLockManager = builder().in_memory(store.clone())?.blocking();
    let guard: BlockingGuard = locks.acquire("job", &PATIENT)?;
    guard.extend(MINUTE * 2)?;
    assert!(locks.try_acquire("job", &PATIENT)?.is_none());
    locks.adopt(&guard.into_ticket()?, &PATIENT)?.release()?;
    locks.acquire_unfenced("job", &PATIENT)?.release()?;
    assert!(locks.run("job", &PATIENT, |lock| lock.token().as_i64())? > 0);
    assert_eq!(locks.scope(|| plain(3))?, "plain:3");

    store.fail();
    let error = locks.try_acquire("job", &PATIENT).expect_err("the store is down");
    let LockError::Backend { source, .. } = error else { panic!("{error}") };
    assert_eq!(source.kind(), BackendErrorKind::Unreachable);
    store.recover();
    locks.shutdown()
}

#[cache_lock(prefix = "account", keys = [from, to], options = options, bind = locks)]
async fn transfer(from: &str, to: &str, options: &LockOptions) -> Result<Vec<String>, LockError> {
    Ok(locks.iter().map(|lock| lock.key().to_string()).collect())
}

#[cache_lock(prefix = "report", skip_if_locked, hold_at_least = "50m")]
async fn report() -> Result<Option<u32>, LockError> {
    Ok(Some(1))
}

#[cache_lock(prefix = "shard", key = "{{{region}}}-{N}", retain = "50ms", bind = lock)]
async fn shard<const N: u8>(region: &str) -> Result<String, LockError> {
    Ok(lock.key().to_string())
}

#[tokio::test]
async fn attribute() -> Result<(), LockError> {
    let server = RedisServer::start();
    let locks = builder().connect(&server.url()).await?;
    let settings = r#"{ "timeout": "30s", "expire": "1m", "on_lost": "finish", "renew": true }"#;
    let options: LockOptions = serde_json::from_str(settings).expect("they are options");
    let calls = async {
        assert_eq!(transfer("b", "a:1", &options).await?, ["account:a%3A1", "account:b"]);
        assert_eq!((report().await?, report().await?), (Some(1), None));
        assert_eq!(shard::<4>("eu").await?, "shard:{eu}-4");
        Ok(())
    };
    locks.scope(calls).await
}
