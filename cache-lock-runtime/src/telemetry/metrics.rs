//! Metrics for the recorder of the program, through the facade `metrics`. Without the feature `metrics` the same
//! functions do nothing, and the compiler leaves nothing of their calls.

#[cfg(not(feature = "metrics"))]
mod off;
#[cfg(feature = "metrics")]
mod prefixes;
#[cfg(feature = "metrics")]
mod recorded;

#[cfg(all(feature = "redis", not(feature = "metrics")))]
pub(crate) use self::off::ConnectionMetrics;
#[cfg(not(feature = "metrics"))]
pub(crate) use self::off::{Counted, LockMetrics, Prefix};
#[cfg(all(feature = "redis", feature = "metrics"))]
pub(crate) use self::recorded::ConnectionMetrics;
#[cfg(feature = "metrics")]
pub(crate) use self::{
    prefixes::Prefix,
    recorded::{Counted, LockMetrics},
};
