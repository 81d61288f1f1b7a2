//! An error that arises inside a body reports that the body has run in part, since the body may
//! pass it on.

use std::{
    assert_matches,
    cell::{Cell, RefCell},
    ops::ControlFlow,
    time::Duration,
};

use cache_lock::{
    LockError, LockManager, LockOptions, MemoryStore, SingleFlight, SingleFlightError, cache_lock,
};

use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT},
};

simulated! {
    alone:
        contention_has_taken_effect_only_inside_a_body,
        outage_has_taken_effect_only_inside_a_body,
        each_kind_of_body_counts,
        caller_that_retries_charges_once,
        error_that_was_passed_on_is_not_retryable_in_a_later_body,
        nested_call_has_taken_effect_except_in_a_term,
        body_inside_a_term_counts,
        failure_of_a_guard_counts_inside_a_body;
}

const KEY: &str = "ledger";
const BRIEF: LockOptions = PATIENT.timeout(ms(50));

#[cache_lock(prefix = "ledger", with = locks, options = BRIEF)]
async fn post(locks: &LockManager) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "ledger", combine = items, with = locks, options = BRIEF)]
async fn post_all(#[lock_shared] locks: LockManager, items: Vec<u8>) -> Result<Vec<u8>, LockError> {
    Ok(items)
}

async fn fly(locks: &LockManager) -> Result<(), LockError> {
    let flight = SingleFlight::new().lock(BRIEF);
    let flown = locks.single_flight(KEY, &flight, async || Ok::<_, LockError>(())).await;
    flown.map_err(SingleFlightError::into_inner)
}

/// Makes each kind of call for [`KEY`], which must be unavailable.
async fn refusals(locks: &LockManager) -> Vec<LockError> {
    let results = [
        post(locks).await,
        post_all(locks.clone(), vec![1]).await.map(drop),
        locks.run(KEY, &BRIEF, async |_| ()).await,
        locks.acquire(KEY, &BRIEF).await.map(drop),
        locks.acquire_read(KEY, &BRIEF).await.map(drop),
        locks.acquire_permit(KEY, 2, &BRIEF).await.map(drop),
        locks.acquire_all(["account", KEY], &BRIEF).await.map(drop),
        fly(locks).await,
    ];
    results.into_iter().map(|result| result.expect_err("the lock is unavailable")).collect()
}

/// The enclosing body belongs to another manager.
async fn assert_effect_only_inside_a_body(locks: &LockManager, is_contended: bool) {
    let outside = refusals(locks).await;
    let other = LockManager::in_memory();
    let body = async |_: &_| {
        let errors = refusals(locks).await;
        assert!(errors.iter().all(LockError::is_retryable), "{errors:?}");
        errors
    };
    let inside = other.run("card", &PATIENT, body).await;

    for (errors, has_run) in [(outside, false), (inside.expect("it is free"), true)] {
        for (call, error) in errors.iter().enumerate() {
            assert_eq!(error.may_have_taken_effect(), has_run, "call {call}: {error:?}");
            assert_eq!(error.is_retryable(), !has_run, "call {call}: {error:?}");
            assert_eq!(error.http_status(), if has_run { 500 } else { 503 });
            assert_eq!(error.is_contended(), is_contended, "{error:?}");
        }
    }
}

fn manager(store: &MemoryStore) -> LockManager {
    LockManager::builder().in_memory(store.clone()).expect("the settings are valid")
}

async fn contention_has_taken_effect_only_inside_a_body() {
    let locks = LockManager::in_memory();
    let _held = locks.acquire(KEY, &PATIENT).await.expect("it is free");
    assert_effect_only_inside_a_body(&locks, true).await;
}

async fn outage_has_taken_effect_only_inside_a_body() {
    let store = MemoryStore::new();
    store.fail();
    assert_effect_only_inside_a_body(&manager(&store), false).await;
}

