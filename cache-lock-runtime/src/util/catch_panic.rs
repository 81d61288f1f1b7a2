//! Calls of the user's code, which may panic.

use std::{
    mem,
    panic::{self, AssertUnwindSafe},
};

/// Runs `event`, and discards its panic.
pub(crate) fn catch_panic(event: impl FnOnce()) {
    let Err(payload) = panic::catch_unwind(AssertUnwindSafe(event)) else { return };

    // The payload may panic again when it is dropped.
    if let Err(second_payload) = panic::catch_unwind(AssertUnwindSafe(|| drop(payload))) {
        mem::forget(second_payload);
    }
}
