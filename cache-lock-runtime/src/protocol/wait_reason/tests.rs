use BackendErrorKind::{Overloaded, ReadOnly, Timeout, Unavailable};
use Request::{InFlight, Overdue, Queued};
use Verdict::{Backend, Contended, Waits};

use super::*;

const ATTEMPT: Duration = Duration::from_secs(1);
/// When the waiter stops waiting for a response.
const END: u64 = 5000;
/// An earlier end of its `timeout`.
const EARLY: u64 = 4500;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Waits,
    Contended,
    Backend(BackendErrorKind),
}

/// With its time in milliseconds.
#[derive(Clone, Copy, Debug)]
enum Event {
    Taken(u64),
    Failed(u64),
    Undecided(u64),
    Freed(u64),
    OwnHolder,
    Forgotten,
}

fn at(milliseconds: u64) -> Instant {
    Instant::from_nanos(milliseconds * 1_000_000)
}

fn after(events: &[Event]) -> WaitReason {
    let error = |kind| BackendError::new(kind, "a test");
    let mut reason = WaitReason::new();

    for event in events {
        reason.note_request_ended();
        match *event {
            Event::Taken(time) => reason.learn(Refusal::BUSY, at(time)),
            Event::Failed(time) => reason.learn(Refusal::Backend(error(ReadOnly)), at(time)),
            Event::Undecided(time) => reason.note_undecided(error(Unavailable), at(time), ATTEMPT),
            Event::Freed(time) => reason.end_contention(at(time)),
            Event::OwnHolder => reason.note_own_holder(),
            Event::Forgotten => reason.forget(),
        }
    }
    reason
}

fn timed_out(now: u64, request: Request) -> TimedOut {
    TimedOut {
        now: at(now),
        response_deadline: at(END),
        attempt: ATTEMPT,
        displaced: None,
        request,
        is_last_try: false,
        has_demanded: false,
    }
}

fn verdict(events: &[Event], waiter: TimedOut) -> Verdict {
    match after(events).verdict(waiter) {
        None => Waits,
        Some(Refusal::Busy { .. }) => Contended,
        Some(Refusal::Backend(error)) => Backend(error.kind()),
        Some(other) => panic!("{other:?}"),
    }
}

#[test]
fn verdict_follows_from_the_events_and_the_request() {
    use Event::{Failed, Forgotten, Freed, OwnHolder, Taken, Undecided};

    let table: &[(&[Event], u64, Request, Verdict)] = &[
        (&[], EARLY, Queued, Waits),
        (&[], EARLY, InFlight, Waits),
        (&[], EARLY, Overdue, Backend(Timeout)),
        (&[], END, Queued, Backend(Overloaded)),
        (&[], END, InFlight, Backend(Timeout)),
        (&[Taken(4000)], EARLY, Request::None, Contended),
        (&[Taken(4000)], END, InFlight, Contended),
        (&[Taken(3000)], END, Overdue, Backend(Timeout)),
        (&[Taken(3000), Failed(4000)], EARLY, InFlight, Backend(ReadOnly)),
        (&[Failed(3000), Taken(4000)], EARLY, InFlight, Contended),
        (&[Failed(3000), OwnHolder], EARLY, Request::None, Contended),
        (&[Taken(4000), Forgotten], END, InFlight, Backend(Timeout)),
        (&[Taken(3000), Freed(4001)], EARLY, InFlight, Waits),
        (&[Taken(3000), Freed(4001)], END, InFlight, Contended),
        (&[Taken(3000), Freed(4000)], END, InFlight, Backend(Timeout)),
        (&[Failed(3000), Freed(4001)], END, InFlight, Backend(Timeout)),
        (&[Undecided(4000)], EARLY, Request::None, Waits),
        (&[Undecided(4000)], END, Queued, Backend(Unavailable)),
        (&[Taken(3001), Undecided(4000)], END, InFlight, Contended),
        (&[Taken(3000), Undecided(4000)], END, InFlight, Backend(Unavailable)),
        (&[Failed(3999), Undecided(4000)], END, InFlight, Backend(Unavailable)),
        (&[Undecided(3000), Forgotten], END, InFlight, Backend(Timeout)),
    ];

    for (events, now, request, expected) in table {
        let verdict = verdict(events, timed_out(*now, *request));
        assert_eq!(verdict, *expected, "{events:?} at {now} ms, {request:?}");
    }
}

#[test]
fn last_try_is_awaited_while_there_is_time() {
    let table =
        [(EARLY, InFlight, Waits), (END, InFlight, Contended), (EARLY, Overdue, Backend(Timeout))];

    for (now, request, expected) in table {
        let waiter = TimedOut { is_last_try: true, ..timed_out(now, request) };
        assert_eq!(verdict(&[Event::Taken(3000)], waiter), expected, "{waiter:?}");
    }
}

#[test]
fn demanded_lock_is_awaited_and_then_counts_as_taken() {
    for request in [Request::None, InFlight, Overdue] {
        for (now, expected) in [(EARLY, Waits), (END, Contended)] {
            let waiter = TimedOut { has_demanded: true, ..timed_out(now, request) };
            assert_eq!(verdict(&[], waiter), expected, "{waiter:?}");
        }
    }
}
