//! A push and its echo, in each order, and each without the other.

use std::task::{Context, Waker};

use super::*;

const SOURCE: EchoSource = EchoSource(3);
const HEAD_START: Duration = Duration::from_millis(5);

fn transfer() -> Option<(u64, Numbers)> {
    Some((SECRET, Numbers::new(7, 7)))
}

fn busy_with_echo() -> Result<AcquireResponse, AcquireError> {
    let mut response = busy(true);
    if let Ok(AcquireResponse::Busy { standing, echo, .. }) = &mut response {
        *standing = Some(StandingRequest { sent_at: START, holder: Commitment::to(SECRET) });
        *echo = Some(SOURCE);
    }
    response
}

/// A key whose only waiter sleeps, and expects an echo. Its request stands.
fn expecting() -> (Key, OwnerToken, Arc<Waiter>) {
    let (mut key, waiter) = (Key::new(), waiter(EXPIRE));
    key.at(START, |machine| machine.join(&waiter));
    let token = key.request().token;
    key.at(START, |machine| machine.answered(&token, busy_with_echo()));
    assert!(waiter.poll_outcome(&mut Context::from_waker(Waker::noop())).is_pending());
    key.effects = Effects::default();
    (key, token, waiter)
}

#[test]
fn leader_claims_at_the_echo_until_its_head_start_is_over() {
    for echo_is_first in [true, false] {
        let (mut key, token, _waiter) = expecting();
        if !echo_is_first {
            assert!(key.at(START, |machine| machine.await_echo(&token)));
        }
        let is_ahead = key.at(START, |machine| machine.echoed(SOURCE, token.clone(), None));
        assert_eq!(is_ahead, echo_is_first);
        assert!(matches!(key.request().kind, RequestKind::Claim));
        assert!(key.effects.asker.is_some() && key.effects.wake.len() == 1);
        if echo_is_first {
            key.at(START, |machine| machine.follow_echo(&token));
        }
        // Also if the claim waits for room on its connection.
        key.at(START, |machine| machine.delayed(&token));
        assert_eq!(key.due(), START + HEAD_START);
        key.at(START + HEAD_START, |machine| machine.on_timer());
        assert!(key.effects.take_over.is_some());
    }
}

#[test]
fn driver_claims_when_no_echo_comes() {
    let (mut key, token, waiter) = expecting();
    assert!(key.at(START, |machine| machine.await_echo(&token)));
    assert!(key.effects.acquire.is_none());
    let due = key.due();
    assert_eq!(due, START + HEAD_START);
    key.at(due, |machine| machine.on_timer());
    assert!(matches!(key.request().kind, RequestKind::Claim) && key.effects.asker.is_none());

    assert!(!key.at(due, |machine| machine.echoed(SOURCE, token, transfer())));
    assert!(!key.effects.has_work() && waiter.take_handed().is_none());
}

#[test]
fn driver_claims_for_a_leader_that_is_being_polled() {
    let (mut key, token, waiter) = expecting();
    drop(waiter.take_waker());
    key.at(START, |machine| machine.echoed(SOURCE, token, None));
    assert!(matches!(key.request().kind, RequestKind::Claim) && key.effects.asker.is_none());
}

#[test]
fn second_waiter_ends_the_wait_for_an_echo() {
    for is_pushed in [true, false] {
        let (mut key, token, _waiter) = expecting();
        if is_pushed {
            key.at(START, |machine| machine.await_echo(&token));
        }
        key.at(START, |machine| machine.join(&waiter(EXPIRE)));
        assert_eq!(key.effects.acquire.is_some(), is_pushed);
        assert!(!key.at(START, |machine| machine.await_echo(&token)));
        assert!(!key.at(START, |machine| machine.echoed(SOURCE, token, None)));
    }
}

#[test]
fn echo_of_a_transfer_begins_the_section() {
    let (mut key, token, waiter) = expecting();
    key.at(START, |machine| machine.await_echo(&token));
    key.at(START, |machine| machine.echoed(SOURCE, token, transfer()));
    assert_eq!(waiter.take_handed().expect("it needs no claim").fence(), Some(7));
}

/// That connection may have missed the true transfer.
#[test]
fn echo_over_another_connection_begins_no_section() {
    let (mut key, token, waiter) = expecting();
    assert!(!key.at(START, |machine| machine.echoed(EchoSource(4), token, transfer())));
    assert!(!key.effects.has_work() && waiter.take_handed().is_none());
}

/// The true transfer has revealed the secret, and the driver has not read it yet.
#[test]
fn echo_before_the_response_ends_the_standing() {
    let (mut key, waiter) = (Key::new(), waiter(EXPIRE));
    key.at(START, |machine| machine.join(&waiter));
    let token = key.request().token;
    assert!(key.at(START, |machine| machine.echoed(SOURCE, token.clone(), transfer())));
    key.at(START, |machine| machine.answered(&token, busy_with_echo()));
    key.at(START, |machine| machine.echoed(SOURCE, token, transfer()));
    assert!(waiter.take_handed().is_none());
    assert!(matches!(key.request().kind, RequestKind::Again));
}

/// A runtime that was blocked reads its echoes late.
#[test]
fn echo_for_a_token_that_is_over_releases_nothing() {
    let mut key = Key::new();
    let token = key.tokens.next();
    assert!(!key.at(START, |machine| machine.echoed(SOURCE, token, None)));
    assert!(!key.effects.has_work());
}