async fn each_kind_of_body_counts() {
    #[cache_lock(prefix = "card", with = locks)]
    async fn charge(locks: &LockManager) -> Result<(), LockError> {
        post(locks).await
    }

    #[cache_lock(prefix = "card", on_drop = "finish", with = locks)]
    async fn charge_in_task(locks: LockManager) -> Result<(), LockError> {
        post(&locks).await
    }

    #[cache_lock(prefix = "card", combine = items, with = locks)]
    async fn charge_all(
        #[lock_shared] locks: LockManager,
        items: Vec<u8>,
    ) -> Result<Vec<u8>, LockError> {
        post(&locks).await.map(|()| items)
    }

    let locks = LockManager::in_memory();
    let _held = locks.acquire(KEY, &PATIENT).await.expect("it is free");

    let each_kind = async || {
        let compute = async || post(&locks).await;
        let locked = locks.single_flight("card", &SingleFlight::new(), compute).await;
        let local = locks.single_flight("card", &SingleFlight::new().local(), compute).await;
        let of_task = locks.clone();
        let spawned = tokio::spawn(async move { charge(&of_task).await }).await;
        let reentrant =
            locks.run("user", &PATIENT.reentrant(true), async |_| compute().await).await;

        for result in [
            charge(&locks).await,
            charge_in_task(locks.clone()).await,
            charge_all(locks.clone(), vec![1]).await.map(drop),
            locked.map_err(SingleFlightError::into_inner),
            local.map_err(SingleFlightError::into_inner),
            spawned.expect("no panic"),
            reentrant.expect("it is free"),
        ] {
            let error = result.expect_err("the inner lock is held");
            assert!(error.is_contended() && error.may_have_taken_effect(), "{error:?}");
            assert!(!error.is_retryable(), "{error:?}");
        }
    };

    // The caller may be a body itself.
    each_kind().await;
    locks.run("user", &PATIENT, async |_| each_kind().await).await.expect("it is free");
    let in_flight = async || {
        each_kind().await;
        Ok::<_, LockError>(())
    };
    locks.single_flight("page", &SingleFlight::new().local(), in_flight).await.expect("it runs");
}

async fn retried(call: impl AsyncFn() -> Result<(), LockError>) -> Result<(), LockError> {
    for _ in 0..2 {
        match call().await {
            Err(error) if error.is_retryable() => {}
            result => return result,
        }
    }
    call().await
}

async fn caller_that_retries_charges_once() {
    let locks = LockManager::in_memory();
    let _held = locks.acquire(KEY, &PATIENT).await.expect("it is free");
    let charges = Cell::new(0);
    let posts = Cell::new(0);

    let count_post = async || {
        posts.update(|posts| posts + 1);
        post(&locks).await
    };
    let charge = async |_: &_| {
        charges.update(|charges| charges + 1);
        retried(count_post).await
    };

    let result = retried(async || locks.run("card", &PATIENT, charge).await?).await;
    assert!(result.is_err_and(|error| error.is_contended()));
    assert_eq!((charges.get(), posts.get()), (1, 3));
}

/// A later body usually takes the memory of the one that has ended.
async fn error_that_was_passed_on_is_not_retryable_in_a_later_body() {
    let locks = LockManager::in_memory();
    let _held = locks.acquire(KEY, &PATIENT).await.expect("it is free");
    let local = SingleFlight::new().local();

    let passed_on = RefCell::new(Vec::<LockError>::new());
    let body = async || {
        assert!(!passed_on.borrow().iter().any(LockError::is_retryable));

        let error = post(&locks).await.expect_err("it is held");
        assert!(error.is_retryable());
        passed_on.borrow_mut().push(error);
        Ok::<_, LockError>(())
    };

    for _ in 0..10 {
        locks.run("card", &PATIENT, async |_| body().await).await.expect("it is free").expect("ok");
        locks.single_flight("view", &local, body).await.expect("it runs");
    }
    assert_eq!(passed_on.borrow().len(), 20);
}

