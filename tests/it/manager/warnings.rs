//! The warnings for a dropped body, and for a server that may evict locks.

use std::{future::pending, ops::ControlFlow};

use cache_lock::{LockError, LockGuard, LockManager, MemoryStore, cache_lock};
use test_support::{Data, Proxy, RedisBuilder, RedisServer, Verdict};
use tokio::time::{sleep, timeout};

use crate::common::{
    log::{Log, Record},
    poll::assert_pending,
    simulated::{ms, simulated},
    store::{PATIENT, release},
};

simulated! {
    alone:
        dropped_body_is_reported_once_for_each_prefix,
        harmless_or_intended_drop_is_not_reported,
        eviction_is_reported_once,
        probe_works_without_info,
        unreadable_policy_is_reported_only_by_a_running_manager_that_relies_on_it,
        server_that_cannot_evict_is_not_reported;
}

fn warnings(log: &Log, name: &str) -> Vec<Record> {
    log.matching(|record| record.field("warning") == format!("{name:?}"))
}

/// Calls a function with these arguments of the attribute, and drops the call while its body waits.
macro_rules! disconnect {
    ($($arguments:tt)+) => {{
        #[cache_lock($($arguments)+)]
        async fn hang(items: Vec<u8>) -> Result<Vec<u8>, LockError> {
            pending::<()>().await;
            Ok(items)
        }

        timeout(ms(10), hang(vec![1])).await.expect_err("it never ends");
        sleep(ms(10)).await;
    }};
}

async fn dropped_body_is_reported_once_for_each_prefix() {
    let log = Log::record();
    let _entered = LockManager::in_memory().enter();

    disconnect!(prefix = "stock", key = "1");
    disconnect!(prefix = "stock", key = "2");
    disconnect!(prefix = "group", combine = items);
    disconnect!(prefix = "set", keys = [1, 2]);
    disconnect!(prefix = "gate", permits = 1, on_lost = "finish");
    disconnect!(exact_key = "JOB_1");
    disconnect!(exact_key = "JOB_2");

    let warnings = warnings(&log, "body_dropped");
    let keys = Vec::from_iter(warnings.iter().map(|warning| warning.field("key")));
    assert_eq!(keys, ["stock:1", "group", "set:1", "gate", "JOB_1"]);
    for words in [
        "stays held for 1 s",
        "`FinishBodiesLayer`",
        "`on_drop = \"finish\"`",
        "`on_drop = \"cancel\"`",
    ] {
        assert!(warnings[0].message().contains(words), "{words}");
    }

    // A permit has no delay.
    assert!(warnings[3].message().contains("can arrive after the release. In a web service"));
}

async fn harmless_or_intended_drop_is_not_reported() {
    let log = Log::record();
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("the settings are valid");
    let _entered = locks.enter();

    disconnect!(prefix = "a", on_drop = "cancel");
    disconnect!(prefix = "b", on_drop = "cancel", combine = items, options = PATIENT);
    disconnect!(prefix = "c", on_drop = "finish");
    disconnect!(prefix = "d", read);
    disconnect!(prefix = "e", on_drop = "delay");

    let guard = locks.lock("taken").await.expect("it is free");
    disconnect!(prefix = "taken");
    drop(guard);

    locks.run("ended", &PATIENT, async |_| sleep(ms(1)).await).await.expect("it is free");

    // A loss has its own warning, even if it concerns only the last lock of a set.
    #[cache_lock(prefix = "lost", keys = [1, 2])]
    async fn lose(store: &MemoryStore) -> Result<(), LockError> {
        store.lose("lost:2");
        pending().await
    }
    lose(&store).await.expect_err("it is lost");

    locks.shutdown().await;
    let warnings = warnings(&log, "body_dropped");
    assert!(warnings.is_empty(), "{warnings:?}");
}

