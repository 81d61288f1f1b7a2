//! Notices a transient error in a transaction's body, even if the body hides it in another type.

use std::{cell::Cell, fmt::Display};

use mongodb::error::{Error, TRANSIENT_TRANSACTION_ERROR};

tokio::task_local! {
    static IS_SEEN: Cell<bool>;
}

/// Runs a body, and also returns whether a transient error was noted meanwhile.
pub(super) async fn watch<F: Future>(body: F) -> (F::Output, bool) {
    let watched = async {
        let output = body.await;
        (output, IS_SEEN.with(Cell::get))
    };
    IS_SEEN.scope(Cell::new(false), watched).await
}

/// Notes the error of a fenced write, before the body can convert it.
pub(super) fn note(error: &Error) {
    if error.contains_label(TRANSIENT_TRANSACTION_ERROR) {
        mark_seen();
    }
}

/// Notes an error of an unknown type by its text, which justifies a warning but not a retry.
pub(super) fn note_text(error: &dyn Display) {
    // With `#`, anyhow and eyre also print the causes.
    if format!("{error:#}").contains(TRANSIENT_TRANSACTION_ERROR) {
        mark_seen();
    }
}

fn mark_seen() {
    // It fails outside a transaction's body.
    let _ = IS_SEEN.try_with(|is_seen| is_seen.set(true));
}
