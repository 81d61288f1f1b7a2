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
    /// The body has returned the wrong number of results.
    Count(String),
    Body(BodyFailure<R>),
}

/// The body's error or panic.
pub(super) struct BodyFailure<R> {
    outcome: Outcome<R>,
    text: String,
}

impl<R> BodyFailure<R> {
    /// Returns what the callers get: the outcome if there is only one call, and the reason as text.
    ///
    /// In a group of several calls, the failure may concern any item and quote it. Its text then goes
    /// only to the log.
    pub(super) fn disclose(
        self,
        is_lone: bool,
        driver: &Driver,
        key: &LockKey,
    ) -> (Option<Outcome<R>>, String) {
        let Self { outcome, text } = self;
        if is_lone {
            return (Some(outcome), text);
        }

        if admit_failure(driver.warnings(), Kind::new("groups whose body failed"), key, &text) {
            log::warn!(%key, error = %text, "the body of a group failed, and its callers get `GroupFailed`");
        }

        let reason =
            if matches!(outcome, Outcome::Panicked(_)) { PANICKED } else { RETURNED_ERROR };
        (None, reason.to_owned())
    }
}

/// Returns one result for each of this many items.
pub(super) fn split<R: Results>(
    outcome: Outcome<R>,
    items: usize,
) -> Result<Vec<R::One>, Failed<R>> {
    match outcome {
        Outcome::Returned(returned) => match returned.split() {
            Ok(results) if results.len() == items => Ok(results),
            Ok(results) => {
                let results = results.len();
                Err(Failed::Count(format!(
                    "the body must return one result for each item, but returned {results} for {items}"
                )))
            }
            Err(error) => {
                // With its causes, if the type prints them in its alternate form, as
                // `anyhow::Error` does.
                let text = format!("{error:#}");
                let outcome = Outcome::Returned(R::join(Err(error)));
                Err(Failed::Body(BodyFailure { outcome, text }))
            }
        },
        Outcome::Failed(error) => Err(Failed::Lock(error)),
        Outcome::Panicked(payload) => {
            let text = describe_panic(&*payload);
            Err(Failed::Body(BodyFailure { outcome: Outcome::Panicked(payload), text }))
        }
    }
}
