//! What happens in a transaction's body, even if the body hides an error in another type.

use std::{cell::RefCell, fmt::Display};

use mongodb::error::{Error, TRANSIENT_TRANSACTION_ERROR};

use crate::{
    api::guard::LockGuard,
    types::{fence::FencingToken, key::LockKey},
};

/// The driver puts this text in place of a standalone server's refusal of a transaction.
const STANDALONE: &str = "does not support retryable writes";

#[derive(Default)]
pub(super) struct Observed {
    pub(super) has_transient_error: bool,
    pub(super) is_standalone: bool,
    /// The lock of the last fenced write that has failed.
    pub(super) failed_under: Option<LockKey>,
    /// The locks under which a fenced write has found its document.
    matched_under: Vec<(LockKey, FencingToken)>,
}

impl Observed {
    pub(super) fn has_match(&self, lock: &LockGuard) -> bool {
        self.matched_under.iter().any(|(key, token)| key == lock.key() && *token == lock.token())
    }
}

tokio::task_local! {
    static OBSERVED: RefCell<Observed>;
}

/// Runs a body, and also returns what was noted meanwhile.
pub(super) async fn watch<F: Future>(body: F) -> (F::Output, Observed) {
    let watched = async {
        let output = body.await;
        (output, OBSERVED.with(RefCell::take))
    };
    OBSERVED.scope(RefCell::default(), watched).await
}

pub(super) fn is_in_body() -> bool {
    OBSERVED.try_with(|_| ()).is_ok()
}

pub(super) fn note_match(lock: &LockGuard) {
    update(|observed| observed.matched_under.push((lock.key().clone(), lock.token())));
}

pub(super) fn note_failure(lock: &LockGuard) {
    update(|observed| observed.failed_under = Some(lock.key().clone()));
}

/// Notes the error of a fenced write, before the body can convert it.
pub(super) fn note(error: &Error) {
    update(|observed| {
        observed.has_transient_error |= error.contains_label(TRANSIENT_TRANSACTION_ERROR);
        observed.is_standalone |= is_standalone(error);
    });
}

/// Notes an error of an unknown type by its text, which justifies a warning but not a retry.
pub(super) fn note_text(error: &dyn Display) {
    // With `#`, anyhow and eyre also print the causes.
    let text = format!("{error:#}");

    update(|observed| {
        observed.has_transient_error |= text.contains(TRANSIENT_TRANSACTION_ERROR);
        observed.is_standalone |= text.contains(STANDALONE);
    });
}

/// Whether the server has refused a transaction because it is no replica set.
pub(super) fn is_standalone(error: &Error) -> bool {
    error.kind.to_string().contains(STANDALONE)
}

fn update(change: impl FnOnce(&mut Observed)) {
    // It fails outside a transaction's body.
    let _ = OBSERVED.try_with(|observed| change(&mut observed.borrow_mut()));
}
