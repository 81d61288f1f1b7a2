//! The kinds of lock under the attribute, and calls from a body that holds the key.

use std::{
    assert_matches,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use cache_lock::{FencingToken, LockError, LockKind, LockManager, LostReason, cache_lock};
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, SHORT_LEASE, TestStore, loss, on_each_store},
};

on_each_store!(
    inner_call_shares_the_lease_and_its_token,
    inner_calls_take_turns_at_each_depth,
    inner_call_names_a_missing_token;
    without_quorum:
    reader_cannot_become_a_writer,
    inner_call_uses_the_outer_permit,
    plain_functions_have_all_kinds,
);

simulated! {
    without_quorum: inner_reader_ignores_a_waiting_writer;
    each_store: loss_cancels_a_reentrant_body;
}

type Outcome<T = ()> = Result<T, LockError>;

#[cache_lock(prefix = "cart", reentrant, bind = lock, with = locks)]
async fn token(locks: &LockManager) -> Outcome<FencingToken> {
    Ok(lock.token())
}

#[cache_lock(prefix = "cart", key = "", reentrant, with = locks, timeout = "60s")]
async fn write<T>(locks: &LockManager, body: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    body.await
}

#[cache_lock(prefix = "cart", key = "", with = locks)]
async fn write_unfenced<T>(
    locks: &LockManager,
    body: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    body.await
}

#[cache_lock(prefix = "cart", key = "", read, reentrant, with = locks)]
async fn read<T>(locks: &LockManager, body: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    body.await
}

#[cache_lock(prefix = "cart", permits = permits, reentrant, with = locks)]
async fn limited<T>(
    locks: &LockManager,
    permits: usize,
    body: impl Future<Output = Outcome<T>>,
) -> Outcome<T> {
    body.await
}

async fn kind(locks: &LockManager) -> Outcome<Option<(LockKind, usize)>> {
    Ok(locks.holder("cart").await?.map(|holder| (holder.kind, holder.count)))
}

async fn inner_call_shares_the_lease_and_its_token(store: TestStore) {
    let locks = store.manager().await;
    let body = async |outer: &cache_lock::LockGuard| {
        assert_eq!(token(&locks).await?, outer.token());
        assert_eq!(read(&locks, kind(&locks)).await?, Some((LockKind::Exclusive, 1)));
        assert!(kind(&locks).await?.is_some(), "the inner call releases nothing");
        // A guard could outlive the outer body.
        let guard = locks.acquire("cart", &PATIENT.reentrant(true)).await;
        assert_matches!(guard, Err(LockError::Nested { .. }));
        Outcome::Ok(())
    };
    locks.run("cart", &PATIENT, body).await.expect("it is free").expect("it is held");
    assert_eq!((store.records(), locks.stats().acquired), (0, 1));
}

async fn inner_calls_take_turns_at_each_depth(store: TestStore) {
    let (locks, running) = (store.manager().await, AtomicUsize::new(0));
    let leaf = || {
        write(&locks, async {
            assert_eq!(running.fetch_add(1, SeqCst), 0);
            tokio::task::yield_now().await;
            Ok(running.fetch_sub(1, SeqCst))
        })
    };
    let branch = || Box::pin(write(&locks, async { tokio::try_join!(leaf(), leaf()) }));
    write(&locks, async { tokio::try_join!(branch(), leaf(), branch()) })
        .await
        .expect("all get a turn");
}

async fn reader_cannot_become_a_writer(store: TestStore) {
    let locks = store.manager().await;
    let error =
        read(&locks, write(&locks, async { Ok(()) })).await.expect_err("there is no upgrade");
    assert_matches!(error, LockError::Nested { is_upgrade: true, .. }, "{error}");
    assert!(error.to_string().contains("a read lock cannot be upgraded"), "{error}");
    let error = limited(&locks, 2, token(&locks)).await.expect_err("nor from a permit");
    assert_matches!(error, LockError::Nested { .. }, "{error}");
}

