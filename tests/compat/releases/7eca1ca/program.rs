//! A program written against release 7eca1ca. Never edit it: see ../README.md.

use std::{error::Error, time::Duration};

use cache_lock::{
    Contention, FenceError, Holder, LockError, LockManager, LockManagerBuilder, LockOptions,
    LockStats, LockTicket, ReleaseOutcome, cache_lock,
};
use test_support::RedisServer;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const PATIENT: LockOptions = LockOptions::new().timeout(MINUTE).expire(HOUR);
const ONCE: LockOptions = PATIENT.timeout(Duration::ZERO);

/// A manager with the label `pod 7.eu`, as its owner tokens name it.
const MANAGER: &str = "app-7.4242.5f0e3a9c1b2d4e68~pod~s7~deu";
/// A fencing token that is far ahead of any clock.
const FENCE: i64 = 8_000_000_000_000_000;

fn builder() -> LockManagerBuilder {
    LockManager::builder().attempt_timeout(MINUTE).expire(HOUR).cluster_refresh(MINUTE)
}

#[tokio::test]
async fn namespaces_and_labels() -> Result<(), Box<dyn Error>> {
    let server = RedisServer::start();
    let client = redis::Client::open(server.url())?;
    let here = builder().namespace("shop").label("pod 7.eu");
    let here = here.connect_to(client.get_connection_info()).await?;
    let there = builder().namespace("shop:").connect(&server.url()).await?;

    let guard = here.lock("room:1").await?;
    assert_eq!(guard.key().as_str(), "room:1");
    assert!(server.cli(&["GET", "shop:room:1"]).contains("~pod~s7~deu:"));
    let Err(LockError::Contended { label, cause, .. }) = there.acquire("room:1", &ONCE).await
    else {
        panic!("the lock is held")
    };
    assert_eq!(
        (label.as_deref().map(String::as_str), cause),
        (Some("pod 7.eu"), Contention::Holder)
    );
    assert!(builder().connect(&server.url()).await?.try_lock("room:1").await?.is_some());

    let _permit = here.acquire_permit("gateway", 1, &PATIENT).await?;
    let refused = there.acquire_permit("gateway", 1, &ONCE).await;
    assert!(matches!(refused, Err(LockError::Contended { cause: Contention::AllPermits(1), .. })));
    let invalid = builder().namespace("{shop}").connect_lazy(&server.url());
    assert!(matches!(invalid, Err(LockError::InvalidName { option: "namespace", .. })));
    Ok(())
}

/// The names and values of these records are those that this release writes.
#[tokio::test]
async fn stored_records() -> Result<(), LockError> {
    let server = RedisServer::start();
    let store = |key, record: &str| server.cli(&["SET", key, record, "PX", "3600000"]);
    let kept = format!("cl0:{MANAGER}:9d41c07be35a86f20123456789abcdefk");
    store("shop:room:1", &format!("cl2:{MANAGER}:9d41c07be35a86f21+"));
    store("shop:doc", &format!("cl3:r1,0, cl2:{MANAGER}:9d41c07be35a86f22s0=3600000"));
    store("shop:order:7", &kept);
    store("shop:order:{shop:order:7}:fence", &FENCE.to_string());
    let locks = builder().namespace("shop").connect(&server.url()).await?;

    for key in ["room:1", "doc"] {
        let Holder { process, label, .. } = locks.holder(key).await?.expect("the lock is held");
        assert_eq!((process.as_deref(), label.as_deref()), (Some("app-7.4242"), Some("pod 7.eu")));
        assert!(locks.try_lock(key).await?.is_none());
    }
    let ticket: LockTicket = format!("{kept} order:7").parse()?;
    assert!(locks.adopt(&ticket, &PATIENT).await?.token().as_i64() > FENCE);
    Ok(())
}

#[tokio::test]
async fn quorum_and_its_stored_records() -> Result<(), LockError> {
    let servers = [(); 3].map(|()| RedisServer::start());
    for server in &servers[..2] {
        server.cli(&["SET", "job", &format!("cl0:{MANAGER}:9d41c07be35a86f23"), "PX", "3600000"]);
        server.cli(&["SET", "room:{room:1}:fence", &FENCE.to_string()]);
    }
    let [a, b, c] = servers.each_ref().map(|server| format!("127.0.0.1:{}", server.port()));
    let url = format!("redis-quorum://{a}?node={b}&node={c}&restart_wait=0");
    let here = builder().connect(&url).await?;
    let urls = servers.iter().map(RedisServer::url);
    let there = builder().restart_wait(Duration::ZERO).connect_quorum(urls).await?;

    let holder = here.holder("job").await?.expect("a majority has the record");
    assert_eq!(holder.label.as_deref(), Some("pod 7.eu"));
    assert!(here.try_lock("job").await?.is_none());

    let guard = here.acquire("room:1", &PATIENT).await?;
    let first = guard.token();
    assert!(first.as_i64() > FENCE);
    assert!(there.try_lock("room:1").await?.is_none());
    assert_eq!(guard.release().await?, ReleaseOutcome::Released);
    assert!(there.acquire("room:1", &PATIENT).await?.token() > first);
    Ok(())
}

#[cache_lock(prefix = "stock", key = "{item}", combine = buyers, combine_at_most = 2, options = PATIENT)]
async fn sell(#[lock_shared] most: usize, item: u8, buyers: Vec<u8>) -> Result<Vec<u8>, LockError> {
    Ok(buyers.into_iter().take(most).map(|buyer| item + buyer).collect())
}

#[tokio::test]
async fn groups() -> Result<(), LockError> {
    let locks = LockManager::in_memory();
    let guard = locks.acquire("stock:10", &PATIENT).await?;
    let buy = |buyer| locks.scope(sell(2, 10, vec![buyer]));
    let (first, second, third, _) = tokio::join!(buy(1), buy(2), buy(3), guard.release());
    assert_eq!([first?, second?, third?], [[11], [12], [13]]);
    let LockStats { groups, group_items, .. } = locks.stats();
    assert_eq!((groups, group_items), (2, 3));

    let too_few = locks.scope(sell(0, 10, vec![1])).await;
    assert!(matches!(too_few, Err(LockError::GroupFailed { .. })), "{too_few:?}");
    Ok(())
}

#[test]
fn fence_errors_pass_through_the_driver() {
    let error: FenceError = mongodb::error::Error::custom(7_u8).into();
    assert_eq!(mongodb::error::Error::from(error).get_custom(), Some(&7_u8));
}
