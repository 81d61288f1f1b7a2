//! Why a group has no results, and how much of that its callers may learn.

use super::bounds::Results;
use crate::{
    driver::Driver,
    task::outcome::{Outcome, admit_failure, describe_panic},
    types::{error::LockError, key::LockKey},
    util::{log, throttle::Kind},
};

pub(super) const ENDED_EARLY: &str = "its task ended early, as when its runtime shuts down";
const RETURNED_ERROR: &str = "its body returned an error; see the log of the process that ran it";
const PANICKED: &str = "its body panicked; see the log of the process that ran it";

/// Why a group has no results.
pub(super) enum Failed<R> {
    Lock(LockError),
    /// The callers get `GroupFailed` with this reason, unless there is an outcome for a lone call.
    Body {
        of_lone_call: Option<Outcome<R>>,
        reason: String,
    },
}

/// Returns one result for each of this many items. `is_lone` says that the group has only one call,
/// which gets the body's own error or panic.
///
/// In a group of several calls, the failure may concern any item and quote it. Its text then goes
/// only to the log.
pub(super) fn split<R: Results>(
    outcome: Outcome<R>,
    items: usize,
    is_lone: bool,
    driver: &Driver,
    key: &LockKey,
) -> Result<Vec<R::One>, Failed<R>> {
    let (text, outcome) = match outcome {
        Outcome::Returned(returned) => match returned.split() {
            Ok(results) if results.len() == items => return Ok(results),
            Ok(results) => {
                let results = results.len();
                let reason = format!(
                    "the body must return one result for each item, but returned {results} for {items}"
                );
                return Err(Failed::Body { of_lone_call: None, reason });
            }
            // With its causes, if the type prints them in its alternate form, as `anyhow::Error`
            // does.
            Err(error) => (format!("{error:#}"), Outcome::Returned(R::join(Err(error)))),
        },
        Outcome::Failed(error) => return Err(Failed::Lock(error)),
        Outcome::Panicked(payload) => (describe_panic(&*payload), Outcome::Panicked(payload)),
    };

    if is_lone {
        return Err(Failed::Body { of_lone_call: Some(outcome), reason: text });
    }

    if admit_failure(driver.warnings(), Kind::new("groups whose body failed"), key, &text) {
        log::warn!(%key, error = %text, "the body of a group failed, and its callers get `GroupFailed`");
    }

    let reason = if matches!(outcome, Outcome::Panicked(_)) { PANICKED } else { RETURNED_ERROR };
    Err(Failed::Body { of_lone_call: None, reason: reason.to_owned() })
}
