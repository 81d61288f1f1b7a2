//! G12: a namespace covers all records of a manager, and appears nowhere in its API.

use std::assert_matches;

use cache_lock::{
    Contention, LockError, LockManager, LockManagerBuilder, LockOptions, LockTicket, LostReason,
    MemoryStore,
};
use test_support::{LONG_LEASE, RedisServer, eventually, quorum_url, wait_until};

use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, guarded, loss, on_each_store, release},
};

on_each_store!(
    namespaces_exclude_only_themselves,
    lease_is_renewed_and_can_be_taken_away,
    set_waits_for_its_last_lock;
    without_quorum:
    ticket_is_adopted_only_in_its_namespace,
);

simulated! {
    alone: cached_value_is_reported_as_other_data;
}

fn within(namespace: &str) -> LockManagerBuilder {
    LockManager::builder().expire(LONG_LEASE).namespace(namespace)
}

async fn namespaces_exclude_only_themselves(store: TestStore) {
    let (here, same) =
        (store.build(within("shop:locks")).await, store.build(within("shop:locks:")).await);
    let (staging, plain) = (store.build(within("staging")).await, store.build(within("")).await);
    for key in ["job", "user:7", "{eu}:user:7"] {
        let guard = here.acquire(key, &ONCE).await.expect("free");
        assert_eq!(guard.key().as_str(), key);
        let error = same.acquire(key, &ONCE).await.expect_err("taken");
        assert!(
            error.is_contended() && error.to_string().starts_with(&format!("lock `{key}`")),
            "{error}"
        );
        if !store.is_quorum() {
            assert!(same.acquire_read(key, &ONCE).await.expect_err("taken").is_contended());
        }
        assert!(same.holder(key).await.expect("no failure").is_some());
        for other in [&staging, &plain] {
            assert_eq!(other.holder(key).await.expect("no failure"), None);
            release(other.acquire(key, &ONCE).await.expect("another lock")).await;
        }
        // A release without namespaces can join by writing the whole name.
        assert!(plain.try_lock(format!("shop:locks:{key}")).await.expect("no failure").is_none());
        release(guard).await;
        release(same.acquire(key, &PATIENT).await.expect("released")).await;
    }
}

async fn ticket_is_adopted_only_in_its_namespace(store: TestStore) {
    let (web, worker) = (store.build(within("shop")).await, store.build(within("shop")).await);
    let guard = web.acquire("order:7", &PATIENT).await.expect("free");
    let text = guard.into_ticket().await.expect("no failure").to_string();
    assert!(text.ends_with(" order:7"), "{text}");
    let ticket: LockTicket = text.parse().expect("a ticket");
    let elsewhere = store.manager().await.adopt(&ticket, &PATIENT).await.expect_err("no such lock");
    assert_eq!(loss(&elsewhere), Some(LostReason::TicketOver));
    release(worker.adopt(&ticket, &PATIENT).await.expect("it is kept")).await;
    release(web.acquire("order:7", &PATIENT).await.expect("released")).await;
}

async fn lease_is_renewed_and_can_be_taken_away(store: TestStore) {
    let (here, operator) = (store.build(within("shop")).await, store.build(within("shop")).await);
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    guard.extend(LONG_LEASE * 2).await.expect("it is held");
    let holder = operator.holder("job").await.expect("no failure").expect("held");
    assert!(holder.remaining > Some(LONG_LEASE), "{holder:?}");
    operator.force_release("job").await.expect("the store replies").expect("it was held");
    let error = guard.extend(LONG_LEASE * 3).await.expect_err("taken away");
    assert_eq!((loss(&error), error.key()), (Some(LostReason::Gone), Some(&"job".into())));
}

