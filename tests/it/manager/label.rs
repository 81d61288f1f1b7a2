//! The label by which a manager is known as a holder.

use cache_lock::{LockError, LockManager, LockManagerBuilder, LockTicket, MemoryStore};
use test_support::{LONG_LEASE, RedisServer};

use crate::common::{
    store::{ONCE, PATIENT, TestStore, guarded, on_each_store, release},
    waiters::wait_until_listed,
};

on_each_store!(
    holder_and_error_report_the_label;
    without_quorum:
    shared_holder_reports_its_label,
);

/// It has every character that delimits something in a record.
const LABEL: &str = "café, a+b=c at 10.0.0.7:80 ~%1";

fn labelled(label: &str) -> LockManagerBuilder {
    LockManager::builder().expire(LONG_LEASE).label(label)
}

async fn holder_and_error_report_the_label(store: TestStore) {
    let (here, there) = (store.build(labelled(LABEL)).await, store.build(labelled("")).await);
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    let holder = there.holder("job").await.expect("no failure").expect("held");
    assert_eq!(holder.label.as_deref(), Some(LABEL));
    let error = there.acquire("job", &ONCE).await.expect_err("taken");
    let LockError::Contended { label: Some(label), holder: process, .. } = &error else {
        panic!("{error:?}")
    };
    assert!(**label == LABEL && error.to_string().contains(LABEL), "{error}");
    assert_eq!(process.as_deref(), holder.process.as_deref());
    if store.is_quorum() {
        return;
    }

    let ticket = guard.into_ticket().await.expect("no failure").to_string();
    let _adopted =
        there.adopt(&ticket.parse().expect("a ticket"), &PATIENT).await.expect("it is kept");
    let adopter = here.holder("job").await.expect("no failure").expect("held");
    assert_eq!((adopter.label, adopter.process), (None, holder.process), "the same process");
}

async fn shared_holder_reports_its_label(store: TestStore) {
    let (here, there) = (store.build(labelled(LABEL)).await, store.manager().await);
    let mut permits = Vec::new();
    for _ in 0..2 {
        permits.push(here.acquire_permit("gateway", 2, &ONCE).await.expect("one is free"));
    }
    let holder = there.holder("gateway").await.expect("no failure").expect("held");
    assert_eq!((holder.label.as_deref(), holder.count), (Some(LABEL), 2));
    assert!(there.try_acquire_permit("gateway", 2, &ONCE).await.expect("no failure").is_none());
    permits.clear();
    release(there.acquire("gateway", &PATIENT).await.expect("released")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn longest_label_gets_pushes_and_fits_the_tickets_of_earlier_releases() {
    let server = RedisServer::start();
    let connect = async || labelled(&".".repeat(64)).connect(&server.url()).await.expect("it runs");
    let (here, there) = (connect().await, connect().await);
    let guard = here.acquire("room", &PATIENT).await.expect("free");
    let waiter = tokio::spawn(async move { (there.acquire("room", &PATIENT).await, there) });
    wait_until_listed(&server, 1).await;
    release(guard).await;
    let (next, _there) = guarded(waiter).await.expect("no panic");
    let next = next.expect("released");
    // The lease outlasts the test, so only a push can report this loss.
    here.force_release("room").await.expect("no failure").expect("it was held");
    guarded(next.lost()).await;

    let guard = here.acquire("room", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("no failure").to_string();
    let (record, _) = ticket.split_once(' ').expect("a record and a key");
    let (host, _) = record["cl0:".len()..].split_once('.').expect("a host");
    // Elsewhere the host may have 40 bytes, the process ID 10 digits, and the serial number, which
    // has 13 or 14 of its 16 digits, may have a suffix.
    let here = host.len() + std::process::id().to_string().len();
    assert!(record.len() - here + 40 + 10 + 4 <= 256, "{record}");
    assert!(ticket.parse::<LockTicket>().is_ok());
}

#[test]
fn invalid_label_is_explained_and_escaped() {
    for (label, advice) in [
        ("pod-7\n", "line break"),
        ("\u{1b}[2J", "only printable"),
        ("pod\u{202e}", "only printable"),
        (&"é".repeat(33), "at most 64 bytes"),
    ] {
        let error = labelled(label).in_memory(MemoryStore::new()).expect_err(label).to_string();
        assert!(error.starts_with("`label` is invalid") && error.contains(advice), "{error}");
        assert!(error.is_ascii() && !error.contains(char::is_control), "{error:?}");
    }
}
