//! Runs each race on a lease's state in every interleaving, with loom's atomics in place of those
//! of `std`.

use loom::{
    cell::UnsafeCell,
    sync::{Arc, atomic},
    thread,
};

use self::state::{AtomicState, State};
use super::LostReason;

#[expect(clippy::duplicate_mod, reason = "this copy imports loom's atomics")]
#[path = "state.rs"]
mod state;

fn spawn<T: 'static>(
    state: &Arc<AtomicState>,
    action: impl FnOnce(&AtomicState) -> T + 'static,
) -> thread::JoinHandle<T> {
    let state = Arc::clone(state);
    thread::spawn(move || action(&state))
}

#[test]
fn exactly_one_of_release_and_loss_ends_a_lease() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new());
        let loss = spawn(&state, |state| state.lose(LostReason::Gone));
        let is_released = state.release();

        assert_ne!(is_released, loss.join().expect("no panic"));
        let end = if is_released { State::Released } else { State::Lost(LostReason::Gone) };
        assert_eq!(state.get(), end);
    });
}

#[test]
fn shutdown_does_not_revive_a_lease() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new());
        let shutdown = spawn(&state, AtomicState::drain);
        let loss = spawn(&state, |state| state.lose(LostReason::Expired));
        let is_released = state.release();
        assert!(!state.get().is_active());

        let [has_drained, is_lost] = [shutdown, loss].map(|other| other.join().expect("no panic"));
        assert_ne!(is_released, is_lost);
        assert!(!state.get().is_active());
        assert_eq!(has_drained, state.get() == State::Lost(LostReason::ShutDown));
    });
}

#[test]
fn holder_sees_one_reason_for_a_loss() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new());
        let loss = spawn(&state, |state| state.lose(LostReason::Gone));
        state.drain();
        let first = state.get().lost_reason();
        loss.join().expect("no panic");

        assert!(first.is_some());
        assert_eq!(state.get().lost_reason(), first);
    });
}

/// Loom fails the test if the two accesses to the resource can overlap.
#[test]
fn shutdown_does_not_release_the_lock_under_a_running_body() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new());
        let resource = Arc::new(UnsafeCell::new(()));

        let of_body = Arc::clone(&resource);
        let body = spawn(&state, move |state| {
            let _busy = state.busy();
            if state.get() == State::Held {
                of_body.with_mut(drop);
            }
        });

        // As `Core::release_stopped` does, after which the next holder runs.
        state.drain();
        if !state.is_busy() && state.release() {
            resource.with_mut(drop);
        }

        body.join().expect("no panic");
    });
}

#[test]
fn transition_keeps_a_running_body_marked() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new());
        let shutdown = spawn(&state, AtomicState::drain);
        let busy = state.busy();
        shutdown.join().expect("no panic");
        assert!(state.is_busy());

        drop(busy);
        assert_eq!((state.get(), state.is_busy()), (State::Draining, false));
    });
}