async fn inner_reader_ignores_a_waiting_writer(store: TestStore) {
    let locks = store.manager().await;
    let other = store.manager().await;

    let body = async {
        let writer = other.clone();
        let writer = tokio::spawn(async move { write(&writer, async { Ok(()) }).await });
        while other.try_acquire_read("cart", &PATIENT).await?.is_some() {
            sleep(ms(2)).await;
        }

        // After 100 ms, a new reader no longer relies on the last reply.
        sleep(ms(100)).await;
        read(&locks, async { Ok(writer) }).await
    };

    let writer = read(&locks, body).await.expect("the inner reader does not wait");
    writer.await.expect("it does not panic").expect("the reader has left");
}

async fn inner_call_uses_the_outer_permit(store: TestStore) {
    let locks = store.manager().await;
    let held = limited(&locks, 1, limited(&locks, 1, kind(&locks))).await;
    assert_eq!(held.expect("one permit suffices"), Some((LockKind::Permit, 1)));
}

async fn inner_call_names_a_missing_token(store: TestStore) {
    let locks = store.manager().await;
    let error =
        write_unfenced(&locks, token(&locks)).await.expect_err("the outer call has no token");
    assert_matches!(error, LockError::NestedWithoutToken { .. }, "{error}");
    write(&locks, token(&locks)).await.expect("a reentrant lock always has one");
}

async fn loss_cancels_a_reentrant_body(store: TestStore) {
    let locks = store.manager().await;
    let options = SHORT_LEASE.expire(ms(500)).on_lost(cache_lock::OnLost::Finish);

    let inner = async |lock: &cache_lock::LockGuard| {
        let deadline = Instant::now() + lock.remaining();
        let outcome = write(&locks, std::future::pending::<Outcome>()).await;
        assert_eq!(Instant::now(), deadline);
        outcome
    };
    let inner = locks.run("cart", &options, inner).await.expect("the outer body finishes");
    assert_eq!(loss(&inner.expect_err("the lease ends")), Some(LostReason::Expired));
}

async fn plain_functions_have_all_kinds(store: TestStore) {
    #[cache_lock(prefix = "cart", key = "", read, reentrant, bind = lock, with = locks, on_lost = "finish")]
    fn depth(locks: &LockManager, rest: u8) -> Outcome<bool> {
        if rest == 0 { Ok(lock.is_lost()) } else { depth(locks, rest - 1) }
    }

    #[cache_lock(prefix = "gate", permits = 1, with = locks, on_lost = "finish")]
    fn is_full(locks: &LockManager, other: &LockManager) -> Outcome<bool> {
        Ok(other.blocking().try_acquire_permit("gate", 1, &PATIENT)?.is_none())
    }

    let (locks, other) = (store.manager().await, store.manager().await);
    let calls = move || {
        let reading = other.blocking().acquire_read("cart", &PATIENT)?;
        assert!(!depth(&locks, 3)? && is_full(&locks, &other)?);
        reading.extend(Duration::from_secs(90))?;
        reading.release()
    };
    tokio::task::spawn_blocking(calls).await.expect("it does not panic").expect("all are free");
    assert_eq!(store.records(), 0);
}

#[tokio::test]
async fn inner_call_in_a_loop_lets_an_earlier_one_in() {
    let (locks, order) = (LockManager::in_memory(), std::sync::Mutex::new(Vec::new()));
    let call = |name| {
        let order = &order;
        write(&locks, async move {
            order.lock().expect("no panic").push(name);
            tokio::task::yield_now().await;
            Ok(())
        })
    };
    let looping = async { call("loop").await.and(call("loop").await) };
    let both = write(&locks, async { tokio::try_join!(biased; looping, call("other")) });
    both.await.expect("each gets its turn");
    assert_eq!(*order.lock().expect("no panic"), ["loop", "other", "loop"]);
}
