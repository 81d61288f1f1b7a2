//! G5: callers get the lock beside silent or starved processes, and on a quorum.

#[cfg(feature = "quorum")]
mod quorum;
mod silent_waiters;
mod starved;
