//! What a test may replace: the clock, the driver's thread, sockets and randomness.
//!
//! Each function returns `None` unless the current thread has a replacement. Without the feature
//! `test-util` that is a constant, so the compiler removes the check.

#[cfg(not(feature = "test-util"))]
mod off;
#[cfg(feature = "test-util")]
mod on;

#[cfg(not(feature = "test-util"))]
pub(crate) use self::off::*;
#[cfg(feature = "test-util")]
pub(crate) use self::on::*;

/// A hash map whose order repeats in a simulation. Use it wherever that order has an effect.
pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, RandomState>;
