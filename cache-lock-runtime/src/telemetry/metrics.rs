//! Reports metrics to the program's recorder through the `metrics` facade. Without the feature
//! `metrics`, the same functions do nothing, and their calls compile away.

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
