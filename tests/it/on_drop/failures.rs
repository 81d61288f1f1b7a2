//! Lost leases, failing bodies, and runtimes that do not run the task.

use std::assert_matches;

use cache_lock::{BackendErrorKind, MemoryStore};
use tokio::time::sleep;

use super::*;
use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::guarded,
};

simulated! {
    alone: max_hold_ends_a_body_without_a_caller;
}

#[tokio::test]
async fn lost_lease_acts_as_on_lost_says() {
    for kind in kinds(&TestStore::memory()) {
        for on_lost in [OnLost::Cancel, OnLost::Finish] {
            let store = MemoryStore::new();
            let job = Job::new(
                TestStore::Memory(store.clone()).manager().await,
                PATIENT.on_lost(on_lost),
            );
            let call = job.start(job.call(kind)).await;
            store.lose("job:1");
            job.gate.add_permits(1);
            let expected =
                if on_lost == OnLost::Cancel { Err(Some(LostReason::Gone)) } else { Ok(()) };
            assert_eq!(call.await.map_err(|error| loss(&error)), expected, "{kind:?}");
        }
    }
}

async fn max_hold_ends_a_body_without_a_caller() {
    let limit = Duration::from_secs(2);
    let job = Job::new(LockManager::in_memory(), PATIENT.expire(limit).max_hold(limit));
    drop(job.start(job.call(Kind::Exclusive)).await);

    sleep(limit - ms(1)).await;
    assert_eq!(Arc::strong_count(&job), 2, "the body still runs");

    sleep(ms(2)).await;
    assert_eq!(Arc::strong_count(&job), 1, "the body is dropped");
    assert_eq!(job.finished.load(SeqCst), 0);
}

#[cache_lock(prefix = "unheard", on_drop = "finish", with = job.locks)]
async fn fails(job: Arc<Job>, panics: bool) -> Done {
    job.work().await?;
    assert!(!panics, "out of ink");
    Err(LockError::InvalidTicket)
}

#[cache_lock(prefix = "unheard", combine = panics, on_drop = "finish", with = job.locks)]
async fn group_fails(
    #[lock_shared] job: Arc<Job>,
    panics: Vec<bool>,
) -> Result<Vec<()>, LockError> {
    job.work().await?;
    assert!(!panics[0], "out of ink");
    Err(LockError::InvalidTicket)
}

#[tokio::test]
async fn failure_is_logged_only_if_no_caller_receives_it() {
    let functions: [fn(Arc<Job>, bool) -> Call; 2] = [
        |job, panics| Box::pin(fails(job, panics)),
        |job, panics| Box::pin(async move { group_fails(job, vec![panics]).await.map(drop) }),
    ];
    for function in functions {
        for (panics, text) in [(true, "panicked: out of ink"), (false, "invalid lock ticket")] {
            let (log, job) =
                (Log::record(), Job::new(TestStore::memory().manager().await, PATIENT));
            let logged = || {
                log.matching(|record| {
                    record.field("key") == "unheard" && record.field("error").contains(text)
                })
                .len()
            };
            let start = || job.start(function(Arc::clone(&job), panics));

            let received = tokio::spawn(start().await);
            job.finish("unheard").await;
            assert_eq!((received.await.is_err(), logged()), (panics, 0));

            drop(start().await);
            job.finish("unheard").await;
            assert_eq!(logged(), 1);

            // The first manager would only count a repeated warning.
            let job = Job::new(TestStore::memory().manager().await, PATIENT);
            let parked = job.start(function(Arc::clone(&job), panics)).await;
            job.finish("unheard").await;
            drop(parked);
            assert_eq!(logged(), 2);
        }
    }
}

/// `block_on` blocks the only thread that could run the task.
#[tokio::test]
async fn task_that_never_starts_keeps_no_lock() {
    let store = TestStore::memory();
    for kind in kinds(&store) {
        let builder = LockManager::builder().attempt_timeout(Duration::from_millis(100));
        let options = PATIENT.timeout(Duration::from_millis(100));
        let job = Job::new(store.build(builder).await, options);
        let error = pollster::block_on(job.call(kind)).expect_err("the task cannot start");
        assert_matches!(&error, LockError::Backend { source, .. } if source.kind() == BackendErrorKind::Stalled,
            "{error}");
        assert_eq!(store.records(), 0);
        job.gate.add_permits(1);
        guarded(async {
            while Arc::strong_count(&job) > 1 {
                tokio::task::yield_now().await;
            }
        })
        .await;
        assert_eq!(job.finished.load(SeqCst), 0, "{kind:?}");
    }
}

#[test]
fn call_needs_a_runtime_until_its_body_ends() {
    let job = Job::new(LockManager::in_memory(), PATIENT.hold_at_least(Duration::from_hours(1)));
    assert_matches!(pollster::block_on(job.call(Kind::Exclusive)), Err(LockError::NoRuntime));
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let call = runtime.block_on(job.start(job.call(Kind::Exclusive)));
    drop(runtime);
    assert_eq!(
        pollster::block_on(call).map_err(|error| loss(&error)),
        Err(Some(LostReason::RuntimeEnded))
    );
}
