//! Options that a manager has for all locks of a prefix.

use std::{assert_matches, time::Duration};

use cache_lock::{
    LockError, LockManager, LockOptions, MemoryStore, SingleFlight, SingleFlightError,
};
use tokio::time::Instant;

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, on_each_store},
    timing::round_trip,
};

on_each_store!(longest_prefix_sets_the_lease, lock_waits_and_try_lock_does_not);

simulated! {
    each_store: timeout_of_prefix_bounds_each_kind_of_wait;
}

const NONE: LockOptions = LockOptions::new();

const fn hours(hours: u64) -> Duration {
    Duration::from_secs(hours * 3600)
}

async fn longest_prefix_sets_the_lease(store: TestStore) {
    let builder = LockManager::builder()
        .expire(hours(1))
        .options_for("room", NONE.expire(hours(2)))
        .options_for("room:eu", NONE.expire(hours(3)));
    let locks = store.build(builder).await;
    for (key, options, expected) in [
        ("rooms:1", NONE, 1),
        ("room", NONE, 2),
        ("room:us:1", NONE, 2),
        ("room:eu:1", NONE, 3),
        ("room:eu:2", NONE.expire(hours(4)), 4),
    ] {
        let _guard = locks.acquire(key, &options).await.expect("free");
        let holder = locks.holder(key).await.expect("no failure").expect("held");
        let remaining = holder.remaining.expect("it expires");
        assert_eq!((remaining + hours(1) / 2).as_secs() / 3600, expected, "{key}");
    }
}

/// With the manager's own timeout each call would hang.
async fn timeout_of_prefix_bounds_each_kind_of_wait(store: TestStore) {
    let soon = NONE.timeout(ms(50));
    let builder = LockManager::builder().timeout(hours(1)).options_for("room", soon);
    let here = store.build(builder).await;
    let there = store.manager().await;
    let _taken = there.acquire("room:1", &PATIENT).await.expect("free");

    let assert_timed_out = |start: Instant| {
        // One last request may follow the timeout.
        let waited = start.elapsed();
        assert!((ms(50)..=ms(50) + round_trip(&store)).contains(&waited), "{waited:?}");
    };

    let start = Instant::now();
    assert!(here.acquire("room:1", &NONE).await.expect_err("taken").is_contended());
    assert_timed_out(start);

    let start = Instant::now();
    assert!(here.acquire_all(["room:1", "room:2"], &NONE).await.expect_err("taken").is_contended());
    assert_timed_out(start);

    let start = Instant::now();
    let flight = SingleFlight::new();
    let computed = here.single_flight("room:1", &flight, async || Ok::<_, ()>(1)).await;
    assert_matches!(computed, Err(SingleFlightError::Lock(LockError::Contended { .. })));
    assert_timed_out(start);
}

/// With the manager's timeout `try_lock` would hang, and without it `lock` would fail.
async fn lock_waits_and_try_lock_does_not(store: TestStore) {
    let builder = LockManager::builder().timeout(hours(1));
    let locks = store.build(builder.options_for("room", NONE.expire(hours(2)))).await;
    let first = locks.try_lock("room:1").await.expect("no failure").expect("free");
    assert!(locks.try_lock("room:1").await.expect("no failure").is_none());

    let (second, released) = tokio::join!(biased; locks.lock("room:1"), first.release());
    released.expect("no failure");
    let _second = second.expect("the first holder released the lock");
    let holder = locks.holder("room:1").await.expect("no failure").expect("held");
    assert!(holder.remaining > Some(hours(1)), "the prefix sets the lease");
}

#[test]
fn pattern_in_place_of_a_prefix_is_refused() {
    for prefix in ["suite:*", "suite*", "*", "suite:{id}"] {
        let error = build(&[(prefix, NONE)]).expect_err(prefix);
        assert_matches!(error, LockError::InvalidName { option: "options_for", .. }, "{error}");
        assert!(error.to_string().contains("literal prefix"), "{error}");
    }
}

#[tokio::test]
async fn prefix_that_ends_in_a_colon_is_taken_literally() {
    for (prefix, key) in [("suite:{eu}:", "suite:{eu}:1"), ("a*:", "a*:1"), ("{eu}:a", "{eu}:a:1")]
    {
        let locks = build(&[(prefix, NONE.expire(hours(2)))]).expect(prefix);

        let _guard = locks.lock(key).await.expect("it is free");
        let holder = locks.holder(key).await.expect("no failure").expect("held");
        assert!(holder.remaining > Some(hours(1)), "{prefix}");
    }
}

const HOLDS: LockOptions = NONE.hold_at_least(hours(1));

fn build(calls: &[(&str, LockOptions)]) -> Result<LockManager, LockError> {
    let mut builder = LockManager::builder();
    for (prefix, options) in calls {
        builder = builder.options_for(prefix, *options);
    }
    builder.in_memory(MemoryStore::new())
}

#[test]
fn options_that_drop_hold_at_least_are_refused() {
    let other = NONE.expire(hours(2));

    for (calls, named) in [
        (&[("job", HOLDS), ("job:", other)][..], "`job`"),
        (&[("job", HOLDS), ("job", other), ("job", other)], "`job`"),
        (&[("job", HOLDS), ("job:eu:mail", other)], "`job:eu:mail`"),
        (&[("job:mail", other), ("job", HOLDS)], "`job:mail`"),
    ] {
        let error = build(calls).expect_err("a job would run twice");
        assert_matches!(error, LockError::InvalidOption { option: "hold_at_least", .. });
        assert!(error.to_string().contains(named) && error.to_string().contains("zero"), "{error}");
    }
}

#[tokio::test]
async fn options_that_set_their_own_hold_at_least_are_accepted() {
    let frees = NONE.hold_at_least(Duration::ZERO);

    for (calls, is_kept) in [
        (&[("job", NONE), ("job", HOLDS)][..], true),
        (&[("job", HOLDS), ("job:mail", HOLDS.expire(hours(2)))], true),
        (&[("job", NONE), ("job:mail", HOLDS)], true),
        (&[("job", HOLDS), ("jobs", NONE)], true),
        (&[("job", HOLDS), ("job", frees)], false),
        (&[("job", HOLDS), ("job:mail", frees), ("job:mail:1", NONE)], false),
    ] {
        let locks = build(calls).expect("nothing is dropped by accident");
        locks.run("job:mail:1", &NONE, async |_| ()).await.expect("it is free");

        let again = locks.try_lock("job:mail:1").await.expect("no failure");
        assert_eq!(again.is_none(), is_kept, "{calls:?}");
    }
}
