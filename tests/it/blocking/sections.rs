//! Blocking sections, running alongside each other and alongside async sections.

use std::{
    assert_matches,
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    thread,
    time::Duration,
};

use cache_lock::{LockError, LockManager, LockOptions, OnLost, ReleaseOutcome};
use test_support::{LONG_LEASE, wait_until};

use crate::common::store::{PATIENT, SHORT_LEASE, TestStore, on_each_store_outside_of_tokio};

on_each_store_outside_of_tokio!(
    threads_and_tasks_take_turns,
    waiting_thread_gets_lock_or_gives_up,
    lock_of_panicking_body_is_free,
    dropped_guard_frees_lock,
    release_returns_outcome,
    lease_is_renewed_while_body_blocks,
    body_runs_on_when_its_lease_is_lost,
    section_inside_of_its_own_is_refused,
    manager_that_was_shut_down_refuses;
    without_quorum:
    lock_goes_from_thread_to_thread_with_its_ticket,
);

/// Two managers that have not been used.
fn two_managers(store: &TestStore) -> (LockManager, LockManager) {
    (store.cold_manager(LockManager::builder()), store.cold_manager(LockManager::builder()))
}

/// A section that detects an overlap with another one.
#[derive(Default)]
struct Section {
    busy: AtomicBool,
    count: AtomicU32,
}

impl Section {
    fn enter(&self) {
        assert!(!self.busy.swap(true, Ordering::SeqCst), "two holders");
        let count = self.count.load(Ordering::SeqCst);
        thread::yield_now();
        self.count.store(count + 1, Ordering::SeqCst);
        self.busy.store(false, Ordering::SeqCst);
    }
}

fn lock_goes_from_thread_to_thread_with_its_ticket(store: TestStore) {
    let (here, there) = two_managers(&store);
    let (here, there) = (here.blocking(), there.blocking());
    let guard = here.acquire("job", &PATIENT).expect("free");
    let (first, ticket) = (guard.token(), guard.into_ticket().expect("it is held"));
    assert!(here.try_acquire("job", &PATIENT).expect("no failure").is_none());
    let guard = there.adopt(&ticket, &PATIENT).expect("it is valid");
    assert!(guard.token() > first);
    assert_eq!(guard.release().expect("no failure"), ReleaseOutcome::Released);
    assert_eq!(store.records(), 0);
}

fn threads_and_tasks_take_turns(store: TestStore) {
    const TURNS: u32 = 50;
    let (here, there) = two_managers(&store);
    let section = Section::default();
    thread::scope(|scope| {
        for locks in [&here, &there] {
            scope.spawn(|| {
                for _ in 0..TURNS {
                    let entered = locks.blocking().run("job", &PATIENT, |_| section.enter());
                    entered.expect("its turn comes");
                }
            });
            scope.spawn(|| {
                pollster::block_on(async {
                    for _ in 0..TURNS {
                        let entered = locks.run("job", &PATIENT, async |_| section.enter()).await;
                        entered.expect("its turn comes");
                    }
                });
            });
        }
    });
    assert_eq!(section.count.into_inner(), 4 * TURNS);
}

fn waiting_thread_gets_lock_or_gives_up(store: TestStore) {
    let (here, there) = two_managers(&store);
    let guard = here.blocking().acquire("job", &PATIENT).expect("it is free");
    for locks in [here.blocking(), there.blocking()] {
        let hasty = PATIENT.timeout(Duration::from_millis(50));
        let error = locks.acquire("job", &hasty).expect_err("it is held");
        assert!(error.is_contended(), "{error}");
        assert!(locks.try_acquire("job", &PATIENT).expect("a reply").is_none());
    }
    thread::scope(|scope| {
        let next = || there.blocking().acquire("job", &PATIENT).map(|next| next.token());
        let waiter = scope.spawn(next);
        wait_until("it waits", || there.in_hand().keys > 0);
        let token = guard.token();
        guard.release().expect("a reply");
        assert!(waiter.join().expect("no panic").expect("its turn comes") > token);
    });
}

