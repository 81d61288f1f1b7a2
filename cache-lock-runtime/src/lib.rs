//! The runtime of `cache-lock`: lock managers, leases, fencing tokens and lock stores.
//!
//! Use it through the `cache-lock` crate, which adds the attribute.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod acquire;
mod blocking;
mod clock;
mod counts;
mod deprecated;
mod driver;
mod error;
mod fence;
mod fenced;
mod flights;
mod guard;
mod key;
mod key_queues;
mod lease;
mod lock_order;
mod lock_set;
mod log;
mod manager;
mod manager_core;
mod metrics;
mod mutex;
mod number_hasher;
mod options;
mod owner;
#[doc(hidden)]
pub mod private;
mod protocol;
mod renew;
mod scope;
mod signal;
pub mod single_flight;
mod store;
mod ticket;
mod timer_queue;
mod unharmed;

#[doc(hidden)]
pub use crate::deprecated::Released;
#[cfg(feature = "mongodb")]
pub use crate::fenced::FencedCollection;
pub use crate::single_flight::{SingleFlight, SingleFlightError};
#[cfg(feature = "redis")]
pub use crate::store::redis::Credentials;
#[cfg(feature = "tls")]
pub use crate::store::redis::TlsConfig;
pub use crate::{
    blocking::{BlockingGuard, BlockingLockManager},
    counts::LockStats,
    error::{BackendError, BackendErrorKind, LockError, LostReason},
    fence::FencingToken,
    fenced::FenceError,
    guard::{LockGuard, UnfencedGuard},
    key::{KeyProblem, LockKey, LockKeyPart, PartWriter},
    lock_set::LockSet,
    manager::{Holder, InHand, LockManager, LockManagerBuilder},
    options::{LockOptions, OnLost},
    protocol::messages::ReleaseOutcome,
    store::memory::MemoryStore,
    ticket::LockTicket,
};
