//! An error and its causes.

use std::{error::Error, iter::successors, sync::Arc};

use cache_lock::BackendError;

/// Asserts that the error chain repeats no text, except the `BackendError` that a `LockError`'s
/// message quotes.
#[track_caller]
pub(crate) fn assert_no_repeated_message(error: &(dyn Error + 'static)) {
    let chain = successors(Some(error), |&error| error.source());
    let chain = chain.filter(|link| !link.is::<Arc<BackendError>>());
    let texts: Vec<_> = chain.map(ToString::to_string).collect();
    for (link, text) in texts.iter().enumerate() {
        let mut later = texts[link + 1..].iter();
        assert!(later.all(|later| !text.contains(later.as_str())), "{texts:?}");
    }
}
