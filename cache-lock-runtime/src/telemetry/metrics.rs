//! Reports metrics to the program's recorder through the `metrics` facade. Without the feature
//! `metrics`, the same functions do nothing, and their calls compile away.
//!
//! A recorder adds about 1% to an uncontended lock on Redis (1 µs on 95 µs), and 4% in memory.
//! `cargo bench --features metrics --bench metrics` measures that.

#[cfg(not(feature = "metrics"))]
mod off;
#[cfg(feature = "metrics")]
mod prefixes;
#[cfg(feature = "metrics")]
mod recorded;

#[cfg(not(feature = "metrics"))]
pub(crate) use self::off::*;
#[cfg(feature = "metrics")]
pub(crate) use self::{prefixes::Prefix, recorded::*};
