//! Limits the retries of a transaction that the server aborts every time, and notices conflicts that
//! last.
//!
//! Any failed operation aborts its transaction. If the body ignores that error, the next operation
//! or the commit fails with `NoSuchTransaction`. A failover has the same result, so the error is
//! labelled as transient, and only repetition distinguishes the two.

use std::time::Duration;

use mongodb::error::{Error, ErrorKind, Result};

use super::explained::{NO_SUCH_TRANSACTION, always_aborted};
use crate::util::{clock::Instant, warn_once::WarnOnce};

const WRITE_CONFLICT: i32 = 112;
/// A healthy transaction ends sooner than this. With more, a short `max_hold` hides the warning.
const LASTING_CONFLICT: Duration = Duration::from_secs(2);
/// With fewer, a series of failovers fails a healthy transaction. With more, a body that ignores an
/// error runs more often in vain.
const MOST_ABORTED: u32 = 5;

#[derive(Default)]
pub(super) struct Attempts {
    aborted_in_a_row: u32,
    first_conflict: Option<Instant>,
    conflict_warning: WarnOnce,
}

impl Attempts {
    /// Fails if another attempt would be in vain.
    pub(super) fn check(&self) -> Result<()> {
        if self.aborted_in_a_row < MOST_ABORTED {
            Ok(())
        } else {
            Err(always_aborted(MOST_ABORTED))
        }
    }

    /// The driver hides the commit's error, but it starts another attempt only if the transaction
    /// was aborted. So the attempt is counted in advance.
    pub(super) fn before_commit(&mut self) {
        self.aborted_in_a_row += 1;
    }

    pub(super) fn after_transient_error(&mut self, error: &Error) {
        match &*error.kind {
            ErrorKind::Command(refusal) if refusal.code == NO_SUCH_TRANSACTION => {
                self.aborted_in_a_row += 1
            }
            _ => self.aborted_in_a_row = 0,
        }
    }

    /// True once, when the attempts have met write conflicts for some time.
    pub(super) fn is_lasting_conflict(&mut self, error: &Error) -> bool {
        if !matches!(&*error.kind, ErrorKind::Command(refusal) if refusal.code == WRITE_CONFLICT) {
            return false;
        }

        let first = self.first_conflict.get_or_insert_with(Instant::now);
        first.elapsed() >= LASTING_CONFLICT && self.conflict_warning.admit()
    }
}
