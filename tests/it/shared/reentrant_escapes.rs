//! Reentrant calls that outlive their outer body, run in other tasks, or meet a shutdown.

use std::{
    assert_matches,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{LockError, LockManager, LostReason, OnLost, cache_lock};
use tokio::{
    runtime::Builder,
    sync::oneshot,
    task::{spawn_blocking, yield_now},
    time::{Instant, sleep},
};

use crate::common::{
    poll::{assert_pending, poll_once},
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, loss, on_each_store, release},
    timing::{ATTEMPT, HEAD_START, first_script_call},
};

on_each_store!(
    returned_inner_body_does_not_run_after_the_release,
    dropped_inner_body_ends_the_deferral,
    inner_call_that_waits_for_its_turn_is_lost,
    escaped_body_keeps_the_turn_of_its_caller,
    release_waits_for_a_poll_on_another_thread,
    set_defers_only_the_lock_of_the_inner_body,
    spawned_body_of_another_key_is_not_enclosed,
    other_tasks_under_a_plain_fn_are_not_enclosed
);

simulated! {
    each_store:
        spawned_inner_body_is_cancelled_at_the_release,
        inner_body_that_finishes_defers_the_release,
        finishing_body_reenters_after_a_shutdown,
        shutdown_keeps_the_lock_of_an_escaped_body,
        loss_during_a_shutdown_cancels_the_inner_body;
    [memory]: parked_call_is_passed_after_a_task_has_taken_turns;
}

type Outcome<T = ()> = Result<T, LockError>;
type Boxed<T = ()> = Pin<Box<dyn Future<Output = Outcome<T>> + Send>>;

#[cache_lock(prefix = "cart", key = "", reentrant, with = locks, options = PATIENT)]
async fn cancelled<T>(locks: LockManager, body: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    body.await
}

#[cache_lock(prefix = "cart", key = "", reentrant, with = locks, options = PATIENT, on_lost = "finish")]
async fn finishing<T>(locks: LockManager, body: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    body.await
}

/// A body that waits for the sender, and then sets the flag.
fn gated() -> (oneshot::Sender<()>, Arc<AtomicBool>, Boxed) {
    let ((gate, opened), has_run) = (oneshot::channel(), Arc::new(AtomicBool::new(false)));
    let flag = Arc::clone(&has_run);
    let body = async move {
        let _ = opened.await;
        flag.store(true, SeqCst);
        Ok(())
    };
    (gate, has_run, Box::pin(body))
}

/// Polls a call once, and returns it unfinished.
async fn started<T>(call: impl Future<Output = Outcome<T>> + Send + 'static) -> Outcome<Boxed<T>> {
    let mut call: Boxed<T> = Box::pin(call);
    assert!(poll_once(call.as_mut()).await.is_none());
    Ok(call)
}

async fn is_taken(locks: &LockManager, key: &str) -> bool {
    locks.holder(key).await.expect("the store is there").is_some()
}

async fn returned_inner_body_does_not_run_after_the_release(store: TestStore) {
    let (locks, other) = (store.manager().await, store.manager().await);
    let (gate, has_run, body) = gated();
    let inner = cancelled(locks.clone(), started(cancelled(locks, body))).await.expect("free");
    let _next = other.acquire("cart", &PATIENT).await.expect("it is released");
    drop(gate);
    let error = inner.await.expect_err("another manager has the lock");
    assert_eq!((loss(&error), has_run.load(SeqCst)), (Some(LostReason::Released), false));
}

async fn spawned_inner_body_is_cancelled_at_the_release(store: TestStore) {
    let locks = store.manager().await;
    let (_gate, _, body) = gated();
    let outer = async {
        let inner = tokio::spawn(started(cancelled(locks.clone(), body)).await?);
        sleep(ms(20)).await;
        Ok([inner])
    };

    let [inner] = cancelled(locks.clone(), outer).await.expect("it is free");
    let error = inner.await.expect("it does not panic").expect_err("the outer body has ended");
    assert_eq!(loss(&error), Some(LostReason::Released));
}

async fn inner_body_that_finishes_defers_the_release(store: TestStore) {
    let locks = store.manager().await;
    let other = store.manager().await;
    let (gate, has_run, body) = gated();
    let nested = cancelled(locks.clone(), async {
        yield_now().await;
        Ok(())
    });
    let inner = finishing(locks.clone(), async { body.await.and(nested.await) });

    let short = PATIENT.expire(Duration::from_secs(2));
    let inner = locks.run("cart", &short, async |_| started(inner).await).await;
    let inner = inner.expect("it is free").expect("it is held");

    sleep(ms(2500)).await;
    assert!(
        other.try_acquire("cart", &PATIENT).await.expect("no failure").is_none(),
        "it is renewed"
    );

    drop(gate);
    inner.await.expect("it still has the lock, also for its own inner call");
    assert!(has_run.load(SeqCst));

    sleep(first_script_call(&store)).await;
    release(other.acquire("cart", &ONCE).await.expect("it is released")).await;
    assert_eq!(locks.stats().lost, 0);
}

