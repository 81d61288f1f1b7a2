//! The locks that enclose the caller of a task.

use std::assert_matches;

use super::*;
use crate::common::store::guarded;

on_each_store!(enclosing_lock_is_kept_until_the_body_ends);

#[cache_lock(prefix = "user", on_drop = "cancel", with = job.locks, options = PATIENT)]
async fn as_user(job: Arc<Job>, call: Call) -> Done {
    call.await
}

fn enclosed(job: &Arc<Job>, call: impl Future<Output = Done> + Send + 'static) -> Call {
    Box::pin(as_user(Arc::clone(job), Box::pin(call)))
}

async fn enclosing_lock_is_kept_until_the_body_ends(store: TestStore) {
    for kind in kinds(&store) {
        let job = Job::new(store.manager().await, PATIENT);
        drop(job.start(enclosed(&job, job.call(kind))).await);
        assert!(job.is_locked("user").await, "{kind:?}");
        assert_eq!(job.finish("user").await, 1, "{kind:?}");
    }
}

#[cache_lock(prefix = "job", combine = items, with = job.locks, options = PATIENT)]
async fn cancellable(#[lock_shared] job: Arc<Job>, items: Vec<()>) -> Result<Vec<()>, LockError> {
    job.work().await.map(|()| items)
}

#[tokio::test]
async fn any_group_keeps_the_enclosing_lock_of_a_dropped_member() {
    let job = Job::new(TestStore::memory().manager().await, PATIENT);
    let call = |job| async { cancellable(job, vec![()]).await.map(drop) };
    let holder = job.locks.lock("job").await.expect("the lock is free");
    let (mut staying, mut leaving): (Call, _) =
        (Box::pin(call(Arc::clone(&job))), enclosed(&job, call(Arc::clone(&job))));
    assert!(
        poll_once(staying.as_mut()).await.is_none() && poll_once(leaving.as_mut()).await.is_none()
    );
    drop(holder);
    let staying = job.start(staying).await;
    drop(leaving);
    assert!(job.is_locked("user").await);
    drop(staying);
    assert!(!job.is_locked("user").await, "the group is cancelled with its last caller");
}

#[cache_lock(prefix = "user", reentrant, with = job.locks)]
async fn as_same_user(job: &Job) -> Done {
    job.work().await
}

#[cache_lock(prefix = "job", on_drop = "finish", with = job.locks)]
async fn reenters_twice(job: Arc<Job>) -> Done {
    assert_matches!(job.locks.lock("user").await, Err(LockError::Nested { .. }));
    as_same_user(&job).await?;
    as_same_user(&job).await
}

#[cache_lock(prefix = "user", reentrant, on_drop = "finish", with = job.locks)]
async fn is_reentrant_itself(job: Arc<Job>) -> Done {
    job.work().await?;
    as_same_user(&job).await
}

#[tokio::test]
async fn body_reenters_the_lock_of_a_caller_that_was_dropped() {
    let functions: [fn(Arc<Job>) -> Call; 2] =
        [|job| Box::pin(reenters_twice(job)), |job| Box::pin(is_reentrant_itself(job))];
    for function in functions {
        let job = Job::new(TestStore::memory().manager().await, PATIENT);
        drop(job.start(enclosed(&job, function(Arc::clone(&job)))).await);
        assert!(job.is_locked("user").await);
        job.gate.add_permits(1);
        assert_eq!(job.finish("user").await, 2);
    }
}

#[cache_lock(prefix = "user", reentrant, with = job.locks)]
async fn as_user_again(job: Arc<Job>, call: Call) -> Done {
    call.await
}

/// It is the turn of the inner of the two bodies, so a call from the outer one would wait for it.
#[tokio::test]
async fn body_reenters_the_innermost_of_its_callers() {
    let job = Job::new(TestStore::memory().manager().await, PATIENT);
    let task = Box::pin(reenters_twice(Arc::clone(&job)));
    job.gate.add_permits(2);

    let outcome = guarded(enclosed(&job, as_user_again(Arc::clone(&job), task))).await;
    outcome.expect("no call waits for its own caller");
}
