//! Leases that their waiters do not take.

use std::{
    assert_matches,
    task::{Context, Poll, Waker},
};

use super::*;

const MS: Duration = Duration::from_millis(1);

fn slow(delay: Duration, renew: bool) -> Arc<Waiter> {
    let settings = Settings { renew, ..Settings::of(EXPIRE * 9, EXPIRE) };
    Arc::new(
        Waiter::new(settings, START + EXPIRE * 9, START + EXPIRE * 9).of_call(START, Some(delay)),
    )
}

/// A key whose first waiter has an offer with the only fencing token.
fn offered(mut key: Key, waiters: &[Arc<Waiter>]) -> (Key, OwnerToken) {
    for waiter in waiters {
        key.at(START, |machine| machine.join(waiter));
    }

    let token = key.request().token;
    let granted = acquired_at_start(TokenRange::new(7, 7));
    key.at(START, |machine| machine.on_response(&token, Ok(granted)));
    (key, token)
}

fn fire(key: &mut Key) -> Duration {
    let due = key.due();
    key.at(due, |machine| machine.on_timer());
    due - START
}

#[test]
fn wake_ups_double_after_the_head_start() {
    let waiters = [EXPIRE; 20].map(waiter);
    let (mut key, _) = offered(Key::new(), &waiters);

    for (time, woken) in [(100, 1), (120, 3), (140, 7), (160, 15), (180, 19)] {
        assert_eq!(fire(&mut key), MS * time);
        assert_eq!(waiters.iter().filter(|waiter| waiter.is_refused()).count(), woken);
        assert!(waiters[0].has_untaken_lease() && waiters[woken].is_refused());
    }
}

#[test]
fn woken_waiter_takes_the_lease_over_with_its_fencing_token() {
    let waiters = [EXPIRE; 2].map(waiter);
    let (mut key, _) = offered(Key::new(), &waiters);
    let now = START + fire(&mut key);

    let woken = slow(MS, true);
    key.at(now, |machine| machine.join(&woken));
    assert_eq!(lease_of(&woken).fence(), Some(7));
    assert!(waiters[0].is_refused() && key.effects.acquire.is_none());
}

#[test]
fn woken_waiter_without_time_for_its_request_reports_contention() {
    let waiters = [EXPIRE; 2].map(waiter);
    let (mut key, token) = offered(Key::new(), &waiters);
    key.at(START, |machine| machine.on_demand(token));
    let now = START + fire(&mut key);
    assert!(waiters[1].is_refused() && key.effects.release.is_some());

    let deadline = now + MS;
    let woken = Waiter::new(waiters[1].settings, deadline, deadline);
    let woken = Arc::new(woken.of_call(START, Some(Duration::ZERO)));
    key.at(now, |machine| machine.join(&woken));

    let refusal = key.at(deadline, |machine| machine.give_up(&woken));
    assert_matches!(refusal, Some(Refusal::Busy { .. }));
}

