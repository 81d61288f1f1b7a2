//! What a manager counts, for `LockStats` and for the program's metrics recorder.

pub(crate) mod counts;
#[cfg(feature = "metrics")]
pub(crate) mod holders;
pub(crate) mod metrics;
