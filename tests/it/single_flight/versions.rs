//! Programs of different types or versions that share a key, as in a rolling deploy.

use std::sync::atomic::{AtomicUsize, Ordering};

use cache_lock::{LockManager, SingleFlight, SingleFlightError, single_flight::Recorded};
use tokio::time::sleep;

use super::{HOUR, Outcome, RECORDED, Work, call};
use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, on_each_store_but_quorum},
};

on_each_store_but_quorum!(
    cache_leaves_a_record_that_it_cannot_read,
    cache_leaves_a_stale_record_that_it_cannot_read,
    each_version_has_its_own_record,
    record_of_another_type_is_an_error,
    log_does_not_quote_record_of_another_type
);

simulated! {
    without_quorum:
        cache_records_once_the_other_record_has_expired,
        record_of_another_type_that_appears_during_the_wait_is_an_error;
}

/// The options from docs/single-flight.md.
const RATES: SingleFlight<Recorded> = SingleFlight::new().record(HOUR).repeatable().version(2);

const CACHE: SingleFlight<Recorded> = RECORDED.repeatable();

/// The other program, whose values are strings.
async fn text(
    locks: &LockManager,
    options: SingleFlight<Recorded>,
    computed: &AtomicUsize,
) -> String {
    let compute = async || {
        let number = computed.fetch_add(1, Ordering::SeqCst) + 1;
        Ok::<_, !>(format!("text {number}"))
    };
    locks.single_flight("room", &options, compute).await.expect("no error")
}

async fn record_is_left(store: &TestStore, options: SingleFlight<Recorded>) {
    let texts = AtomicUsize::new(0);
    let numbers = Work::that_is_done();
    let (old, new) = (store.manager().await, store.manager().await);
    for number in 1..=10 {
        assert_eq!(text(&old, options, &texts).await, "text 1");
        assert_eq!(call(new.clone(), options, numbers.clone()).await.ok(), Some(number));
    }

    // The first record is left alone, so another old process finds it.
    assert_eq!(text(&store.manager().await, options, &texts).await, "text 1");
    if let Some(server) = store.server() {
        assert_eq!(server.cli(&["GET", "room:{room}:result"]), "\"text 1\"");
    }
}

async fn cache_leaves_a_record_that_it_cannot_read(store: TestStore) {
    record_is_left(&store, CACHE).await;
}

async fn cache_leaves_a_stale_record_that_it_cannot_read(store: TestStore) {
    record_is_left(&store, CACHE.stale(HOUR)).await;
}

#[track_caller]
fn assert_is_unreadable(outcome: Outcome) {
    let Err(SingleFlightError::Lock(error)) = outcome else { panic!("{outcome:?}") };

    assert!(!error.is_retryable() && error.may_have_taken_effect(), "{error}");
    assert_eq!(error.key().map(ToString::to_string).as_deref(), Some("room"));
    for text in [error.to_string(), format!("{error:?}")] {
        assert!(text.contains("`version`") && !text.contains("text 1"), "{text}");
    }
}

async fn record_of_another_type_is_an_error(store: TestStore) {
    let texts = AtomicUsize::new(0);
    let (old, new) = (store.manager().await, store.manager().await);
    text(&old, RECORDED, &texts).await;

    let work = Work::that_is_done();
    assert_is_unreadable(call(new.clone(), RECORDED, work.clone()).await);
    assert_is_unreadable(call(new.clone(), RECORDED.stale(HOUR), work.clone()).await);
    assert_is_unreadable(
        new.single_flight_fenced("room", &RECORDED, async |_| work.compute().await).await,
    );
    assert_eq!(work.begun(), 0);

    // These are the remedies that the error names.
    assert_eq!(text(&new, RECORDED, &texts).await, "text 1");
    assert_eq!(call(new.clone(), RECORDED.version(1), work.clone()).await.ok(), Some(1));
    assert_eq!(call(new, CACHE, work).await.ok(), Some(2));
}

async fn record_of_another_type_that_appears_during_the_wait_is_an_error(store: TestStore) {
    let (old, new) = (store.manager().await, store.manager().await);
    let work = Work::that_is_done();

    let slow = async || {
        sleep(ms(500)).await;
        Ok::<_, !>("text 1".to_owned())
    };
    let waiting = async {
        sleep(ms(100)).await;
        call(new, RECORDED, work.clone()).await
    };
    let (_, outcome) = tokio::join!(biased; old.single_flight("room", &RECORDED, slow), waiting);

    assert_is_unreadable(outcome);
    assert_eq!(work.begun(), 0);
    drop(old.acquire("room", &PATIENT.timeout(ms(100))).await.expect("the lock was released"));
}

async fn log_does_not_quote_record_of_another_type(store: TestStore) {
    let log = Log::record();
    let locks = store.manager().await;
    let secret = async || Ok::<_, !>("sk_live_1".to_owned());
    locks.single_flight("token", &CACHE, secret).await.expect("no error");

    let number = async || Ok::<_, !>(7);
    locks.single_flight("token", &CACHE, number).await.expect("no error");

    let warnings = log.matching(|record| {
        record.field("key") == "token" && record.field("error").contains("has another type")
    });
    assert!(!warnings.is_empty());
    for warning in warnings {
        assert!(warning.field("error").contains("(a data error at line 1"), "{warning:?}");
        assert!(!format!("{warning:?}").contains("sk_live"), "{warning:?}");
    }
}

async fn cache_records_once_the_other_record_has_expired(store: TestStore) {
    let texts = AtomicUsize::new(0);
    let old = store.manager().await;
    let new = store.manager().await;
    text(&old, SingleFlight::new().record(ms(500)), &texts).await;

    let work = Work::that_is_done();
    assert_eq!(call(new.clone(), CACHE, work.clone()).await.ok(), Some(1));

    sleep(ms(500)).await;
    assert_eq!(call(new.clone(), CACHE, work.clone()).await.ok(), Some(2));

    // The record is now the new program's.
    let other = store.manager().await;
    assert_eq!(call(other, RECORDED, work.clone()).await.ok(), Some(2));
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
