//! The rules on dropped calls: a body in `finish_bodies` finishes, and the lock of a body that was
//! cut off stays held for the lock delay.
//!
//! The rules on waiting count from the end of that delay, so they check that the lock is free then.

use super::{
    availability::must_be_renewed,
    rule::{Rule, Violation, describe},
    safety::not_excused,
};
use crate::history::{History, LOCK_DELAY, Section};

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

pub(super) fn check_wrapped_bodies(history: &History, found: &mut Vec<Violation>) {
    for section in &history.sections {
        if has_finished(history, section) == Some(false) {
            let text =
                format!("a body in `finish_bodies` was cut off: {}", describe(history, section));
            let key = Some(section.key);
            found.push(Violation { rule: Rule::WrappedBodyCutOff, at: section.begin, text, key });
        }
    }
}

/// Whether a body in `finish_bodies` has finished. A fault may use up its time, and excuses it.
pub(super) fn has_finished(history: &History, section: &Section) -> Option<bool> {
    section.has_finished.filter(|_| history.is_quiet(section.begin, section.gone_by()))
}

/// The time until which the lock of a section that was cut off must stay held.
pub(super) fn delayed_until(history: &History, section: &Section) -> Option<u64> {
    if !section.is_delayed {
        return None;
    }

    // The delay begins before the body's drop reports the end, and the process may be stopped
    // between the two. So only the beginning is a safe bound. Most bodies are dropped within 20 ms.
    // The server holds the delay, and its clock may run up to 1% fast.
    let on_server = |delay| section.begin + delay - delay / 100;
    let end = on_server(LOCK_DELAY);
    if must_be_renewed(history, section, section.begin, end) {
        return Some(end);
    }

    // The delay ends with a lease that is not renewed.
    Some(end.min(on_server(section.valid_until.saturating_sub(section.begin))))
}