#[test]
fn woken_waiter_is_kept_out_only_if_no_permit_is_free() {
    for (permits, is_kept_out) in [(1, true), (10, false)] {
        let settings = Settings { lane: Lane::Permit, permits, ..Settings::of(EXPIRE, EXPIRE) };
        let settings = Settings { fenced: false, ..settings };
        let deadline = START + EXPIRE;
        let [parked, woken] = [(); 2].map(|()| Arc::new(Waiter::new(settings, deadline, deadline)));

        let mut key = Key { lane: Lane::Permit, ..Key::new() };
        key.at(START, |machine| machine.join(&parked));
        let token = key.request().token;
        let permitted = AcquireResponse::Permitted {
            count: 1,
            sent_at: START,
            has_remote_waiter: false,
            next: None,
        };
        key.at(START, |machine| machine.on_response(&token, Ok(permitted)));
        key.at(START, |machine| machine.join(&woken));
        fire(&mut key);

        let outcome = woken.poll_outcome(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(Err(refusal)) = outcome else { panic!("the waiter was not woken") };
        assert_eq!(matches!(refusal, Refusal::Displaced(..)), is_kept_out, "{refusal:?}");
    }
}

#[test]
fn offer_to_a_slow_caller_is_bounded() {
    for (delay, renew, is_demanded, lasts) in [
        (300, true, true, MS * 600),
        (1500, true, true, MS * 1000),
        (1500, true, false, MS * 3000),
        (9000, true, false, EXPIRE / 3),
        (9000, false, false, EXPIRE / 10),
    ] {
        let (mut key, token) = offered(Key::new(), &[slow(MS * delay, renew)]);
        if is_demanded {
            key.at(START, |machine| machine.on_demand(token));
        }

        assert_eq!(fire(&mut key), lasts, "{delay} ms");
        assert_eq!(key.effects.release.is_some(), is_demanded || key.effects.acquire.is_none());
    }
}

#[test]
fn slow_caller_without_pushes_gets_new_offers_with_yields_between() {
    let caller = slow(MS * 1200, true);
    let (mut key, mut token) =
        offered(Key { has_pushes: false, ..Key::new() }, &[Arc::clone(&caller)]);

    for _ in 0..2 {
        let now = START + fire(&mut key);
        let pass = key.request();
        assert_matches!(&pass.kind, RequestKind::Pass(old) if old.yields && old.token == token);
        key.at(now, |machine| {
            machine.on_response(&pass.token, Ok(AcquireResponse::Free { listed: false }))
        });

        let sent_at = START + fire(&mut key);
        token = key.request().token;
        let granted = AcquireResponse::Acquired {
            fencing_tokens: TokenRange::new(8, 8),
            sent_at,
            remote_waiters: 0,
            distance: Duration::ZERO,
        };
        key.at(sent_at, |machine| machine.on_response(&token, Ok(granted)));
        assert!(caller.has_untaken_lease());
    }

    fire(&mut key);
    assert!(caller.is_refused() && key.effects.release.is_some(), "twice its delay has passed");
}

#[test]
fn yielded_permit_refuses_no_caller_that_does_not_wait() {
    let permit = |timeout| {
        let settings = Settings {
            lane: Lane::Permit,
            permits: 1000,
            fenced: false,
            ..Settings::of(timeout, EXPIRE)
        };
        Arc::new(Waiter::new(settings, START + timeout, START + EXPIRE))
    };

    let mut key = Key { lane: Lane::Permit, ..Key::new() };
    key.queue.permits.yields_until = START + MS * 5;
    key.at(START, |machine| machine.join(&permit(EXPIRE)));
    assert!(key.effects.acquire.is_none());

    let impatient = permit(Duration::ZERO);
    key.at(START, |machine| machine.join(&impatient));
    assert!(!impatient.is_resolved());
    assert_eq!(key.request().tokens().count(), 2);
}

#[test]
fn unpolled_waiter_keeps_its_lease_longer_while_no_one_waits() {
    let mut key = Key::new();
    key.at(START, |machine| machine.join(&waiter(EXPIRE)));
    let token = key.request().token;
    let got = acquired_at_start(TokenRange::new(1, 1));
    key.at(START, |machine| machine.on_response(&token, Ok(got)));
    assert_eq!(key.due(), START + EXPIRE / 10);

    let next = waiter(EXPIRE);
    let soon = START + Duration::from_millis(100);
    key.at(START, |machine| machine.join(&next));
    assert_eq!(key.due(), soon);
    key.at(START, |machine| machine.leave(&next));
    key.at(START, |machine| machine.on_demand(token));
    assert_eq!(key.due(), soon);
}

#[test]
fn parked_set_keeps_a_lock_until_its_timeout_or_its_first_renewal() {
    for (timeout, kept) in [(EXPIRE / 4, EXPIRE / 4), (EXPIRE, EXPIRE / 3)] {
        let settings = Settings { is_in_set: true, ..Settings::of(timeout, EXPIRE) };
        let mut key = Key::new();
        let caller = Arc::new(Waiter::new(settings, START, START + timeout));
        key.at(START, |machine| machine.join(&caller));

        let token = key.request().token;
        let granted = acquired_at_start(TokenRange::new(1, 1));
        key.at(START, |machine| machine.on_response(&token, Ok(granted)));
        key.at(START, |machine| machine.on_missed_pushes());

        let mut now = START;
        while key.effects.release.is_none() {
            now = key.due();
            key.at(now, |machine| machine.on_timer());
        }
        assert_eq!(now - START, kept);
    }
}
