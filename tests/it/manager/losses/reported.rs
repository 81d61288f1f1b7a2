//! A call whose body has completed returns the loss that the manager has counted.

use std::{ops::ControlFlow, sync::Arc, thread};

use cache_lock::{
    LockError, LockGuard, LockManager, LockOptions, LostReason, MemoryStore, OnLost, SingleFlight,
    cache_lock,
};
use test_support::{Direction, Fault, Proxy};
use tokio::time::sleep;

use crate::common::{
    proxied::behind_proxy,
    simulated::{ms, simulated},
    store::{PATIENT, SHORT, SHORT_LEASE, TestStore, loss, on_each_store, records},
    timing::warm_up,
    waiters::wait_until_idle,
};

simulated! {
    [memory, redis]:
        deleted_record_fails_each_kind_of_call,
        reading_the_token_changes_no_result,
        own_error_of_the_body_stays,
        body_that_accepts_a_loss_keeps_its_value;
    alone: failed_or_repeated_release_is_no_loss;
}
on_each_store!(pause_in_the_last_poll_fails_the_call, blocking_call_reports_its_loss);

/// Deletes the record of `job:2` from within a body.
#[derive(Clone)]
enum Deleter {
    Memory(MemoryStore),
    Redis(Arc<TestStore>),
}

impl Deleter {
    fn new(store: TestStore) -> Self {
        match store {
            TestStore::Memory(store) => Self::Memory(store),
            other => Self::Redis(other.into()),
        }
    }

