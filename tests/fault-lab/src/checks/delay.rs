//! The rule that the lock of a body that was cut off stays held for the lock delay.
//!
//! The rules on waiting count from the end of that delay, so they check that the lock is free then.

use super::{
    availability::must_be_renewed,
    rule::{Rule, Violation, describe},
    safety::not_excused,
};
use crate::{
    clock::millis,
    history::{History, LOCK_DELAY, Section},
};

pub(super) fn check_delays(history: &History, found: &mut Vec<Violation>) {
    for [dropped, next] in history.successions() {
        let Some(until) = delayed_until(history, dropped) else { continue };
        let until = until.min(next.relies_until());
        let expire = dropped.expire.max(next.expire);

        if let Some(at) = not_excused(&history.losses, next.begin, until, expire) {
            let text = format!(
                "a section began during the lock delay of another: {} and {}",
                describe(history, dropped),
                describe(history, next)
            );
            found.push(Violation { rule: Rule::DelayedLockTaken, at, text, key: Some(next.key) });
        }
    }
}

/// The time until which the lock of a section that was cut off must stay held.
pub(super) fn delayed_until(history: &History, section: &Section) -> Option<u64> {
    if !section.is_delayed {
        return None;
    }

    // The delay begins before the body's drop reports the end, and the process may be stopped
    // between the two. So only the beginning is a safe bound. Most bodies are dropped within 20 ms.
    let end = section.begin + LOCK_DELAY;
    if must_be_renewed(history, section, section.begin, end) {
        return Some(end);
    }

    // A lease without renewal is released this long before its end, so that no loss is counted.
    let drift = section.expire / 100 + millis(2);
    Some(end.min(section.valid_until.saturating_sub(drift)))
}
