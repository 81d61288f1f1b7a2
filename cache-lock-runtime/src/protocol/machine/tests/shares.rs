//! Waiters that need a further request after other waiters have got a share or a permit.

use std::assert_matches;

use super::*;

const ATTEMPT: Duration = Duration::from_secs(1);

/// Times out the second of two waiters. It had `time_left` when the first one got in.
fn refusal_of_second(lane: Lane, time_left: Duration) -> Option<Refusal> {
    let mut key = Key { lane, ..Key::new() };
    let deadline = START + EXPIRE;
    let [first, second] = [EXPIRE, EXPIRE * 2].map(|expire| {
        let permits = if lane == Lane::Permit { 2 } else { 0 };
        let settings = Settings { permits, fenced: false, ..Settings::of(EXPIRE, expire) };
        Arc::new(Waiter::new(settings, deadline, deadline))
    });

    key.at(START, |machine| machine.join(&first));
    let token = key.request().token;
    key.at(START, |machine| machine.on_response(&token, busy(true)));

    let sent_at = deadline - time_left;
    key.at(sent_at, |machine| machine.on_timer());
    key.at(sent_at, |machine| machine.join(&second));
    key.at(sent_at, |machine| machine.on_response(&token, Ok(success(lane, sent_at))));
    assert!(first.take_handed().is_some() && second.take_handed().is_none());

    key.at(deadline, |machine| machine.give_up(&second))
}

fn success(lane: Lane, sent_at: Instant) -> AcquireResponse {
    match lane {
        Lane::Permit => {
            AcquireResponse::Permitted { count: 1, sent_at, has_remote_waiter: false, next: None }
        }
        _ => AcquireResponse::Acquired {
            fencing_tokens: TokenRange::NONE,
            sent_at,
            remote_waiters: 0,
            distance: Duration::ZERO,
        },
    }
}

#[test]
fn reader_without_time_for_its_request_reports_contention() {
    let refusal = refusal_of_second(Lane::Read, ATTEMPT / 100);
    assert_matches!(refusal, Some(Refusal::Busy { .. }));
}

#[test]
fn waiter_without_time_for_its_permit_reports_contention() {
    let refusal = refusal_of_second(Lane::Permit, ATTEMPT / 100);
    assert_matches!(refusal, Some(Refusal::Busy { .. }));
}

#[test]
fn silence_for_a_whole_attempt_is_not_contention() {
    for lane in [Lane::Read, Lane::Permit] {
        let refusal = refusal_of_second(lane, ATTEMPT);
        assert_matches!(refusal, Some(Refusal::Backend(_)), "{lane:?}: {refusal:?}");
    }
}