    fn delete(&self) {
        match self {
            Self::Memory(store) => store.lose("job:2"),
            Self::Redis(store) => {
                assert_eq!(store.server().expect("it is one").cli(&["DEL", "job:2"]), "1");
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error("sold out")]
    SoldOut,
}

/// Calls a function with `combine`, whose body loses its record, and then returns `$value`.
macro_rules! group {
    ($locks:expr, $deleter:expr, $value:expr, $($arguments:tt)+) => {{
        #[cache_lock(prefix = "job", $($arguments)+)]
        async fn body(#[lock_shared] deleter: Deleter, items: Vec<u8>) -> Result<Vec<u8>, Failure> {
            deleter.delete();
            $value(items)
        }

        $locks.scope(body($deleter.clone(), vec![1])).await
    }};
}

/// Like `group!`, without `combine`.
macro_rules! single {
    ($locks:expr, $deleter:expr, $value:expr, $($arguments:tt)+) => {{
        #[cache_lock(prefix = "job", $($arguments)+)]
        async fn body(deleter: Deleter) -> Result<Vec<u8>, Failure> {
            deleter.delete();
            $value(vec![1])
        }

        $locks.scope(body($deleter.clone())).await
    }};
}

fn sold_out(_: Vec<u8>) -> Result<Vec<u8>, Failure> {
    Err(Failure::SoldOut)
}

async fn deleted_record_fails_each_kind_of_call(store: TestStore) {
    let locks = store.manager().await;
    let deleter = Deleter::new(store);

    let outcomes = [
        single!(locks, deleter, Ok, key = "2"),
        single!(locks, deleter, Ok, key = "2", bind = _lock),
        single!(locks, deleter, Ok, key = "2", when = true),
        single!(locks, deleter, Ok, key = "2", reentrant),
        single!(locks, deleter, Ok, key = "2", read),
        single!(locks, deleter, Ok, key = "2", permits = 2),
        single!(locks, deleter, Ok, key = "2", on_drop = "finish"),
        single!(locks, deleter, Ok, key = "2", hold_at_least = "1h"),
        single!(locks, deleter, Ok, keys = [1, 2, 3]),
        group!(locks, deleter, Ok, key = "2", combine = items),
        group!(locks, deleter, Ok, key = "2", combine = items, fleet = "sale"),
        locks
            .run("job:2", &PATIENT, async |_| deleter.delete())
            .await
            .map(|()| vec![])
            .map_err(Failure::Lock),
    ];

    assert_eq!(locks.stats().lost, outcomes.len() as u64);
    for (case, outcome) in outcomes.into_iter().enumerate() {
        let Err(Failure::Lock(error)) = outcome else { panic!("case {case}: {outcome:?}") };
        assert_eq!(loss(&error), Some(LostReason::Gone), "case {case}: {error}");
        assert_eq!(error.key().map(|key| key.as_str()), Some("job:2"));
    }
}

async fn reading_the_token_changes_no_result(store: TestStore) {
    let locks = store.manager().await;
    let deleter = Deleter::new(store);

    let body = async |lock: &LockGuard| (lock.token(), deleter.delete());
    let error = locks.run("job:2", &PATIENT, body).await.expect_err("the record is gone");
    assert_eq!(loss(&error), Some(LostReason::Gone));
}

async fn own_error_of_the_body_stays(store: TestStore) {
    let locks = store.manager().await;
    let deleter = Deleter::new(store);

    let outcomes = [
        single!(locks, deleter, sold_out, key = "2"),
        single!(locks, deleter, sold_out, key = "2", on_drop = "finish"),
        single!(locks, deleter, sold_out, keys = [1, 2]),
        group!(locks, deleter, sold_out, key = "2", combine = items),
        group!(locks, deleter, sold_out, key = "2", combine = items, fleet = "sale"),
    ];

    assert_eq!(locks.stats().lost, outcomes.len() as u64);
    assert!(
        outcomes.iter().all(|outcome| matches!(outcome, Err(Failure::SoldOut))),
        "{outcomes:?}"
    );
}

async fn body_that_accepts_a_loss_keeps_its_value(store: TestStore) {
    let locks = store.manager().await;
    let deleter = Deleter::new(store);

    single!(locks, deleter, Ok, key = "2", on_lost = "finish").expect("the attribute accepts it");

    let finish = PATIENT.on_lost(OnLost::Finish);
    locks.run("job:2", &finish, async |_| deleter.delete()).await.expect("the options accept it");

    let term = async |_: &LockGuard| {
        deleter.delete();
        ControlFlow::Break(())
    };
    locks.lead("job:2", &PATIENT, term).await.expect("the term has ended");

    let compute = async || {
        deleter.delete();
        Ok::<(), ()>(())
    };
    let flight = SingleFlight::new();
    locks.single_flight("job:2", &flight, compute).await.expect("the value is computed");

    assert_eq!(locks.stats().lost, 4);
}

async fn failed_or_repeated_release_is_no_loss() {
    let faults: [fn(&Proxy); 3] = [
        Proxy::refuse,
        Proxy::swallow,
        // The server executes the release, so its repetition finds no record.
        |proxy| proxy.set(Direction::Replies, Fault::Swallow),
    ];

    for fault in faults {
        let (server, proxy, locks) = behind_proxy().await;
        warm_up(&locks).await;

        let call = locks.run("job", &PATIENT, async |_| fault(&proxy));
        let recovery = async {
            sleep(ms(100)).await;
            proxy.cut();
            proxy.pass();
        };
        let (outcome, ()) = tokio::join!(biased; call, recovery);
        outcome.expect("the lock was held to the end");

        wait_until_idle(&locks).await;
        assert_eq!((records(&server), locks.stats().lost), (0, 0));
    }
}

async fn pause_in_the_last_poll_fails_the_call(store: TestStore) {
    let locks = store.manager().await;

    let outcome = locks.run("job", &SHORT_LEASE, async |_| thread::sleep(SHORT)).await;
    assert_eq!(loss(&outcome.expect_err("the lease has expired")), Some(LostReason::Expired));
}

async fn blocking_call_reports_its_loss(store: TestStore) {
    async fn outlast(locks: &LockManager, options: LockOptions) -> Result<(), LockError> {
        let locks = locks.blocking();
        let call = move || locks.run("job", &options, |_| thread::sleep(SHORT));
        tokio::task::spawn_blocking(call).await.expect("it does not panic")
    }

    let locks = store.manager().await;
    let error = outlast(&locks, SHORT_LEASE).await.expect_err("the lease has expired");
    assert_eq!(loss(&error), Some(LostReason::Expired));

    outlast(&locks, SHORT_LEASE.on_lost(OnLost::Finish)).await.expect("the options accept a loss");
}