fn lock_of_panicking_body_is_free(store: TestStore) {
    let locks = store.cold_manager(LockManager::builder()).blocking();
    let run = || locks.run("job", &PATIENT, |_| panic!("on purpose"));
    let panic = thread::scope(|scope| scope.spawn(run).join()).expect_err("it goes on");
    assert_eq!(panic.downcast_ref(), Some(&"on purpose"));
    locks.acquire("job", &PATIENT).expect("it is free").release().expect("a reply");
}

fn dropped_guard_frees_lock(store: TestStore) {
    let locks = store.cold_manager(LockManager::builder()).blocking();
    drop(locks.acquire("job", &PATIENT).expect("it is free"));
    drop(locks.acquire_unfenced("job", &PATIENT).expect("it is free"));
    wait_until("it is released", || store.records() == 0);
}

const LONGER: Duration = Duration::from_hours(1);

fn release_returns_outcome(store: TestStore) {
    let (here, there) = two_managers(&store);
    let guard = here.blocking().acquire("job", &SHORT_LEASE).expect("it is free");
    let next = there.blocking().acquire("job", &PATIENT).expect("the lease ends");
    assert!(guard.extend(LONGER).expect_err("it has ended").is_lost());
    assert_eq!(guard.release().ok(), Some(ReleaseOutcome::AlreadyExpired));
    assert_eq!(next.release().ok(), Some(ReleaseOutcome::Released));

    let guard = here.blocking().acquire_unfenced("job", &PATIENT).expect("it is free");
    guard.extend(LONGER).expect("it is held");
    assert!(guard.remaining() > LONG_LEASE, "longer than it was acquired for");
    assert_eq!(guard.release().ok(), Some(ReleaseOutcome::Released));
    assert_eq!(store.records(), 0);
}

/// A renewal has two thirds of this lease to complete, which is longer than any load stalls a
/// thread.
const RENEWED: LockOptions = PATIENT.expire(Duration::from_secs(3));

fn lease_is_renewed_while_body_blocks(store: TestStore) {
    let (here, there) = two_managers(&store);
    let other = here.blocking().run("job", &RENEWED, |lock| {
        let mut left = lock.remaining();
        wait_until("it is renewed", || {
            let before = std::mem::replace(&mut left, lock.remaining());
            left > before
        });
        there.blocking().try_acquire("job", &PATIENT).expect("a reply").is_some()
    });
    assert!(!other.expect("it is free"), "it is held to the end of the body");
}

fn body_runs_on_when_its_lease_is_lost(store: TestStore) {
    let (here, there) = two_managers(&store);
    for on_lost in [OnLost::Cancel, OnLost::Finish] {
        let options = SHORT_LEASE.on_lost(on_lost);
        let mut next = None;
        let outcome = here.blocking().run("job", &options, |lock| {
            let next = next.insert(there.blocking().acquire("job", &PATIENT).expect("it ends"));
            assert!(lock.is_lost() && next.token() > lock.token());
        });
        assert_eq!(outcome.is_err_and(|error| error.is_lost()), on_lost == OnLost::Cancel);

        let next = next.expect("the body has run");
        assert!(!next.is_lost(), "the late release leaves the next holder alone");
        next.release().expect("a reply");
    }
}

fn section_inside_of_its_own_is_refused(store: TestStore) {
    let manager = store.cold_manager(LockManager::builder());
    let locks = manager.blocking();
    let run = locks.run("job", &PATIENT, |_| {
        let once = PATIENT.timeout(Duration::ZERO);
        let nested = [
            locks.acquire("job", &once).expect_err("it would wait for itself"),
            pollster::block_on(manager.acquire("job", &once)).expect_err("the same"),
        ];
        for error in nested {
            assert_matches!(error, LockError::Nested { .. }, "{error}");
        }
        locks.run("another job", &PATIENT, |_| ()).expect("it is free");
    });
    run.expect("it is free");
}

fn manager_that_was_shut_down_refuses(store: TestStore) {
    let locks = store.cold_manager(LockManager::builder()).blocking();
    let guard = locks.acquire("job", &PATIENT).expect("it is free");
    locks.shutdown().expect("the thread may block");
    assert!(guard.is_lost());
    assert_eq!(store.records(), 0);
    let error = locks.acquire("job", &PATIENT).expect_err("it was shut down");
    assert_matches!(error, LockError::ShutDown, "{error}");
}
