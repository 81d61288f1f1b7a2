//! The lock that `exec` holds, of any kind.

use std::ops::Deref;

use cache_lock::{
    FencingToken, LockError, LockGuard, LockManager, LockOptions, ReleaseOutcome, SharedGuard,
    UnfencedGuard, private::lease_of,
};

use crate::error::Error;

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Fenced,
    Unfenced,
    Read,
    /// One of this many permits.
    Permit(usize),
}

#[derive(Debug)]
pub(super) enum Guard {
    Fenced(LockGuard),
    Unfenced(UnfencedGuard),
    Shared(SharedGuard),
}

impl Guard {
    pub(super) async fn acquire(
        locks: &LockManager,
        key: &str,
        options: &LockOptions,
        kind: Kind,
    ) -> Result<Self, Error> {
        let guard = match kind {
            Kind::Fenced => locks.acquire(key, options).await.map(Self::Fenced),
            Kind::Unfenced => locks.acquire_unfenced(key, options).await.map(Self::Unfenced),
            Kind::Read => locks.acquire_read(key, options).await.map(Self::Shared),
            Kind::Permit(permits) => {
                locks.acquire_permit(key, permits, options).await.map(Self::Shared)
            }
        };

        guard.map_err(|error| match &error {
            // This error has no kind of its own, so match its message.
            LockError::Backend { source, .. }
                if source.to_string().contains("may not call TIME") =>
            {
                Error::NoToken(error)
            }
            _ => Error::Lock(error),
        })
    }

    pub(super) fn token(&self) -> Option<FencingToken> {
        match self {
            Self::Fenced(guard) => Some(guard.token()),
            Self::Unfenced(_) | Self::Shared(_) => None,
        }
    }

    pub(super) async fn release(self) -> Result<ReleaseOutcome, LockError> {
        match self {
            Self::Fenced(guard) => guard.release().await,
            Self::Unfenced(guard) => guard.release().await,
            Self::Shared(guard) => guard.release().await,
        }
    }
}

impl Deref for Guard {
    type Target = UnfencedGuard;

    fn deref(&self) -> &UnfencedGuard {
        match self {
            Self::Fenced(guard) => guard,
            Self::Unfenced(guard) => guard,
            Self::Shared(guard) => lease_of(guard),
        }
    }
}
