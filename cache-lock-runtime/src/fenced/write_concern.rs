//! Warns of a write concern with which an election can undo a fence.

use std::sync::Once;

use mongodb::{Collection, options::Acknowledgment};

use crate::util::{log, warning};

static WARNING: Once = Once::new();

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
