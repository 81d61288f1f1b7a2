//! Programs of different types or versions that share a key, as in a rolling deploy.

use std::{
    convert::Infallible,
    sync::atomic::{AtomicUsize, Ordering},
};

use cache_lock::{LockManager, SingleFlight, single_flight::Recorded};
use tokio::time::sleep;

use super::{HOUR, RECORDED, Work, call};
use crate::common::{
    simulated::{ms, simulated},
    store::{TestStore, on_each_store_but_quorum},
};

on_each_store_but_quorum!(
    each_program_computes_once_beside_record_it_cannot_read,
    each_program_computes_once_beside_stale_record_it_cannot_read,
    each_version_has_its_own_record
);

simulated! {
    without_quorum: own_value_lasts_no_longer_than_record, own_value_lasts_no_longer_than_its_ttl;
}

/// The options from docs/single-flight.md.
const RATES: SingleFlight<Recorded> = SingleFlight::new().record(HOUR).version(2);

/// The other program, whose values are strings.
async fn text(
    locks: &LockManager,
    options: SingleFlight<Recorded>,
    computed: &AtomicUsize,
) -> String {
    let compute = async || {
        let number = computed.fetch_add(1, Ordering::SeqCst) + 1;
        Ok::<_, Infallible>(format!("text {number}"))
    };
    locks.single_flight("room", &options, compute).await.expect("no error")
}

async fn each_computes_once(store: &TestStore, options: SingleFlight<Recorded>) {
    let texts = AtomicUsize::new(0);
    let numbers = Work::that_is_done();
    let (old, new) = (store.manager().await, store.manager().await);
    for _ in 0..100 {
        assert_eq!(text(&old, options, &texts).await, "text 1");
        assert_eq!(call(new.clone(), options, numbers.clone()).await.ok(), Some(1));
    }
    assert_eq!((texts.load(Ordering::SeqCst), numbers.begun()), (1, 1));
    // The first record is left alone, so another old process finds it.
    assert_eq!(text(&store.manager().await, options, &texts).await, "text 1");
    if let Some(server) = store.server() {
        assert_eq!(server.cli(&["GET", "room:{room}:result"]), "\"text 1\"");
    }
}

async fn each_program_computes_once_beside_record_it_cannot_read(store: TestStore) {
    each_computes_once(&store, RECORDED).await;
}

async fn each_program_computes_once_beside_stale_record_it_cannot_read(store: TestStore) {
    each_computes_once(&store, RECORDED.stale(HOUR)).await;
}

async fn own_value_lasts_no_longer_than_record(store: TestStore) {
    let texts = AtomicUsize::new(0);
    let old = store.manager().await;
    let new = store.manager().await;
    text(&old, SingleFlight::new().record(ms(500)), &texts).await;

    let work = Work::that_is_done();
    assert_eq!(call(new.clone(), RECORDED, work.clone()).await.ok(), Some(1));

    sleep(ms(500)).await;
    assert_eq!(call(new.clone(), RECORDED, work.clone()).await.ok(), Some(2));

    // The record is now the new program's.
    let other = store.manager().await;
    assert_eq!(call(other, RECORDED, work.clone()).await.ok(), Some(2));
}

async fn own_value_lasts_no_longer_than_its_ttl(store: TestStore) {
    let texts = AtomicUsize::new(0);
    let locks = store.manager().await;
    text(&locks, RECORDED, &texts).await;

    let work = Work::that_is_done();
    let brief = SingleFlight::new().record(ms(1));
    for number in 1..4 {
        assert_eq!(call(locks.clone(), brief, work.clone()).await.ok(), Some(number));

        sleep(ms(1)).await;
    }
}

async fn each_version_has_its_own_record(store: TestStore) {
    let texts = AtomicUsize::new(0);
    let numbers = Work::that_is_done();
    for _ in 0..3 {
        // One process computes for all processes of its version.
        let locks = store.manager().await;
        for _ in 0..3 {
            assert_eq!(text(&locks, RECORDED, &texts).await, "text 1");
            assert_eq!(call(locks.clone(), RATES, numbers.clone()).await.ok(), Some(1));
        }
    }
    assert_eq!((texts.load(Ordering::SeqCst), numbers.begun()), (1, 1));
    // Different versions do not share values of the same type either.
    assert_eq!(text(&store.manager().await, RECORDED.version(3), &texts).await, "text 2");
    if let Some(server) = store.server() {
        assert_eq!(server.cli(&["GET", "room:{room}:result"]), "\"text 1\"");
        assert_eq!(server.cli(&["GET", "room:{room}:v2:result"]), "1");
        assert_eq!(server.cli(&["GET", "room:{room}:v3:result"]), "\"text 2\"");
    }
}