async fn dropped_inner_body_ends_the_deferral(store: TestStore) {
    let (locks, other) = (store.manager().await, store.manager().await);
    let (_gate, _, body) = gated();
    let inner = cancelled(locks.clone(), started(finishing(locks, body))).await.expect("free");
    assert!(is_taken(&other, "cart").await);
    drop(inner);
    release(other.acquire("cart", &PATIENT).await.expect("it is released")).await;
}

async fn inner_call_that_waits_for_its_turn_is_lost(store: TestStore) {
    let locks = store.manager().await;
    let ((_gate, _, first), (_, has_run, second)) = (gated(), gated());
    let outer = async {
        let first = started(finishing(locks.clone(), first)).await?;
        Ok((first, started(finishing(locks.clone(), second)).await?))
    };
    let (_first, second) = cancelled(locks.clone(), outer).await.expect("it is free");
    let error = second.await.expect_err("it had not started");
    assert_eq!((loss(&error), has_run.load(SeqCst)), (Some(LostReason::Released), false));
}

async fn escaped_body_keeps_the_turn_of_its_caller(store: TestStore) {
    let locks = store.manager().await;
    let ((gate, _, escaping), (_, has_run, sibling)) = (gated(), gated());
    let outer = async {
        let escaped = cancelled(locks.clone(), started(finishing(locks.clone(), escaping))).await?;
        let mut sibling = Box::pin(cancelled(locks.clone(), sibling));
        poll_once(sibling.as_mut()).await;
        assert!(!has_run.load(SeqCst), "the escaped body still runs");
        drop(gate);
        escaped.await.and(sibling.await)
    };
    cancelled(locks.clone(), outer).await.expect("both get their turn");
}

async fn release_waits_for_a_poll_on_another_thread(store: TestStore) {
    let (locks, other) = (store.manager().await, store.manager().await);
    let ((entered, has_entered), (unblock, blocked)) =
        (oneshot::channel(), std::sync::mpsc::channel::<()>());
    let body = async move {
        yield_now().await;
        entered.send(()).expect("the outer body waits");
        let _ = blocked.recv();
        Ok(())
    };
    let outer = async {
        let inner = started(cancelled(locks.clone(), body)).await?;
        let inner = spawn_blocking(|| pollster::block_on(inner));
        has_entered.await.expect("the inner body runs");
        Ok([inner])
    };
    let [inner] = cancelled(locks.clone(), outer).await.expect("it is free");
    assert!(is_taken(&other, "cart").await, "the inner body is in the middle of a poll");
    drop(unblock);
    inner.await.expect("it does not panic").expect("its poll began in time");
    release(other.acquire("cart", &PATIENT).await.expect("it is released")).await;
}

async fn set_defers_only_the_lock_of_the_inner_body(store: TestStore) {
    #[cache_lock(prefix = "seat", key = "{seat}", reentrant, with = locks, on_lost = "finish")]
    async fn one(locks: LockManager, seat: u8, body: Boxed) -> Outcome {
        body.await
    }

    #[cache_lock(prefix = "seat", keys = [1u8, 2], with = locks, options = PATIENT, allow(lazy_return))]
    async fn both(locks: &LockManager, body: Boxed) -> Outcome<Boxed> {
        started(one(locks.clone(), 1, body)).await
    }

    let (locks, (gate, _, body)) = (store.manager().await, gated());
    let inner = both(&locks, body).await.expect("they are free");
    assert!(is_taken(&locks, "seat:1").await && !is_taken(&locks, "seat:2").await);
    drop(gate);
    inner.await.expect("it has its lock");
    release(locks.acquire("seat:1", &PATIENT).await.expect("it is released")).await;
}

async fn spawned_body_of_another_key_is_not_enclosed(store: TestStore) {
    #[cache_lock(prefix = "user", key = "", with = locks, options = PATIENT)]
    async fn user<T>(locks: LockManager, body: impl Future<Output = Outcome<T>>) -> Outcome<T> {
        body.await
    }

    let (locks, (gate, _, body)) = (store.manager().await, gated());
    let ((entered, has_entered), again) = (oneshot::channel(), locks.clone());
    let body = async move {
        entered.send(()).expect("the outer body waits");
        body.await?;
        again.acquire("cart", &PATIENT).await.map(drop)
    };
    let outer = async {
        let mut call: Boxed = Box::pin(user(locks.clone(), body));
        tokio::select! {
            _ = &mut call => unreachable!("the gate is closed"),
            _ = has_entered => Ok([tokio::spawn(call)]),
        }
    };
    let [call] = cancelled(locks.clone(), outer).await.expect("it is free");
    drop(gate);
    call.await.expect("it does not panic").expect("no enclosing body holds the cart");
}

