//! Reports metrics to the program's recorder through the `metrics` facade. Without the feature
//! `metrics`, the same functions do nothing, and their calls compile away.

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
