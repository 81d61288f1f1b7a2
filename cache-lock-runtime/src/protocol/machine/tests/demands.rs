//! Readers whose share is demanded, by a writer or by a forced release.

use std::task::{Context, Poll, Waker};

use super::*;
use crate::protocol::messages::{Extended, Extension};

/// So long after `START`, a reader needs a check.
const LATER: Instant = Instant::from_nanos(2_000_000_000);

/// A key that one reader has held since `START`, that reader, and the token of its share.
fn reading() -> (Key, Arc<Waiter>, OwnerToken) {
    let mut key = Key { lane: Lane::Read, ..Key::new() };
    let reader = waiter_with(EXPIRE, EXPIRE, false);
    key.at(START, |machine| machine.join(&reader));

    let token = key.request().token;
    key.at(START, |machine| machine.on_response(&token, Ok(acquired_at_start(TokenRange::NONE))));
    (key, reader, token)
}

fn try_once(key: &mut Key, now: Instant) -> Arc<Waiter> {
    let single_try = waiter_with(EXPIRE, Duration::ZERO, false);
    key.at(now, |machine| machine.join(&single_try));
    single_try
}

fn reply_to_check(key: &mut Key, now: Instant, reply: Extended) {
    let check: Box<Extension> = key.effects.check.take().expect("a check");
    key.at(now, |machine| machine.on_check_result(&check, now, Ok((now, reply))));
}

fn is_refused(reader: &Waiter) -> bool {
    let outcome = reader.poll_outcome(&mut Context::from_waker(Waker::noop()));
    matches!(outcome, Poll::Ready(Err(_)))
}

#[test]
fn only_the_check_after_a_demand_refuses_a_reader() {
    let (mut key, _reader, token) = reading();
    key.at(START, |machine| machine.on_demand(token));

    let single_try = try_once(&mut key, START);
    assert!(single_try.take_handed().is_none() && !is_refused(&single_try));

    reply_to_check(&mut key, START, Extended::Barred);
    assert!(is_refused(&single_try));
}

#[test]
fn demand_before_the_share_refuses_no_reader() {
    let mut key = Key { lane: Lane::Read, ..Key::new() };
    let reader = waiter_with(EXPIRE, EXPIRE, false);
    key.at(START, |machine| machine.join(&reader));

    let token = key.request().token;
    key.at(START, |machine| machine.on_demand(token.clone()));
    key.at(START, |machine| machine.on_response(&token, Ok(acquired_at_start(TokenRange::NONE))));

    let single_try = try_once(&mut key, START);
    assert!(single_try.take_handed().is_none() && !is_refused(&single_try));
}

#[test]
fn demand_during_a_check_refuses_no_reader() {
    let (mut key, _reader, token) = reading();
    let before = try_once(&mut key, LATER);

    key.at(LATER, |machine| machine.on_demand(token));
    let after = try_once(&mut key, LATER);

    assert!(!is_refused(&before) && !is_refused(&after));
}

#[test]
fn demand_refuses_no_reader_for_a_writer_that_has_left() {
    let (mut key, _reader, token) = reading();
    try_once(&mut key, LATER);
    reply_to_check(&mut key, LATER, Extended::Barred);

    let now = LATER + Duration::from_secs(2);
    let single_try = try_once(&mut key, now);
    key.at(now, |machine| machine.on_demand(token));

    assert!(!is_refused(&single_try));
}

#[test]
fn reader_that_can_wait_causes_no_check_right_after_a_demand() {
    let (mut key, reader, token) = reading();
    let _held = reader.take_handed().expect("it holds the share");
    key.at(START, |machine| machine.on_demand(token));
    key.at(START, |machine| machine.join(&waiter_with(EXPIRE, EXPIRE, false)));
    assert!(key.effects.check.is_none());

    let due = START + Duration::from_millis(100);
    key.at(due, |machine| machine.on_timer());
    assert!(key.effects.check.is_some());
}