async fn other_tasks_under_a_plain_fn_are_not_enclosed(store: TestStore) {
    #[cache_lock(prefix = "cart", key = "", reentrant, with = locks, options = PATIENT, on_lost = "finish")]
    fn plain(locks: &LockManager) -> Outcome {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        for options in [PATIENT, PATIENT.reentrant(true)] {
            let (locks, options) = (locks.clone(), options.timeout(Duration::ZERO));
            let task =
                runtime.spawn(async move { locks.run("cart", &options, async |_| ()).await });
            let outcome = runtime.block_on(task).expect("it does not panic");
            assert!(outcome.as_ref().is_err_and(LockError::is_contended), "{outcome:?}");
        }
        runtime.block_on(cancelled(locks.clone(), async { Ok(()) }))
    }

    let locks = store.manager().await;
    let on_both_kinds_of_thread = move || {
        plain(&locks)?;
        std::thread::spawn(move || plain(&locks)).join().expect("it does not panic")
    };
    let outcome = spawn_blocking(on_both_kinds_of_thread).await.expect("it does not panic");
    outcome.expect("the future that the holder itself blocks on is enclosed");
}

async fn finishing_body_reenters_after_a_shutdown(store: TestStore) {
    let locks = store.manager().await;
    let pause = || async {
        yield_now().await;
        Ok(())
    };

    let outer = async {
        cancelled(locks.clone(), async {
            locks.shutdown().await;
            pause().await
        })
        .await?;
        cancelled(locks.clone(), cancelled(locks.clone(), pause())).await?;
        finishing(locks.clone(), pause()).await?;
        let other_key = locks.run("user", &PATIENT.reentrant(true), async |_| ()).await;
        assert_matches!(other_key, Err(LockError::ShutDown));
        Ok(store.records())
    };
    assert_eq!(finishing(locks.clone(), outer).await.expect("it still holds the lock"), 1);
}

async fn shutdown_keeps_the_lock_of_an_escaped_body(store: TestStore) {
    let locks = store.manager().await;
    let other = store.manager().await;
    let (gate, _, body) = gated();
    let inner = cancelled(locks.clone(), started(finishing(locks.clone(), body))).await;

    let start = Instant::now();
    locks.shutdown().await;
    assert_eq!(start.elapsed(), ATTEMPT);
    assert!(is_taken(&other, "cart").await);

    drop(gate);
    inner.expect("it was free").await.expect("it runs to its end");
    release(other.acquire("cart", &PATIENT).await.expect("it is released")).await;
}

async fn loss_during_a_shutdown_cancels_the_inner_body(store: TestStore) {
    let locks = store.manager().await;
    let other = store.manager().await;
    let (_gate, _, body) = gated();
    let options = PATIENT.expire(Duration::from_secs(6)).on_lost(OnLost::Finish);

    let outer = async |_: &_| {
        locks.shutdown().await;
        let inner = started(cancelled(locks.clone(), body)).await?;
        other.force_release("cart").await.expect("the store replies").expect("it was held");
        inner.await
    };
    let inner = locks.run("cart", &options, outer).await.expect("the outer body finishes");
    assert!(inner.as_ref().is_err_and(LockError::is_lost), "{inner:?}");
}

/// Two reentrant calls, of which one has to wait for its turn.
#[cache_lock(prefix = "order", key = "", with = locks, on_drop = "finish")]
async fn take_turns_in_a_task(locks: LockManager) -> Outcome {
    let step = || cancelled(locks.clone(), nap());
    let (first, second) = tokio::join!(biased; step(), step());
    first.and(second)
}

async fn nap() -> Outcome {
    sleep(ms(10)).await;
    Ok(())
}

async fn parked_call_is_passed_after_a_task_has_taken_turns(store: TestStore) {
    let locks = store.manager().await;
    let step = || cancelled(locks.clone(), nap());

    let outer = async {
        take_turns_in_a_task(locks.clone()).await?;

        let mut first = Box::pin(step());
        let mut parked = Box::pin(step());
        assert_pending(&mut first);
        assert_pending(&mut parked);

        let start = Instant::now();
        let first = tokio::spawn(first);
        step().await?;
        first.await.expect("no panic")?;
        Ok(start.elapsed())
    };

    let waited = cancelled(locks.clone(), outer).await.expect("the lock is free");
    assert_eq!(waited, ms(10) + HEAD_START + ms(10));
}
