//! The waiting protocol (`docs/internals/protocol.md`): how a manager's callers wait for a key, and
//! how the lock moves between managers.
//!
//! This layer has no clock, no network and no mutex. The engine gives [`machine::Machine`] an event
//! and its time. The machine updates the key's [`KeyQueue`](key_queue::KeyQueue), and returns
//! effects for the engine to execute. Tests replay random walks of the protocol's model on it.

pub(crate) mod backoff;
pub(crate) mod cohort;
mod departures;
pub(crate) mod effects;
pub(crate) mod key_queue;
pub(crate) mod machine;
pub(crate) mod messages;
mod offer;
mod permits;
pub(crate) mod phase;
mod rivals;
mod tenure;
#[cfg(all(test, feature = "replay"))]
pub(crate) mod view;
mod wait_reason;
mod waiter_queue;
