//! The write concern of a fenced write. Without a majority, an election can undo the write and its
//! fence.

use std::{sync::Once, time::Duration};

use mongodb::{
    Collection,
    error::{Error, ErrorKind, WriteFailure},
    options::{Acknowledgment, WriteConcern},
};

use crate::util::{log, warning};

/// A set with an arbiter has no majority while its secondary is down. With a longer limit, each
/// holder then blocks its key for longer. With a shorter one, a lagging secondary fails more writes.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);
const WRITE_CONCERN_TIMEOUT: i32 = 64;

static WARNING: Once = Once::new();

/// The write concern outside a transaction, unless the user has set `w`. The server's own default is
/// `w=1` in a set with an arbiter.
pub(super) fn default_for<T: Send + Sync>(collection: &Collection<T>) -> Option<WriteConcern> {
    let mut concern = collection.write_concern().cloned().unwrap_or_default();
    if concern.w.is_some() {
        return None;
    }

    concern.w = Some(Acknowledgment::Majority);
    concern.w_timeout.get_or_insert(MAJORITY_TIMEOUT);
    Some(concern)
}

/// Adds the remedy if the default has timed out. The error keeps its code and its labels.
pub(super) fn explain(mut error: Error) -> Error {
    if let ErrorKind::Write(WriteFailure::WriteConcernError(failure)) = &mut *error.kind
        && failure.code == WRITE_CONCERN_TIMEOUT
    {
        failure.message.push_str(
            "; cache-lock: the primary has the fenced write, but a majority has not confirmed it, as \
             in a set with an arbiter whose secondary is down. Restore that member. Or add `w=1` to \
             the URI, with which an election can undo confirmed writes",
        );
    }

    error
}

/// Whether the collection has an explicit `w=1`, and the process has not warned of one yet.
pub(super) fn needs_warning<T: Send + Sync>(collection: &Collection<T>) -> bool {
    let members = collection.write_concern().and_then(|concern| concern.w.as_ref());
    members == Some(&Acknowledgment::Nodes(1)) && !WARNING.is_completed()
}

pub(super) fn warn<T: Send + Sync>(collection: &Collection<T>) {
    WARNING.call_once(|| {
        log::warn!(
            warning = warning::SUSPICIOUS_INPUT,
            collection = %collection.namespace(),
            "a fenced collection has the write concern `w=1`, so an election can undo confirmed \
             writes and their fence; replace it with `w=majority`"
        );
    });
}
