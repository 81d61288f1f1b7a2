//! The lock that `exec` holds, with or without a fencing token.

use std::ops::Deref;

use cache_lock::{
    FencingToken, LockError, LockGuard, LockManager, LockOptions, ReleaseOutcome, UnfencedGuard,
};

use crate::error::Error;

#[derive(Debug)]
pub(super) enum Guard {
    Fenced(LockGuard),
    Unfenced(UnfencedGuard),
}

impl Guard {
    pub(super) async fn acquire(
        locks: &LockManager,
        key: &str,
        options: &LockOptions,
        no_token: bool,
    ) -> Result<Self, Error> {
        if no_token {
            return Ok(Self::Unfenced(locks.acquire_unfenced(key, options).await?));
        }
        locks.acquire(key, options).await.map(Self::Fenced).map_err(|error| match &error {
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
            Self::Unfenced(_) => None,
        }
    }

    pub(super) async fn release(self) -> Result<ReleaseOutcome, LockError> {
        match self {
            Self::Fenced(guard) => guard.release().await,
            Self::Unfenced(guard) => guard.release().await,
        }
    }
}

impl Deref for Guard {
    type Target = UnfencedGuard;

    fn deref(&self) -> &UnfencedGuard {
        match self {
            Self::Fenced(guard) => guard,
            Self::Unfenced(guard) => guard,
        }
    }
}
