//! A shutdown between the acquisition and the task's first poll. The body never runs, so
//! `hold_at_least` must not make other processes skip it.

use std::{assert_matches, sync::Arc, time::Duration};

use cache_lock::{LockError, LostReason, OnLost};
use tokio::{runtime::Builder, time::timeout};

use super::{Job, Kind};
use crate::common::{
    poll::{assert_pending, poll_once},
    store::{PATIENT, TestStore},
};

const HANG: Duration = Duration::from_mins(1);

/// When the task gets its first poll.
#[derive(Clone, Copy, Debug)]
enum FirstPoll {
    DuringShutdown,
    /// The shutdown has released the lock by then.
    AfterShutdown,
    /// Its runtime ends before that.
    Never,
}

fn interrupt(kind: Kind, on_lost: OnLost, first_poll: FirstPoll) {
    let case = format!("{kind:?}, {on_lost:?}, {first_poll:?}");
    let runtime = Builder::new_current_thread().enable_time().build().expect("a runtime");
    let store = TestStore::memory();
    let options = PATIENT.hold_at_least(Duration::from_mins(10)).on_lost(on_lost);
    let job = Job::new(runtime.block_on(store.manager()), options);

    // The call acquires the lock and spawns its task, which the idle runtime does not poll.
    let mut call = job.call(kind);
    let entered = runtime.enter();
    assert_pending(&mut call);
    assert!(store.records() > 0, "{case}");
    drop(entered);

    let locks = job.locks.clone();
    let mut shutdown = Box::pin(locks.shutdown());
    match first_poll {
        FirstPoll::DuringShutdown => assert_pending(&mut shutdown),
        FirstPoll::AfterShutdown => pollster::block_on(&mut shutdown),
        FirstPoll::Never => {
            drop(runtime);
            return assert_eq!(store.records(), 0, "{case}");
        }
    }

    let outcome = runtime.block_on(async { timeout(HANG, call).await }).expect("the call ends");
    assert_matches!(
        outcome,
        Err(LockError::Lost { reason: LostReason::ShutDown, .. }),
        "{case}: {outcome:?}"
    );

    let has_started = runtime.block_on(poll_once(Box::pin(job.started.notified()).as_mut()));
    assert_eq!((has_started, store.records(), Arc::strong_count(&job)), (None, 0, 1), "{case}");
}

fn interrupt_each_kind(first_poll: FirstPoll) {
    for kind in [Kind::Exclusive, Kind::Set] {
        for on_lost in [OnLost::Finish, OnLost::Cancel] {
            interrupt(kind, on_lost, first_poll);
        }
    }
}

#[test]
fn task_that_starts_during_a_shutdown_frees_its_lock() {
    interrupt_each_kind(FirstPoll::DuringShutdown);
}

#[test]
fn shutdown_frees_the_lock_of_a_task_that_has_not_started() {
    interrupt_each_kind(FirstPoll::AfterShutdown);
}

#[test]
fn task_that_ends_with_its_runtime_frees_its_lock() {
    interrupt_each_kind(FirstPoll::Never);
}
