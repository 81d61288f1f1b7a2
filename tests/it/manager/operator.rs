//! Inspecting a lock's holder, and releasing a lock by force.

use std::{ops::ControlFlow, time::Duration};

use cache_lock::{LockError, LockOptions, LostReason};
use test_support::eventually;

use crate::common::{
    simulated::simulated,
    store::{ONCE, PATIENT, TestStore, on_each_store, release},
};

/// Renewed often, so that the holder soon notices a forced release.
const WATCHED: LockOptions = PATIENT.expire(Duration::from_millis(600));

on_each_store!(
    holder_is_found,
    refusal_says_if_the_holder_is_here,
    callee_sees_that_its_lock_is_held,
    leader_is_followed
);

simulated! {
    [redis]: holder_is_not_here_after_another_manager_has_taken_over;
    without_quorum: lock_is_taken_away_from_its_holder;
    each_store: leader_that_lost_its_lock_stands_again;
}

async fn holder_is_found(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    assert_eq!(here.holder("job").await.expect("no failure"), None);
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    for (locks, is_here) in [(&here, true), (&there, false)] {
        let holder = locks.holder("job").await.expect("no failure").expect("it is held");
        assert_eq!(holder.is_here, is_here);
        assert!(holder.remaining.expect("it expires") > Duration::from_secs(10), "{holder:?}");
        if !store.is_in_memory() {
            let process = holder.process.expect("it is a manager's");
            assert!(process.ends_with(&format!(".{}", std::process::id())), "{process}");
        }
    }
    release(guard).await;
    assert_eq!(here.holder("job").await.expect("no failure"), None);
    if let Some(server) = store.server() {
        for foreign in ["another library", "client:7:active", "cl2:\u{1b}[31m.1.x:y"] {
            server.cli(&["SET", "job", foreign]);
            let holder = here.holder("job").await.expect("no failure").expect("it is held");
            assert_eq!((holder.process, holder.remaining), (None, None), "{foreign:?}");
        }
    }
}

async fn refusal_says_if_the_holder_is_here(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let _guard = here.acquire("job", &PATIENT).await.expect("free");
    let mut keys = vec!["job"];
    let _reader = if store.is_quorum() {
        None
    } else {
        keys.push("page");
        Some(here.acquire_read("page", &PATIENT).await.expect("free"))
    };

    for key in keys {
        for (locks, expected) in [(&here, true), (&there, false)] {
            let error = locks.acquire(key, &ONCE).await.expect_err("it is held");
            let LockError::Contended { is_here, .. } = error else { panic!("{error}") };
            assert_eq!(
                [is_here, error.to_string().contains("this process")],
                [expected; 2],
                "{error}"
            );
        }
    }
}

async fn lock_is_taken_away_from_its_holder(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    assert_eq!(there.force_release("job").await.expect("no failure"), None);

    let guard = here.acquire("job", &WATCHED).await.expect("free");
    let waiter = tokio::spawn({
        let there = there.clone();
        async move { there.acquire("job", &PATIENT).await.expect("it is taken away") }
    });
    eventually("it waits", || there.in_hand().keys == 1).await;

    let number = there.force_release("job").await.expect("no failure").expect("it was held");
    let next = waiter.await.expect("no panic");
    assert!(guard.token() < number && number < next.token(), "{number} after {guard:?}, {next:?}");
    assert_eq!(guard.lost().await, LostReason::Gone);
    assert!(!next.is_lost());

    drop(guard);
    release(next).await;
}

async fn callee_sees_that_its_lock_is_held(store: TestStore) {
    let locks = store.manager().await;
    let is_held = async |key: &str| {
        let (locks, key) = (locks.clone(), key.to_owned());
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| locks.assert_held(key))).is_ok()
    };
    assert!(!is_held("job").await);
    let inner = async |_: &_| (is_held("job").await, is_held("task").await, is_held("other").await);
    let outer = async |_: &_| locks.run("task", &PATIENT, inner).await;
    let held = locks.run("job", &PATIENT, outer).await.expect("free").expect("free");
    assert_eq!(held, (true, true, false));
}

/// Each candidate leads for some terms, one at a time.
async fn leader_is_followed(store: TestStore) {
    let managers = [store.manager().await, store.manager().await, store.manager().await];
    let candidates = managers.map(|locks| {
        tokio::spawn(async move {
            let (mut terms, mut last) = (0, 0);
            let led = locks.lead("scheduler", &PATIENT, async move |lock| {
                assert!(lock.token().as_i64() > last);
                (terms, last) = (terms + 1, lock.token().as_i64());
                tokio::task::yield_now().await;
                if terms < 3 { ControlFlow::Continue(()) } else { ControlFlow::Break(last) }
            });
            led.await.expect("it leads in the end")
        })
    });
    let mut last = Vec::new();
    for candidate in candidates {
        last.push(candidate.await.expect("no panic"));
    }
    last.sort_unstable();
    last.dedup();
    assert_eq!(last.len(), 3, "each term has its number");
}

async fn leader_that_lost_its_lock_stands_again(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;

    let mut terms = 0;
    let led = here.lead("scheduler", &WATCHED, async |_| {
        terms += 1;
        if terms == 1 {
            there
                .force_release("scheduler")
                .await
                .expect("the store replies")
                .expect("it was held");
            std::future::pending::<()>().await;
        }
        ControlFlow::Break(())
    });
    led.await.expect("it leads again");
    assert_eq!(terms, 2);
}

async fn holder_is_not_here_after_another_manager_has_taken_over(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let hold_each_kind = async |locks: &cache_lock::LockManager| {
        let alone = locks.acquire("alone", &PATIENT).await.expect("free");
        let read = locks.acquire_read("read", &PATIENT).await.expect("free");
        (alone, read, locks.acquire_permit("permit", 2, &PATIENT).await.expect("free"))
    };

    let _stale = hold_each_kind(&here).await;
    store.server().expect("it is one").cli(&["FLUSHALL"]);
    let _current = hold_each_kind(&there).await;

    for key in ["alone", "read", "permit"] {
        for (locks, is_here) in [(&here, false), (&there, true)] {
            let holder = locks.holder(key).await.expect("no failure").expect("it is held");
            assert_eq!(holder.is_here, is_here, "{key}");
        }
    }
}
