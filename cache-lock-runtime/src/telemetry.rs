//! What a manager counts, for `LockStats` and for the program's metrics recorder.

pub(crate) mod counts;
pub(crate) mod metrics;
