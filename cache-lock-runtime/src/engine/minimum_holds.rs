//! The requests that make the server keep a lock for `hold_at_least`.
//!
//! Any other release may fail without harm, since the lock expires. If this one fails, the lock is
//! free too early, and a job runs twice. So its caller and a drain wait for its retries, and a
//! warning reports if they do not succeed.

use std::sync::Arc;

use super::{key_queues::ReleaseSlot, sections::CloseOnDrop};
use crate::{
    driver::Driver,
    protocol::messages::{LONGEST_WAIT_FOR_KEEP, ReleaseOutcome},
    types::{
        error::{BackendError, BackendErrorKind},
        key::LockKey,
    },
    util::{clock::Instant, log, throttle::Kind, warning},
};

type Outcome = Result<ReleaseOutcome, BackendError>;

/// Returns the slot for the outcome of each attempt. `caller` gets only the last one. `section` stays
/// open until then.
pub(crate) fn watch(
    driver: &Arc<Driver>,
    key: &LockKey,
    (give_up, until): (Instant, Instant),
    section: CloseOnDrop,
    caller: Option<Arc<ReleaseSlot>>,
) -> Arc<ReleaseSlot> {
    let attempts = Arc::new(ReleaseSlot::default());
    let watched = Arc::clone(&attempts);
    let timers = Arc::clone(driver);
    let key = key.clone();

    driver.spawn(async move {
        let outcome = last_outcome(&watched, &timers, give_up).await;
        if Instant::now() < until {
            report(&timers, &key, &outcome);
        }

        drop(section);
        if let Some(caller) = caller {
            caller.put(outcome);
        }
    });
    attempts
}

async fn last_outcome(attempts: &ReleaseSlot, driver: &Driver, give_up: Instant) -> Outcome {
    // On an overloaded server, the first attempt stays queued until its lease expires.
    let first = driver.within(Instant::now() + LONGEST_WAIT_FOR_KEEP, attempts.take()).await;
    let mut outcome = first.ok_or_else(BackendError::overloaded)?;

    while outcome.as_ref().is_err_and(|error| error.is_transient() && !has_kept(error)) {
        match driver.within(give_up, attempts.take()).await {
            Some(next) => outcome = next,
            None => break,
        }
    }
    outcome
}

/// A full server refuses the new record, but extends the old one. See `keep.lua`.
fn has_kept(error: &BackendError) -> bool {
    error.kind() == BackendErrorKind::OutOfMemory
}

fn report(driver: &Driver, key: &LockKey, outcome: &Outcome) {
    match outcome {
        Ok(ReleaseOutcome::Released) => {}
        Ok(ReleaseOutcome::AlreadyExpired | ReleaseOutcome::Unknown) => {
            warn(driver, key, "the server no longer has the lock");
        }
        Err(error) if has_kept(error) => {}
        Err(error) => warn(driver, key, &error.to_string()),
    }
}

pub(crate) fn warn(driver: &Driver, key: &LockKey, error: &str) {
    if !driver.warnings().admit(Kind::named(warning::NOT_KEPT, "unconfirmed minimum holds"), key) {
        return;
    }

    log::warn!(
        warning = warning::NOT_KEPT, %key, error,
        "`hold_at_least` is not confirmed, so the job may run again before that time has passed"
    );
}
