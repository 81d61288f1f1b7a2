//! Compares a locked function with its control, which lacks only the attribute.

use crate::effects::{Answer, EVENTS, Effect, Event, Failure, KEY, locks};

/// Calls a function with `Some` or `None` for its parameter `spare`.
type Call = fn(has_spare: bool) -> Answer;

pub(crate) fn compare(locked: Call, control: Call) {
    for has_spare in [true, false] {
        does_nothing_beside_a_holder(locked, has_spare);
        equals_its_control(locked, control, has_spare);
    }
}

fn does_nothing_beside_a_holder(locked: Call, has_spare: bool) {
    let holder = locks().blocking().lock(KEY).expect("the lock is free");
    let answer = locked(has_spare);
    let events = EVENTS.take();
    holder.release().expect("the lock was held throughout");

    assert!(!events.iter().any(Event::is_save), "the body ran beside a holder: {events:?}");
    assert_eq!(answer, Err(Failure::Contended));
}

fn equals_its_control(locked: Call, control: Call, has_spare: bool) {
    let expected_answer = control(has_spare);
    let expected_events = EVENTS.take();
    assert!(expected_events.iter().all(|event| !event.is_locked), "{expected_events:?}");

    let answer = locked(has_spare);
    let events = EVENTS.take();

    let unlocked = events.iter().find(|event| !event.is_locked && !event.is_early_drop);
    assert!(unlocked.is_none(), "an effect was unlocked: {events:?}");
    assert_eq!(answer, expected_answer);
    assert_eq!(effects(events), effects(expected_events));
}

/// Returns the effects in their order, but sorts the drops outside of the body. An `async` block
/// drops what it has captured in an unspecified order.
fn effects(mut events: Vec<Event>) -> Vec<Effect> {
    events.sort_by_key(|event| event.is_early_drop);
    let mut effects: Vec<_> = events.iter().map(|event| event.effect).collect();

    let is_of_body = |effect: &_| matches!(effect, Effect::Saved(_) | Effect::Dropped("tail"));
    let end_of_body = effects.iter().rposition(is_of_body).map_or(0, |last| last + 1);
    effects[end_of_body..].sort();

    effects
}
