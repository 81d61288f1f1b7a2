//! The runtime of `cache-lock`: lock managers, leases, fencing tokens and lock stores.
//!
//! Use it through the `cache-lock` crate, which adds the attribute.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![warn(clippy::print_stdout, clippy::print_stderr)]
// The heavy tests share their files with the others.
#![cfg_attr(all(test, not(feature = "heavy")), allow(dead_code, unused_imports))]

mod api;
mod combine;
mod driver;
mod engine;
mod fenced;
#[doc(hidden)]
pub mod private;
mod protocol;
#[cfg(feature = "redis")]
mod redis;
pub mod single_flight;
mod store;
mod task;
mod telemetry;
#[cfg(feature = "test-util")]
pub mod testing;
#[cfg(all(test, feature = "redis"))]
mod tests;
mod types;
mod util;

#[cfg(feature = "mongodb")]
pub use crate::fenced::{Abort, FencedCollection, FencedSession};
#[cfg(feature = "redis")]
pub use crate::redis::Credentials;
#[cfg(feature = "tls-no-provider")]
pub use crate::redis::TlsConfig;
#[cfg(feature = "tower")]
pub use crate::task::layer::{FinishBodiesLayer, FinishBodiesService};
pub use crate::{
    api::{
        blocking::{BlockingGuard, BlockingLockManager},
        guard::{LockGuard, UnfencedGuard},
        lock_set::LockSet,
        manager::{Holder, InHand, LockManager, LockManagerBuilder, ManagerGuard},
        shared::SharedGuard,
        ticket::LockTicket,
    },
    fenced::FenceError,
    protocol::messages::ReleaseOutcome,
    single_flight::{SingleFlight, SingleFlightError},
    store::memory::MemoryStore,
    task::finish_bodies::{FinishBodies, finish_bodies},
    telemetry::counts::LockStats,
    types::{
        error::{BackendError, BackendErrorKind, LockError, LostReason},
        fence::{FencingToken, InvalidFencingToken},
        key::{KeyProblem, LockKey, LockKeyPart, PartWriter},
        kind::{Contention, LockKind},
        options::{LockOptions, OnDrop, OnLost},
    },
};
