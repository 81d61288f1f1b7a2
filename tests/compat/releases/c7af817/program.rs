//! A program written against release c7af817. Never edit it: see ../README.md.

use std::{error::Error, time::Duration};

use cache_lock::{
    BlockingLockManager, FenceError, FencedSession, FencingToken, Holder, InvalidFencingToken,
    LockError, LockKind, LockManager, LockManagerBuilder, LockOptions, LockStats, LockTicket,
    MemoryStore, ReleaseOutcome, SharedGuard, cache_lock,
};
use mongodb::bson::{Document, doc};
use test_support::{Cluster, MongoServer, RedisServer, ReplicatedRedis};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const PATIENT: LockOptions = LockOptions::new().timeout(MINUTE).expire(HOUR);

fn builder() -> LockManagerBuilder {
    LockManager::builder().attempt_timeout(Duration::from_secs(10)).fence_lifetime(HOUR * 2)
}

#[tokio::test]
async fn urls() -> Result<(), LockError> {
    let server = RedisServer::start();
    let plain = format!("redis://127.0.0.1:{}", server.port());
    let service = ReplicatedRedis::start();
    for url in [
        format!("{plain}?sharded=true"),
        format!("{plain}?sharded=false&protocol=resp2"),
        format!(" \"{plain}\"\n"),
        format!("{}&sentinelTls=false", service.url()),
    ] {
        let locks = builder().connect(&url).await?;
        assert_eq!(locks.lock("job").await?.release().await?, ReleaseOutcome::Released, "{url}");
    }
    let lifetime: u64 = server.cli(&["TTL", "job:{job}:fence"]).parse().expect("it expires");
    assert!((3600..=7201).contains(&lifetime), "{lifetime}");
    Ok(())
}

#[tokio::test]
async fn clusters() -> Result<(), LockError> {
    let cluster = Cluster::start();
    let [a, b, c] = [0, 1, 2].map(|node| format!("127.0.0.1:{}", cluster.nodes()[node].port()));
    let here = builder().connect(&format!("redis://{b}")).await?;
    let there = builder().connect(&format!("redis-cluster://{a}?node={b}&node={c}")).await?;
    let keys = cluster.key_on_each_primary("room");
    let set = here.acquire_all(keys.iter().map(String::as_str), &PATIENT).await?;
    for key in &keys {
        assert!(there.try_lock(key.as_str()).await?.is_none());
    }
    assert_eq!(set.release().await?, ReleaseOutcome::Released);
    for key in &keys {
        there.try_lock(key.as_str()).await?.expect("it is free").release().await?;
    }
    builder().connect_lazy(&format!("rediss-cluster://{a}?node={b}")).map(drop)
}

#[tokio::test]
async fn readers_and_permits() -> Result<(), LockError> {
    let server = RedisServer::start();
    let (here, there) =
        (builder().connect(&server.url()).await?, builder().connect(&server.url()).await?);

    let first: SharedGuard = here.acquire_read("doc", &PATIENT).await?;
    let second = there.try_acquire_read("doc", &PATIENT).await?.expect("readers overlap");
    assert!(there.try_lock("doc").await?.is_none());
    let Holder { kind, count, .. } = here.holder("doc").await?.expect("it is held");
    assert_eq!((kind, kind.to_string().as_str(), count), (LockKind::Read, "read", 2));
    first.extend(HOUR * 2).await?;
    assert!(first.remaining() > HOUR && first.waited() < HOUR && !first.is_lost());
    assert_eq!(first.key().as_str(), "doc");
    for reader in [first, second] {
        assert_eq!(reader.release().await?, ReleaseOutcome::Released);
    }
    let _writer = there.acquire("doc", &PATIENT).await?;
    assert_eq!(here.holder("doc").await?.map(|holder| holder.kind), Some(LockKind::Exclusive));

    let permit = here.acquire_permit("gateway", 2, &PATIENT).await?;
    let _other = there.try_acquire_permit("gateway", 2, &PATIENT).await?.expect("one is left");
    assert!(here.try_acquire_permit("gateway", 2, &PATIENT).await?.is_none());
    let none = here.acquire_permit("gateway", 0, &PATIENT).await;
    assert!(matches!(none, Err(LockError::InvalidPermits { permits: 0, .. })));
    there.force_release("gateway").await?.expect("it was held");
    assert!(permit.extend(HOUR * 2).await.is_err_and(|error| error.is_lost()));
    permit.lost().await;

    let LockStats { batches, batched, .. } = here.stats();
    assert!(batches <= batched);
    Ok(())
}