/// A test server needs `INFO` to start, so the probe calls an unknown command instead.
async fn probe_works_without_info() {
    let log = Log::record();
    let server = cache().user("app", "word", "~* &* +@all -time").start();
    let proxy = Proxy::with_rule(server.port(), |words, _| match words.first() {
        Some(name) if name == "EVAL" || name == "INFO" => {
            Verdict::Instead(words.iter().map(|word| word.replace("INFO", "MISSING")).collect())
        }
        _ => Verdict::Pass,
    });

    let url = format!("redis://app:word@127.0.0.1:{}", proxy.port());
    LockManager::connect(&url).await.expect("it runs");

    assert_eq!(warnings(&log, "eviction").len(), 0);
    assert_eq!(warnings(&log, "no_fencing").len(), 1);
}

fn cache() -> RedisBuilder {
    RedisServer::builder().config("maxmemory", "100mb").config("maxmemory-policy", "volatile-lru")
}

async fn eviction_is_reported_once() {
    let log = Log::record();
    let server = cache().start();

    let allowing = LockManager::builder().allow_eviction(true);
    let locks = allowing.connect(&server.url()).await.expect("it runs");
    let [warning] = &warnings(&log, "eviction")[..] else { panic!("there is one warning") };
    for victim in ["held locks", "recorded values"] {
        assert!(warning.message().contains(victim), "{}", warning.message());
    }

    server.restart(Data::Keep);
    release(locks.lock("job").await.expect("it reconnects")).await;
    assert_eq!(warnings(&log, "eviction").len(), 1);
}

async fn unreadable_policy_is_reported_only_by_a_running_manager_that_relies_on_it() {
    let log = Log::record();
    let server = RedisServer::builder().user("app", "word", "~* &* +@all").start();
    let url = server.url_of_user("app");
    let running = LockManager::connect(&url).await.expect("it runs");

    server.cli(&["ACL", "SETUSER", "app", "-info"]);
    LockManager::builder().allow_eviction(true).connect(&url).await.expect("it is allowed");
    assert_eq!(warnings(&log, "eviction").len(), 0);

    server.cli(&["CLIENT", "KILL", "USER", "app"]);
    release(running.lock("job").await.expect("it reconnects")).await;
    assert_eq!(warnings(&log, "eviction").len(), 1);
}

async fn server_that_cannot_evict_is_not_reported() {
    let log = Log::record();

    for builder in
        [cache().config("maxmemory", "0"), cache().config("maxmemory-policy", "noeviction")]
    {
        // The same probe finds that this user may not call TIME.
        let server = builder.user("app", "word", "~* &* +@all -time").start();
        let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it runs");
        assert!(locks.acquire_unfenced("job", &PATIENT).await.is_ok());
    }

    assert_eq!(warnings(&log, "eviction").len(), 0);
    assert_eq!(warnings(&log, "no_fencing").len(), 2);
}

#[tokio::test]
async fn campaigns_of_one_manager_for_one_key_cause_one_warning() {
    let log = Log::record();
    let warnings = || {
        let about_key = log.about(&"chair".into());
        about_key.iter().filter(|record| record.message().contains("`lead`")).count()
    };
    let campaign = |locks: &LockManager, key: &'static str| {
        let locks = locks.clone();
        let term = async |_: &LockGuard| pending::<ControlFlow<()>>().await;

        let mut campaign = Box::pin(async move { locks.lead(key, &PATIENT, term).await });
        assert_pending(&mut campaign);
        campaign
    };

    let locks = LockManager::in_memory();
    drop(campaign(&locks, "chair"));
    let _first = campaign(&locks, "chair");
    let _unrelated = [campaign(&locks, "deputy"), campaign(&LockManager::in_memory(), "chair")];
    assert_eq!(warnings(), 0);

    drop(campaign(&locks, "chair"));
    assert_eq!(warnings(), 1);

    let _further = [campaign(&locks, "chair"), campaign(&locks, "chair")];
    assert_eq!(warnings(), 1);
}