async fn set_waits_for_its_last_lock(store: TestStore) {
    let (here, there) = (store.build(within("shop")).await, store.build(within("shop")).await);
    let keys = ["{eu}:1", "{eu}:2", "{eu}:3"];
    let taken = there.acquire(keys[2], &PATIENT).await.expect("free");
    assert!(here.acquire_all(keys, &ONCE).await.expect_err("one is taken").is_contended());
    let (set, ()) = tokio::join!(here.acquire_all(keys, &PATIENT), release(taken));
    assert!(set.expect("released").guard(keys[0]).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_acl_pattern_covers_every_record_and_pushes_arrive() {
    let server = RedisServer::builder()
        .user("app", "word", "~shop:locks:* resetchannels &cl2:* +@all")
        .start();
    let connect =
        async || within("shop:locks").connect(&server.url_of_user("app")).await.expect("it runs");
    let (here, there) = (connect().await, connect().await);
    server.cli(&["SET", "user:7", "cached"]);
    let guard = here.acquire("user:7", &PATIENT).await.expect("the cached value is no lock");
    let _permit = here.acquire_permit("gateway", 2, &PATIENT).await.expect("free");
    for (locks, computed) in [(&here, 1), (&there, 2)] {
        let flight = cache_lock::SingleFlight::new().record(LONG_LEASE).version(2);
        let value =
            locks.single_flight("rates", &flight, async || Ok::<_, LockError>(computed)).await;
        assert_eq!(value.expect("no failure"), 1);
    }
    let waiter = tokio::spawn(async move { (there.acquire("user:7", &PATIENT).await, there) });
    wait_until("it is listed", || {
        server.cli(&["ZCARD", "shop:locks:user:{shop:locks:user:7}:waiting"]) == "1"
    });
    release(guard).await;
    let (next, _there) = guarded(waiter).await.expect("no panic");
    // The lease outlasts the test, so only a push can report this loss.
    here.force_release("user:7").await.expect("no failure").expect("it was held");
    assert_eq!(guarded(next.expect("released").lost()).await, LostReason::Gone);
    assert_eq!(server.cli(&["GET", "user:7"]), "cached");
    let refusals = server.cli(&["ACL", "LOG"]);
    assert!(!["user:7", "gateway", "rates"].iter().any(|key| refusals.contains(key)), "{refusals}");
}

async fn cached_value_is_reported_as_other_data() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    server.cli(&["SET", "user:7", "{\"name\": \"Ann\"}", "EX", "3600"]);

    for options in [ONCE, PATIENT.timeout(ms(300))] {
        let unfenced = locks.acquire_unfenced("user:7", &options).await.expect_err("taken");
        for error in [unfenced, locks.acquire_read("user:7", &options).await.expect_err("taken")] {
            assert_matches!(error, LockError::Contended { cause: Contention::ForeignValue, .. });
            assert!(error.to_string().contains("the key holds other data"), "{error}");
        }
    }

    // The holder of a ticket's lock grants it to no one, but is not foreign.
    let ticket = locks.lock("order").await.expect("free").into_ticket().await.expect("no failure");
    let _adopted = locks.adopt(&ticket, &PATIENT).await.expect("it is kept");
    let error = locks.acquire("order", &ONCE).await.expect_err("taken");
    assert_matches!(error, LockError::Contended { cause: Contention::Holder, .. });
}

#[tokio::test]
async fn simulated_loss_takes_the_key_without_its_namespace() {
    let store = MemoryStore::new();
    let locks = within("shop").in_memory(store.clone()).expect("valid");
    let guard = locks.acquire("job", &LockOptions::new()).await.expect("free");
    store.lose("job");
    assert!(guard.is_lost() && store.is_empty());
}

#[test]
fn invalid_namespace_is_explained() {
    for (namespace, advice) in [
        ("::", "only of colons"),
        ("{shop}", "braces"),
        ("shop:*", "ACL patterns"),
        ("my shop", "no spaces"),
        ("shop\n", "line break"),
        (&"x".repeat(129), "at most 128"),
    ] {
        let error =
            within(namespace).in_memory(MemoryStore::new()).expect_err(namespace).to_string();
        assert!(error.starts_with("`namespace` is invalid") && error.contains(advice), "{error}");
    }
    within(&"x".repeat(128)).in_memory(MemoryStore::new()).expect("the longest one");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_release_is_logged_without_the_namespace() {
    let log = Log::record();
    let servers = [(); 3].map(|()| RedisServer::start());
    let quorum = quorum_url(servers.iter().map(RedisServer::port), "0");

    let mut held = Vec::new();
    for (url, key) in [(servers[0].url(), "unreleased:single"), (quorum, "unreleased:quorum")] {
        let locks = within("shop").connect(&url).await.expect("it runs");
        held.push((key, locks.lock(key).await.expect("it is free"), locks));
    }
    servers.iter().for_each(RedisServer::kill);

    for (key, guard, _locks) in held {
        guard.release().await.expect_err("the servers are dead");
        eventually("the warning has the key", || {
            let records = log.about(&key.into());
            records.iter().any(|record| record.message() == "lock not released yet; trying again")
        })
        .await;
    }
}
