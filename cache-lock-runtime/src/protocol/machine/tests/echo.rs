//! A push and its echo, in each order, and each without the other.

use std::task::{Context, Waker};

use super::*;
use crate::protocol::messages::Transfer;

const SOURCE: EchoSource = EchoSource(3);
const HEAD_START: Duration = Duration::from_millis(5);

fn transfer() -> Option<Transfer> {
    Some(Transfer { secret: SECRET, numbers: Numbers::new(7, 7) })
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
            key.at(START, |machine| machine.pushed(token.clone(), None));
        }
        let is_ahead = key.at(START, |machine| machine.echoed(SOURCE, token.clone(), None));
        assert_eq!(is_ahead, echo_is_first);
        assert!(matches!(key.request().kind, RequestKind::Claim));
        assert!(key.effects.asker.is_some() && key.effects.wake.len() == 1);
        if echo_is_first {
            key.at(START, |machine| machine.follow_echo(token.clone()));
        }
        // Also if the claim waits for room on its connection.
        key.at(START, |machine| machine.delayed(&token));
        assert_eq!(key.due(), START + HEAD_START);
        key.at(START + HEAD_START, |machine| machine.on_timer());
        assert!(key.effects.take_over.is_some());
        assert!(matches!(key.queue.refusal, Some(Refusal::Busy { .. })));
    }
}

#[test]
fn cancelled_claim_on_a_blocked_runtime_is_released_by_the_driver() {
    let (mut key, token, waiter) = expecting();
    key.at(START, |machine| machine.echoed(SOURCE, token.clone(), None));
    key.at(START, |machine| machine.leave(&waiter));
    let error = BackendError::new(BackendErrorKind::Timeout, "it stands still");
    let abandoned = AcquireError { error, fate: Fate::Abandoned };
    key.at(START, |machine| machine.answered(&token, Err(abandoned)));
    assert_eq!(key.effects.release.map(|release| release.token), Some(token));
}

#[test]
fn driver_claims_when_no_echo_comes() {
    let (mut key, token, waiter) = expecting();
    key.at(START, |machine| machine.pushed(token.clone(), None));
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
            key.at(START, |machine| machine.pushed(token.clone(), None));
        }
        key.at(START, |machine| machine.join(&waiter(EXPIRE)));
        assert_eq!(key.effects.acquire.is_some(), is_pushed);
        assert!(!key.at(START, |machine| machine.echoed(SOURCE, token.clone(), None)));
        key.at(START, |machine| machine.pushed(token, None));
        assert!(matches!(key.request().kind, RequestKind::Claim) && key.effects.asker.is_none());
    }
}

#[test]
fn echo_of_a_transfer_begins_the_section() {
    let (mut key, token, waiter) = expecting();
    key.at(START, |machine| machine.pushed(token.clone(), transfer()));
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

/// The number of the section after these events and then the response, if it needs no further request.
fn before_response(events: impl FnOnce(&mut Machine<'_>, OwnerToken)) -> Option<i64> {
    let (mut key, waiter) = (Key::new(), waiter(EXPIRE));
    key.at(START, |machine| machine.join(&waiter));
    let token = key.request().token;
    key.at(START, |machine| events(machine, token.clone()));
    key.at(START, |machine| machine.answered(&token, busy_with_echo()));
    let lease = waiter.take_handed();
    assert_eq!(key.effects.acquire.is_some(), lease.is_none());
    lease?.fence()
}

#[test]
fn first_transfer_that_overtakes_the_response_begins_the_section() {
    let forged = Some(Transfer { secret: SECRET, numbers: Numbers::new(9, 9) });
    let echo_first = before_response(|machine, token| {
        assert!(machine.echoed(SOURCE, token.clone(), transfer()));
        machine.echoed(SOURCE, token.clone(), forged);
        machine.pushed(token, forged);
    });
    let push_first = before_response(|machine, token| {
        machine.pushed(token.clone(), transfer());
        assert!(!machine.echoed(SOURCE, token, forged));
    });
    assert_eq!([echo_first, push_first], [Some(7), Some(7)]);
}

#[test]
fn doubtful_transfer_that_overtakes_the_response_is_claimed() {
    let doubtful: [fn(&mut Machine<'_>, OwnerToken); 4] = [
        |machine, token| assert!(machine.echoed(EchoSource(4), token, transfer())),
        |machine, token| {
            machine
                .pushed(token, Some(Transfer { secret: SECRET + 1, numbers: Numbers::new(7, 7) }))
        },
        |machine, token| {
            machine.pushed(token.clone(), None);
            machine.pushed(token, transfer());
        },
        |machine, token| {
            machine.pushed(token.clone(), transfer());
            machine.demanded(token);
        },
    ];
    assert_eq!(doubtful.map(before_response), [None; 4]);
}

/// The push of an earlier echo was lost, and the driver takes a true transfer for it.
#[test]
fn push_that_seems_to_follow_an_echo_ends_the_standing() {
    let waiter = waiter(EXPIRE);
    let (mut key, token) = standing(&waiter);
    key.at(START, |machine| machine.follow_echo(token.clone()));
    key.at(START, |machine| machine.pushed(token, transfer()));
    assert!(waiter.take_handed().is_none());
    assert!(matches!(key.request().kind, RequestKind::Claim));
}

/// A runtime that was blocked reads its echoes late.
#[test]
fn echo_for_a_token_that_is_over_releases_nothing() {
    let mut key = Key::new();
    let token = key.tokens.next();
    assert!(!key.at(START, |machine| machine.echoed(SOURCE, token, None)));
    assert!(!key.effects.has_work());
}