/// The names and values of these records are those that this release writes.
#[tokio::test]
async fn stored_records() -> Result<(), LockError> {
    const OWNER: &str = "cl2:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f2";
    const KEPT: &str = "cl0:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f20123456789abcdefk";
    let server = RedisServer::start();
    let store = |key, record: &str| server.cli(&["SET", key, record, "PX", "3600000"]);
    store("doc", &format!("cl3:r1,0, {OWNER}1s0=3600000"));
    store("barred", &format!("cl3:r1,3600000,{OWNER}3 {OWNER}2s0=3600000"));
    // The first permit has expired.
    store("gateway", &format!("cl3:p2,0, {OWNER}4s2=1000 {OWNER}5s2=3605000"));
    store("order:7", KEPT);
    let locks = builder().connect(&server.url()).await?;

    for (key, kind) in [("doc", LockKind::Read), ("gateway", LockKind::Permit)] {
        let holder = locks.holder(key).await?.expect("it is held");
        assert_eq!((holder.kind, holder.count), (kind, 1));
        assert_eq!(holder.process.as_deref(), Some("app-7.4242"));
        assert!(locks.try_lock(key).await?.is_none());
    }
    locks.try_acquire_read("doc", &PATIENT).await?.expect("readers overlap").release().await?;
    assert!(server.cli(&["GET", "doc"]).contains(&format!(" {OWNER}1s0=")));
    assert!(locks.try_acquire_read("barred", &PATIENT).await?.is_none());
    let _last = locks.try_acquire_permit("gateway", 2, &PATIENT).await?.expect("one is left");
    assert!(locks.try_acquire_permit("gateway", 2, &PATIENT).await?.is_none());

    let ticket: LockTicket = format!(" {KEPT} order:7\n").parse()?;
    assert_eq!(locks.adopt(&ticket, &PATIENT).await?.release().await?, ReleaseOutcome::Released);
    Ok(())
}

#[tokio::test]
async fn fenced_writes_in_a_session() -> Result<(), Box<dyn Error>> {
    let client = mongodb::Client::with_uri_str(MongoServer::start().uri()).await?;
    let name = format!("release-{}", std::process::id());
    let stock = client.database(&name).collection::<Document>("stock");
    let (item, restock) = (doc! { "_id": 1 }, doc! { "$inc": { "left": 1 } });
    let store = MemoryStore::new();
    let stale = builder().in_memory(store.clone())?.lock("item:1").await?;
    store.lose("item:1");
    let holder = builder().in_memory(store)?.lock("item:1").await?;

    let token = holder.token().as_i64();
    assert_eq!(FencingToken::try_from(token)?, holder.token());
    assert_eq!(token.to_string().parse::<FencingToken>()?, holder.token());
    let _: InvalidFencingToken = "none".parse::<FencingToken>().expect_err("it is no number");

    let fenced = holder.fenced(&stock).upsert(true);
    assert!(fenced.update_one(item.clone(), restock.clone()).await?);
    // The stand-in for MongoDB has no sessions.
    let hello = client.database("admin").run_command(doc! { "isMaster": 1 }).await?;
    if hello.contains_key("logicalSessionTimeoutMinutes") {
        let mut session = client.start_session().await?;
        let mut writer: FencedSession<'_, Document> = fenced.session(&mut session);
        let found = writer.find_one_and_update(item.clone(), doc! {}).await?;
        assert_eq!(found, Some(doc! { "_id": 1, "fence": token, "left": 1 }));
        assert!(writer.insert_one(&doc! { "_id": 2 }).await?);
        assert!(!writer.insert_one(&doc! { "_id": 2 }).await?);
        assert!(writer.update_one(doc! { "_id": 2 }, restock.clone()).await?);
        assert!(writer.delete_one(doc! { "_id": 2 }).await?);
    }
    let refused = stale.fenced(&stock).upsert(true).update_one(item, restock).await;
    assert!(matches!(refused, Err(FenceError::Stale { .. })), "{refused:?}");
    Ok(client.database(&name).drop().await?)
}

