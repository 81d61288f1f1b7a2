//! What a service needs when it replaces a hand-written lock; see `docs/migrating.md`.

use std::time::Duration;

use cache_lock::{LockError, LockManager, LockOptions, MemoryStore, cache_lock};
use test_support::RedisServer;
use tokio::time::{Instant, sleep};

use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, release},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] exact_key_and_set_nx_exclude_each_other,
        key_that_repeats_the_namespace_is_reported_once,
        #[cfg(feature = "heavy")] old_holder_brings_no_advice_to_change_the_key,
        #[cfg(feature = "heavy")] exact_keys_are_left_out_of_the_lock_order;
    each_store:
        unfenced_try_does_not_wait_and_leaves_no_record,
        endless_max_hold_ends_the_advice_to_set_one;
}

const OLD_KEY: &str = "lock:shop_17_pay_9";

fn old_code_gets_in(server: &RedisServer) -> bool {
    server.cli(&["SET", OLD_KEY, "old", "NX", "EX", "600"]) == "OK"
}

#[cache_lock(exact_key = format!("lock:{shop}_{payment}"), options = PATIENT)]
async fn pay(server: &RedisServer, shop: &str, payment: &str) -> Result<bool, LockError> {
    Ok(old_code_gets_in(server))
}

#[cache_lock(prefix = "lock", key = "{shop}_{payment}", bind = lock)]
async fn key_of_template(shop: &str, payment: &str) -> Result<String, LockError> {
    Ok(lock.key().to_string())
}

#[cfg(feature = "heavy")]
async fn exact_key_and_set_nx_exclude_each_other() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    assert!(old_code_gets_in(&server));

    let escaped = locks.scope(key_of_template("shop_17", "pay_9")).await;
    assert_eq!(escaped.expect("it is another lock"), "lock:shop%5F17_pay_9");

    let start = Instant::now();
    let old_code = async {
        sleep(ms(3000)).await;
        assert_eq!(server.cli(&["GETDEL", OLD_KEY]), "old");
    };
    let new_code = async {
        let has_overlapped = locks.scope(pay(&server, "shop_17", "pay_9")).await;
        assert!(!has_overlapped.expect("the lock is released"));
        assert!((ms(3000)..ms(3100)).contains(&start.elapsed()), "{:?}", start.elapsed());
    };

    tokio::join!(old_code, new_code);
    assert!(old_code_gets_in(&server));
}

async fn unfenced_try_does_not_wait_and_leaves_no_record(store: TestStore) {
    let locks = store.manager().await;
    let other = store.manager().await;
    let name = "JOB_7".to_owned();

    let guard = locks.try_acquire_unfenced(&name, &PATIENT).await.expect("the store runs");
    let guard = guard.expect("it is free");

    let start = Instant::now();
    let second = other.try_acquire_unfenced(guard.key(), &PATIENT).await;
    assert!(second.expect("the store runs").is_none());
    assert!(start.elapsed() < ms(20), "{:?}", start.elapsed());

    guard.release().await.expect("the store runs");
    if let Some(server) = store.server() {
        assert_eq!(server.cli(&["KEYS", "*JOB_7*"]), "");
    }
}

async fn endless_max_hold_ends_the_advice_to_set_one(store: TestStore) {
    let locks = store.manager().await;
    let usual = LockOptions::new().expire(ms(1000));

    for (options, expected) in [(usual, 2), (usual.max_hold(Duration::MAX), 0)] {
        let log = Log::record();
        let guard = locks.acquire("singleton", &options).await.expect("it is free");

        sleep(ms(25_000)).await;
        assert!(!guard.is_lost());
        assert_eq!(log.matching(|record| record.message().contains("`max_hold`")).len(), expected);

        release(guard).await;
    }
}

#[cache_lock(exact_key = key)]
async fn under<T>(key: &str, body: impl Future<Output = T>) -> Result<T, LockError> {
    Ok(body.await)
}

async fn key_that_repeats_the_namespace_is_reported_once() {
    let log = Log::record();
    let warnings = || log.matching(|record| record.field("warning").contains("suspicious_input"));
    let server = RedisServer::start();
    let locks = LockManager::builder().namespace("lock").connect(&server.url()).await;
    let _entered = locks.expect("the server runs").enter();

    let old_code = async || old_code_gets_in(&server);
    assert!(!under("shop_17_pay_9", old_code()).await.expect("it is free"));
    under("locker:1", async {}).await.expect("it is free");
    assert!(warnings().is_empty());

    assert!(under(OLD_KEY, old_code()).await.expect("it is free"));
    under("lock:other", async {}).await.expect("it is free");

    let [warning] = &warnings()[..] else { panic!("there is not exactly one warning") };
    assert!(warning.message().contains("`lock:lock:shop_17_pay_9`"));
}

#[cfg(feature = "heavy")]
async fn old_holder_brings_no_advice_to_change_the_key() {
    let server = RedisServer::start();
    let _entered = LockManager::connect(&server.url()).await.expect("the server runs").enter();
    assert!(old_code_gets_in(&server));
    server.cli(&["HSET", "of_redisson", "holder", "1"]);

    for key in [OLD_KEY, "of_redisson"] {
        let error = under(key, async {}).await.expect_err("it is held").to_string();
        assert!(error.contains("library") && !error.contains("namespace"), "{error}");
    }
}

#[cfg(feature = "heavy")]
async fn exact_keys_are_left_out_of_the_lock_order() {
    let log = Log::record();
    let locks = LockManager::builder().strict().in_memory(MemoryStore::new()).expect("it is valid");
    let _entered = locks.enter();
    let nest = async |outer: &str, inner: &str| {
        under(outer, under(inner, async {})).await.expect("it is free").expect("it is free");
    };

    nest("lock:user_1", "lock:order_5").await;
    nest("lock:order_5", "lock:payment_9").await;

    for id in 0..1100 {
        let user = format!("USER_{id}");
        let inside = locks.run("cart", &PATIENT, async |_| under(&user, async {}).await).await;
        inside.expect("it is free").expect("it is free");
        drop(under(&user, locks.lock("stock")).await.expect("it is free").expect("it is free"));
    }
    assert!(log.matching(|record| record.message().contains("lock order")).is_empty());
}
