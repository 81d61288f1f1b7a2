//! More calls than a key can serve, and `max_waiters`.

mod departures;
mod lasting;
mod max_waiters;