#[cache_lock(prefix = "plain", read, on_lost = "finish")]
fn plain() -> Result<u32, LockError> {
    Ok(7)
}

#[test]
fn threads() -> Result<(), LockError> {
    let locks: BlockingLockManager = LockManager::in_memory().blocking();
    let guard = locks.lock("plain")?;
    assert!(locks.try_lock("plain")?.is_none());
    assert!(locks.try_acquire_read("plain", &PATIENT)?.is_none());
    guard.release()?;
    let reader = locks.acquire_read("plain", &PATIENT)?;
    assert_eq!(locks.scope(plain)?, 7);
    assert_eq!(reader.release()?, ReleaseOutcome::Released);
    let permit = locks.acquire_permit("gateway", 1, &PATIENT)?;
    assert!(locks.try_acquire_permit("gateway", 1, &PATIENT)?.is_none());
    permit.release().map(drop)
}

#[cache_lock(prefix = "cart", key = "{id}", read, reentrant)]
async fn total(id: u64) -> Result<u32, LockError> {
    Ok(7)
}

#[cache_lock(prefix = "cart", key = "{id}", read, bind = share)]
async fn export(id: u64) -> Result<String, LockError> {
    Ok(format!("{}={}", share.key(), total(id).await?))
}

#[cache_lock(prefix = "cart", key = "{id}", reentrant, bind = lock)]
async fn add_item(id: u64) -> Result<FencingToken, LockError> {
    Ok(lock.token())
}

#[cache_lock(prefix = "cart", key = "{id}", bind = lock)]
async fn add_bundle(id: u64) -> Result<bool, LockError> {
    Ok(add_item(id).await? == lock.token() && total(id).await? == 7)
}

#[cache_lock(prefix = "cart", key = "{id}")]
async fn add_without_token(id: u64) -> Result<FencingToken, LockError> {
    add_item(id).await
}

#[cache_lock(prefix = "gateway", permits = limit, timeout = 0)]
async fn charge(limit: usize) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "seat", keys = [(row, from), (row, to)], bind = locks)]
async fn swap(row: &str, from: u32, to: u32) -> Result<Vec<String>, LockError> {
    Ok(locks.iter().map(|lock| lock.key().to_string()).collect())
}

#[tokio::test]
async fn attribute() -> Result<(), LockError> {
    let server = RedisServer::start();
    let locks = builder().connect(&server.url()).await?;
    let calls = async {
        assert_eq!(export(1).await?, "cart:1=7");
        assert!(add_bundle(1).await?);
        assert!(matches!(add_without_token(1).await, Err(LockError::NestedWithoutToken { .. })));
        let inner = async |_: &_| locks.run("cart:1", &PATIENT.reentrant(true), async |_| 7).await;
        assert_eq!(locks.run("cart:1", &PATIENT, inner).await??, 7);

        let _permit = locks.acquire_permit("gateway", 1, &PATIENT).await?;
        assert!(charge(1).await.is_err_and(|error| error.is_contended()));
        charge(2).await?;
        assert_eq!(swap("f", 2, 1).await?, ["seat:f:1", "seat:f:2"]);
        Ok(())
    };
    locks.scope(calls).await
}
