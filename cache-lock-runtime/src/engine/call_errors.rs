//! Creates the errors that record whether they arose inside a body.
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
    pub(crate) fn backend(key: &LockKey, waited: Duration, source: BackendError) -> Self {
        let is_inner = scope::is_in_body();
        Self::Backend { key: key.clone(), waited, source: source.into(), is_inner }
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
        let is_inner = scope::is_in_body();
        Self::Contended {
            key,
            waited,
            no_expiry: false,
            holder: None,
            label: None,
            is_here,
            cause,
            is_inner,
        }
    }

    pub(crate) fn nested(key: LockKey, is_upgrade: bool) -> Self {
        Self::Nested { key, is_upgrade, cycle: None, is_inner: scope::is_in_body() }
    }

    /// A single flight would wait for itself, through the calls for these keys.
    pub(crate) fn cycle(key: LockKey, keys: Vec<LockKey>) -> Self {
        let is_inner = scope::is_in_body();
        Self::Nested { key, is_upgrade: false, cycle: Some(keys.into()), is_inner }
    }

    /// Adapts the failure of an acquisition that another task or caller has made for this caller.
    pub(crate) fn for_this_task(mut self) -> Self {
        if let Self::Contended { is_inner, .. } | Self::Backend { is_inner, .. } = &mut self {
            *is_inner = scope::is_in_body();
        }
        self
    }
}
