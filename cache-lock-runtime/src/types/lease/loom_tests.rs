//! Runs each race on a lease's state in every interleaving, with loom's atomics in place of those
//! of `std`.

use loom::{
    cell::UnsafeCell,
    sync::{Arc, atomic},
    thread,
};

use self::state::{AtomicState, State};
use super::{Instant, LostReason};

#[expect(clippy::duplicate_mod, reason = "this copy imports loom's atomics")]
#[path = "state.rs"]
mod state;

const EARLY: Instant = Instant::from_nanos(999);
const DEADLINE: Instant = Instant::from_nanos(1000);
const RENEWED: Instant = Instant::from_nanos(2000);

fn state_at(state: &AtomicState, now: Instant) -> State {
    state.at(now, || LostReason::Expired, || ())
}

/// As `Lease::on_extended` does for a renewal and for `extend`. Its thread has read the clock just
/// before the deadline.
fn renew(state: &AtomicState) -> bool {
    state_at(state, EARLY).is_active() && state.extend(RENEWED)
}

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
        let state = Arc::new(AtomicState::new(DEADLINE));
        let loss = spawn(&state, |state| state.lose(LostReason::Gone));
        let is_released = state.release(EARLY);

        assert_ne!(is_released, loss.join().expect("no panic"));
        let end = if is_released { State::Released } else { State::Lost(LostReason::Gone) };
        assert_eq!(state.get(), end);
    });
}

#[cfg(feature = "heavy")]
#[test]
fn shutdown_does_not_revive_a_lease() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new(DEADLINE));
        let shutdown = spawn(&state, |state| state.notify(State::ShuttingDown));
        let loss = spawn(&state, |state| state.lose(LostReason::Expired));
        let is_released = state.release(EARLY);
        assert!(!state.get().is_active());

        let [is_notified, is_lost] = [shutdown, loss].map(|other| other.join().expect("no panic"));
        assert_ne!(is_released, is_lost);
        assert!(!state.get().is_active());
        assert_eq!(is_notified, state.get() == State::Lost(LostReason::ShutDown));
    });
}

#[test]
fn holder_sees_one_reason_for_a_loss() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new(DEADLINE));
        let loss = spawn(&state, |state| state.lose(LostReason::Gone));
        state.notify(State::ShuttingDown);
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
        let state = Arc::new(AtomicState::new(DEADLINE));
        let resource = Arc::new(UnsafeCell::new(()));

        let of_body = Arc::clone(&resource);
        let body = spawn(&state, move |state| {
            let _busy = state.busy();
            if state.get() == State::Held {
                of_body.with_mut(drop);
            }
        });

        // As `Core::release_stopped` does, after which the next holder runs.
        state.notify(State::ShuttingDown);
        if !state.is_busy() && state.release(EARLY) {
            resource.with_mut(drop);
        }

        body.join().expect("no panic");
    });
}

#[test]
fn transition_keeps_a_running_body_marked() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new(DEADLINE));
        let shutdown = spawn(&state, |state| state.notify(State::ShuttingDown));
        let busy = state.busy();
        shutdown.join().expect("no panic");
        assert!(state.is_busy());

        drop(busy);
        assert_eq!((state.get(), state.is_busy()), (State::ShuttingDown, false));
    });
}

#[test]
fn renewal_does_not_revive_a_lease_that_was_seen_expired() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new(DEADLINE));
        let renewal = spawn(&state, renew);
        let seen = state_at(&state, DEADLINE);

        let is_renewed = renewal.join().expect("no panic");
        assert_eq!(seen.is_active(), is_renewed);
        assert_eq!(state_at(&state, DEADLINE), seen);
    });
}

#[test]
fn exactly_one_thread_reports_an_expiry() {
    let is_reported = |state: &AtomicState| {
        let mut is_reported = false;
        state.at(DEADLINE, || LostReason::Expired, || is_reported = true);
        is_reported
    };

    loom::model(move || {
        let state = Arc::new(AtomicState::new(DEADLINE));
        let other = spawn(&state, is_reported);

        assert_ne!(is_reported(&state), other.join().expect("no panic"));
    });
}

/// The next section may get the rest of the tenure, which ends with this deadline.
#[test]
fn renewal_does_not_move_the_deadline_of_a_released_lease() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new(DEADLINE));
        let renewal = spawn(&state, renew);
        let in_time = state.release(DEADLINE);
        let deadline = state.deadline();

        let is_renewed = renewal.join().expect("no panic");
        assert_eq!(in_time, is_renewed);
        assert_eq!((state.get(), state.deadline()), (State::Released, deadline));
    });
}

#[test]
fn renewal_continues_during_a_shutdown_unless_the_lease_was_seen_expired() {
    loom::model(|| {
        let state = Arc::new(AtomicState::new(DEADLINE));
        let renewal = spawn(&state, renew);

        let _busy = state.busy();
        state.notify(State::ShuttingDown);
        let seen = state_at(&state, DEADLINE);

        let is_renewed = renewal.join().expect("no panic");
        let end = if is_renewed { State::ShuttingDown } else { State::Lost(LostReason::ShutDown) };
        assert_eq!((seen, state_at(&state, DEADLINE), state.is_busy()), (end, end, true));
    });
}

#[test]
fn shorter_extension_does_not_undo_a_longer_one() {
    const LONGER: Instant = Instant::from_nanos(3000);

    loom::model(|| {
        let state = Arc::new(AtomicState::new(DEADLINE));
        let renewal = spawn(&state, renew);
        assert!(state.extend(LONGER));

        assert!(renewal.join().expect("no panic"));
        assert_eq!(state.deadline(), LONGER);
    });
}