async fn in_term<T>(locks: &LockManager, key: &str, term: impl AsyncFn() -> T) -> T {
    let led = locks.lead(key, &PATIENT, async |_| ControlFlow::Break(term().await)).await;
    led.expect("it is free")
}

async fn nested_call_has_taken_effect_except_in_a_term() {
    let locks = LockManager::in_memory();
    let in_body = locks.run(KEY, &PATIENT, async |_| refusals(&locks).await).await;
    let in_term = in_term(&locks, KEY, async || refusals(&locks).await).await;

    for (errors, has_run) in [(in_body.expect("it is free"), true), (in_term, false)] {
        for error in errors {
            assert_matches!(error, LockError::Nested { .. });
            assert_eq!(error.may_have_taken_effect(), has_run, "{error:?}");
        }
    }
}

async fn body_inside_a_term_counts() {
    let locks = LockManager::in_memory();
    let _held = locks.acquire(KEY, &PATIENT).await.expect("it is free");

    let term = async || {
        assert!(!refusals(&locks).await.iter().any(LockError::may_have_taken_effect));

        for key in ["card", "leader"] {
            let job = locks.run(key, &PATIENT.reentrant(true), async |_| post(&locks).await).await;
            let error = job.expect("it is free").expect_err("the inner lock is held");
            assert!(error.may_have_taken_effect(), "{key}");
        }
    };
    in_term(&locks, "leader", term).await;
}

async fn failure_of_a_guard_counts_inside_a_body() {
    let store = MemoryStore::new();
    let locks = manager(&store);

    let extended = locks.run(KEY, &PATIENT, async |lock| {
        store.fail();
        let extended = lock.extend(Duration::from_hours(2)).await;
        store.recover();
        extended
    });

    let error = extended.await.expect("it is free").expect_err("the store is down");
    assert!(!error.is_retryable() && error.may_have_taken_effect(), "{error:?}");
}

/// A caller that times out behind a flight gets the last failure of its leader.
#[test]
fn caller_behind_a_flight_does_not_inherit_the_body_of_its_leader() {
    crate::common::simulated::simulate(async {
        let store = MemoryStore::new();
        let locks = manager(&store);
        let other = LockManager::in_memory();
        store.fail();

        let fly = async |timeout| {
            let flight = SingleFlight::new().lock(PATIENT.timeout(timeout)).record(ms(1000));
            let flown = locks.single_flight(KEY, &flight, async || Ok::<_, LockError>(())).await;
            flown.expect_err("the store is down").into_inner()
        };
        let leader = other.run("card", &PATIENT, async |_| fly(ms(5000)).await);
        let (of_leader, of_waiter) = tokio::join!(biased; leader, fly(ms(2000)));

        assert!(of_leader.expect("it is free").may_have_taken_effect());
        assert!(!of_waiter.is_contended() && !of_waiter.may_have_taken_effect(), "{of_waiter:?}");
    });
}

#[test]
fn blocking_body_counts() {
    let locks = LockManager::in_memory();
    let blocking = locks.blocking();
    let _held = blocking.acquire(KEY, &PATIENT).expect("it is free");

    let post = || blocking.run(KEY, &ONCE, |_| ()).expect_err("it is held");
    assert!(!post().may_have_taken_effect());

    let inner = blocking.run("card", &PATIENT, |_| post()).expect("it is free");
    assert!(inner.may_have_taken_effect(), "{inner:?}");
}

/// The manager's thread creates this error. `block_on` blocks the only thread that could run the
/// task.
#[tokio::test]
async fn task_that_never_starts_counts_inside_a_body() {
    let builder = LockManager::builder().attempt_timeout(ms(50));
    let locks = builder.in_memory(MemoryStore::new()).expect("the settings are valid");

    let body = locks.run("card", &PATIENT, async |_| post_all(locks.clone(), vec![1]).await);
    let error = pollster::block_on(body).expect("it is free").expect_err("the task cannot start");
    assert!(!error.is_retryable() && error.may_have_taken_effect(), "{error:?}");
}
