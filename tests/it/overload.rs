//! More calls than a key can serve, and `max_waiters`.

#[cfg(feature = "serde")]
mod departures;
mod lasting;
mod max_waiters;
