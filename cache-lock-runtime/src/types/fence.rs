//! Fencing tokens.

use std::{fmt, str::FromStr};

/// An integer that is greater for each acquisition of a key than for all earlier ones.
///
/// A holder can lose a distributed lock without noticing in time. For example, a process is paused
/// for longer than its lease, resumes, and writes. The resource can detect this if it stores the
/// greatest token it has seen and rejects smaller ones. For MongoDB, `LockGuard::fenced` does that
/// (feature `mongodb`). For other databases, raise the fence before you read, and add one
/// condition to every update:
///
/// ```
/// # use cache_lock::{LockManager, LockKey, LockOptions};
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// # let locks = LockManager::in_memory();
/// let lock = locks.acquire(LockKey::new("item").part(7), &LockOptions::new()).await?;
/// let token = lock.token().as_i64();
/// // With the token as `$1`, read like this. After a plain SELECT, an older holder could write.
/// // UPDATE items SET fence = $1 WHERE id = $2 AND fence <= $1 RETURNING stock
/// // Then write like this. If either statement finds no row, return an error.
/// // UPDATE items SET fence = $1, stock = $2 WHERE id = $3 AND fence <= $1
/// // An INSERT sets the fence too, or an older holder could overwrite the new row.
/// # assert!(token > 0);
/// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
/// ```
///
/// Tokens start from the server's clock in microseconds, so they keep increasing after the server
/// loses its data. They stay below 2^53, so JSON and JavaScript clients represent them exactly.
///
/// To get a token back from its integer, use `try_from`, or `parse` on text such as the variable
/// `CACHE_LOCK_TOKEN`.
///
/// Martin Kleppmann describes fencing tokens in *How to do distributed locking* (2016). Burrows
/// calls them "sequencers" in *The Chubby lock service* (2006).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct FencingToken(i64);

impl FencingToken {
    pub(crate) fn new(number: i64) -> Self {
        Self(number)
    }

    /// Returns the token as a signed 64-bit integer, for storing in a database. It is always
    /// positive.
    #[must_use]
    pub const fn as_i64(self) -> i64 {
        self.0
    }
}

/// The fencing tokens that a tenure has reserved and not used yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TokenRange {
    next: i64,
    last: i64,
}

impl TokenRange {
    /// None were reserved.
    pub(crate) const NONE: Self = Self { next: 1, last: 0 };

    /// From `low` to `high`, both included.
    pub(crate) fn new(low: i64, high: i64) -> Self {
        Self { next: low, last: high }
    }

    /// The greatest lower end and the greatest upper end of two ranges. The result lies above the
    /// fences of both servers.
    #[cfg(feature = "redis")]
    pub(crate) fn max(self, other: Self) -> Self {
        Self::new(self.next.max(other.next), self.last.max(other.last))
    }

    #[cfg(feature = "redis")]
    pub(crate) fn highest(self) -> i64 {
        self.last
    }

    pub(crate) fn take(&mut self) -> Option<FencingToken> {
        if self.is_empty() {
            return None;
        }

        let number = self.next;
        self.next += 1;
        Some(FencingToken::new(number))
    }

    pub(crate) fn is_empty(self) -> bool {
        self.next > self.last
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The error for an integer or text that is not a [`FencingToken`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a fencing token is an integer from 1 to 2^53 - 1, as `FencingToken::as_i64` returns it")]
#[non_exhaustive]
pub struct InvalidFencingToken;

impl TryFrom<i64> for FencingToken {
    type Error = InvalidFencingToken;

    fn try_from(number: i64) -> Result<Self, InvalidFencingToken> {
        let valid = 1..(1 << 53);
        if valid.contains(&number) { Ok(Self(number)) } else { Err(InvalidFencingToken) }
    }
}

impl FromStr for FencingToken {
    type Err = InvalidFencingToken;

    /// Ignores whitespace around the integer.
    fn from_str(text: &str) -> Result<Self, InvalidFencingToken> {
        let number: i64 = text.trim().parse().map_err(|_| InvalidFencingToken)?;
        number.try_into()
    }
}

impl From<FencingToken> for i64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}
