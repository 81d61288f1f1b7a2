//! Creates the errors that record the body in which they arose.
//!
//! Such a body has run in part, and may pass the error on to a caller that would otherwise retry it.
//! Only the caller's task knows its enclosing bodies. So an error that was created elsewhere must go
//! through [`LockError::for_this_task`] when the caller receives it.

use std::time::Duration;

use super::scope;
use crate::types::{
    error::{BackendError, LockError},
    key::LockKey,
    kind::Contention,
};

impl LockError {
    /// Returns `true` if the same call may succeed later, and a retry repeats no work.
    ///
    /// This is the case for contention and for [transient](BackendError::is_transient) server
    /// failures. If such an error arises inside a body, it is retryable only in that body, which may
    /// repeat its inner call. It is not retryable for a caller to which the body passes it on, since
    /// the body has run in part.
    ///
    /// A call in a spawned task or in `spawn_blocking` is outside the body that has spawned it. If that
    /// body passes such an error on, the error stays retryable. It does so too in a term of `lead`, and
    /// in a function that runs without its lock because of `when`.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        let is_passed_on = match self {
            Self::Contended { body, .. } | Self::Backend { body, .. } => {
                body.is_some_and(|body| !scope::is_inside(body))
            }
            _ => false,
        };
        self.is_temporary() && !is_passed_on
    }

    pub(crate) fn backend(key: &LockKey, waited: Duration, source: BackendError) -> Self {
        let body = scope::innermost();
        Self::Backend {
            key: key.clone(),
            waited,
            source: source.into(),
            is_inner: body.is_some(),
            body,
        }
    }

    /// Another caller of this manager holds the lock.
    pub(crate) fn contended(key: LockKey, waited: Duration) -> Self {
        Self::contended_by(Contention::Holder, true, key, waited)
    }

    pub(crate) fn contended_by(
        cause: Contention,
        is_here: bool,
        key: LockKey,
        waited: Duration,
    ) -> Self {
        let body = scope::innermost();
        Self::Contended {
            key,
            waited,
            no_expiry: false,
            holder: None,
            label: None,
            is_here,
            cause,
            is_inner: body.is_some(),
            body,
        }
    }

    pub(crate) fn nested(key: LockKey, is_upgrade: bool) -> Self {
        Self::Nested { key, is_upgrade, cycle: None, is_inner: scope::innermost().is_some() }
    }

    /// A single flight would wait for itself, through the calls for these keys.
    pub(crate) fn cycle(key: LockKey, keys: Vec<LockKey>) -> Self {
        let is_inner = scope::innermost().is_some();
        Self::Nested { key, is_upgrade: false, cycle: Some(keys.into()), is_inner }
    }

    /// Adapts the failure of an acquisition that another task or caller has made for this caller.
    pub(crate) fn for_this_task(mut self) -> Self {
        if let Self::Contended { is_inner, body, .. } | Self::Backend { is_inner, body, .. } =
            &mut self
        {
            *body = scope::innermost();
            *is_inner = body.is_some();
        }
        self
    }
}
