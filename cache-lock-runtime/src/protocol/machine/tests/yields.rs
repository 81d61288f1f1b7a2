//! Callers that arrive while their manager yields the lock.

use std::{
    assert_matches,
    task::{Context, Poll, Waker},
};

use super::*;

/// A key whose release has yielded the lock at `START`, and has had no reply.
fn releasing() -> Key {
    let mut key = Key { waiting: Waiting::Polled, ..Key::new() };
    let caller = waiter(EXPIRE);
    key.at(START, |machine| machine.join(&caller));

    let token = key.request().token;
    let granted = AcquireResponse::Acquired {
        fencing_tokens: TokenRange::new(1, 1),
        sent_at: START,
        remote_waiters: 1,
        distance: Duration::from_millis(50),
    };
    key.at(START, |machine| machine.on_response(&token, Ok(granted)));

    key.at(START, |machine| machine.end_section(&lease_of(&caller), true));
    key
}

/// A key whose release has failed once, and that release's token.
fn failing() -> (Key, OwnerToken) {
    let mut key = releasing();
    let token = key.effects.release.take().expect("a release").token;
    let error = BackendError::new(BackendErrorKind::Timeout, "no reply");

    key.at(START, |machine| machine.on_release_failed(&token, &error));
    (key, token)
}

/// The refusal of a single try that arrives behind a caller that waits for the end of the yield.
/// `None` if it waits for that caller's request.
fn refusal_of_a_try(mut key: Key) -> Option<Refusal> {
    let single_try = waiter(Duration::ZERO);
    key.at(START, |machine| machine.join(&waiter(EXPIRE)));
    key.at(START, |machine| machine.join(&single_try));

    match single_try.poll_outcome(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => Some(outcome.expect_err("the manager has no lock")),
        Poll::Pending => None,
    }
}

#[test]
fn holder_that_had_to_poll_yields_for_as_long_as_its_rivals_need() {
    let mut key = releasing();

    key.at(START, |machine| machine.join(&waiter(EXPIRE)));
    assert!(key.effects.acquire.is_none() && key.due() > START + Duration::from_millis(50));
}

#[test]
fn yield_that_fails_is_no_contention() {
    let (key, _) = failing();

    let refusal = refusal_of_a_try(key);
    assert_matches!(refusal, Some(Refusal::Backend(_)));
}

#[test]
fn yield_that_succeeds_after_a_failure_is_no_outage() {
    let (mut key, token) = failing();
    key.at(START, |machine| machine.on_released(&token));

    let refusal = refusal_of_a_try(key);
    assert!(refusal.is_none(), "{refusal:?}");
}

#[test]
fn yield_refuses_no_caller() {
    let refusal = refusal_of_a_try(releasing());
    assert!(refusal.is_none(), "{refusal:?}");
}
