//! The seam between the engine and the place where locks are kept.
//!
//! A store owns each acquisition and release from the moment it is submitted. No caller's future
//! drives a request, so dropping a future, or not polling it, cannot strand one.

mod capabilities;
#[cfg(feature = "serde")]
#[cfg_attr(not(feature = "redis"), expect(dead_code, reason = "only Redis has groups"))]
pub(crate) mod groups;
pub(crate) mod memory;
mod requests;
#[cfg(feature = "serde")]
pub(crate) mod values;

use std::{fmt::Debug, pin::Pin, sync::Arc, time::Duration};

pub(crate) use self::{
    capabilities::Capabilities,
    requests::{Acquisition, Progress, Release},
};
use crate::{
    protocol::messages::{
        AcquireRequest, AcquireResponse, Adoption, Extended, Extension, Push, ReleaseOutcome,
        ReleaseRequest,
    },
    types::{
        error::BackendError, fence::FencingToken, kind::LockKind, namespace::StoredKey, owner::Age,
    },
    util::clock::Instant,
};

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The future of a store's response.
pub(crate) type Response<'a, T> = BoxFuture<'a, Result<T, BackendError>>;

/// A part that not every store has, or the error for a call that needs it.
pub(crate) type Offered<T> = Result<Arc<T>, BackendError>;

/// A store, with all that it offers.
///
/// The traits are private, since a store must keep promises about atomicity, order and time that a
/// trait cannot express.
pub(crate) struct Backend {
    pub(crate) store: Arc<dyn Store>,
    /// The store's address, without a password.
    pub(crate) name: String,
    pub(crate) capabilities: Capabilities,
    pub(crate) local: Option<Arc<dyn LocalStore>>,
    pub(crate) operator: Arc<dyn Operator>,
    pub(crate) tickets: Offered<dyn Tickets>,
    #[cfg(feature = "serde")]
    pub(crate) values: Offered<dyn values::Values>,
    /// `None` if there is no other process to form groups with.
    #[cfg(feature = "serde")]
    pub(crate) groups: Option<Offered<dyn groups::Groups>>,
}

/// What every store does. One suite of tests runs on all of them.
pub(crate) trait Store: Debug + Send + Sync {
    /// Acquires the locks in order, up to the first one that is taken; the rest count as taken.
    /// Never blocks.
    ///
    /// Each acquisition that is not withdrawn completes exactly once. If its response is lost, the
    /// store takes back whatever the request may have acquired.
    fn acquire(&self, acquisitions: &[Arc<dyn Acquisition>]);

    /// Ends leases or waits, and retries until the server responds or the records have expired.
    /// Never blocks.
    fn release(&self, releases: &[Arc<dyn Release>]);

    /// Whether one call of [`acquire`](Self::acquire) may name all of these locks.
    fn supports_set(&self, keys: &mut dyn Iterator<Item = StoredKey>) -> bool;

    /// Extends each lease to its length from now, unless it already ends later. Never creates a
    /// record. Returns when the request was sent, and a result for each lease.
    fn extend<'a>(
        &'a self,
        leases: &'a [Extension],
        deadline: Deadline<'a>,
    ) -> Response<'a, (Instant, Vec<Extended>)>;

    /// Checks that the store responds, and changes nothing.
    fn ping(&self, give_up: Instant) -> Response<'_, ()>;

    /// Adds to an error which server has the key, if there are several.
    fn locate(&self, key: &StoredKey, error: BackendError) -> BackendError;

    /// The error with which the store refuses all acquisitions for now, as during a failover.
    fn why_paused(&self) -> Option<BackendError>;

    /// Names the node of a cluster that has the key. Any other store has one name for all keys.
    fn node(&self, key: &StoredKey) -> String;

    /// Starts to listen for the pushes about a key, if the store has any.
    fn watch(&self, key: &StoredKey);

    fn pushes(&self, key: &StoredKey) -> Pushes;

    /// Waits for the next event. Only one task may call it.
    fn next_event(&self) -> BoxFuture<'_, Event>;

    fn status(&self) -> Status;
}

/// A store in this process, which responds inside an event of the key.
pub(crate) trait LocalStore: Send + Sync {
    /// During a simulated outage, requests have to go through [`Store`].
    fn is_available(&self) -> bool;
    fn acquire_now(&self, request: &AcquireRequest) -> AcquireResponse;
    fn release_now(&self, key: &StoredKey, request: &ReleaseRequest) -> ReleaseOutcome;
}

pub(crate) trait Operator: Send + Sync {
    /// Returns the record of a lock, or `None` if the lock is free.
    fn find<'a>(
        &'a self,
        key: &'a StoredKey,
        give_up: Instant,
    ) -> Response<'a, Option<FoundRecord>>;

    /// Ends the lease of any holder whose record is still `token`. Returns a higher fencing token
    /// than the holder's.
    fn force_release<'a>(
        &'a self,
        key: &'a StoredKey,
        token: &'a [u8],
        give_up: Instant,
    ) -> Response<'a, Option<FencingToken>>;
}

pub(crate) trait Tickets: Send + Sync {
    /// Takes over the lock of a ticket. Returns its fencing token and when the request was sent, or
    /// `None` if the ticket is invalid. If the future is dropped or fails, the store takes the
    /// request back.
    fn adopt<'a>(
        &'a self,
        adoption: &'a Adoption,
        give_up: Instant,
    ) -> Response<'a, Option<(FencingToken, Instant)>>;
}

/// What changes as a store connects and works.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Status {
    /// The most leases that one call of [`Store::extend`] may name.
    pub(crate) leases_per_request: usize,
    pub(crate) connections: usize,
    pub(crate) batches: Batches,
}

/// How many requests of different callers have shared a script.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Batches {
    pub(crate) scripts: u64,
    pub(crate) requests: u64,
}

/// How long an extension waits for its response.
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "redis"), expect(dead_code, reason = "only a server responds late"))]
pub(crate) struct Deadline<'a> {
    /// When the store calls `on_overdue`.
    pub(crate) overdue: Instant,
    pub(crate) on_overdue: &'a (dyn Fn(&BackendError) + Sync),
    /// A late response is still accepted until this time.
    pub(crate) give_up: Instant,
}

impl Deadline<'_> {
    pub(crate) fn at(give_up: Instant) -> Self {
        Self { overdue: give_up, on_overdue: &|_| (), give_up }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pushes {
    /// Pushes arrive now, so another manager can demand a lock.
    Live,
    /// The store has not tried to listen yet, or is reconnecting.
    Possible,
    /// The server or the user's rights do not allow pushes.
    Unavailable,
}

#[derive(Debug)]
pub(crate) enum Event {
    #[cfg_attr(not(feature = "redis"), expect(dead_code, reason = "only Redis has pushes"))]
    Push(Push),
    /// The connection was lost, or has been restored. The server may have lost its data.
    Reconnected,
}

/// The record of a lock.
#[derive(Clone, Debug)]
pub(crate) struct FoundRecord {
    /// The value that [`Operator::force_release`] compares.
    pub(crate) token: Vec<u8>,
    pub(crate) process: Option<String>,
    pub(crate) label: Option<String>,
    pub(crate) remaining: Option<Duration>,
    pub(crate) age: Option<Age>,
    pub(crate) kind: LockKind,
    pub(crate) count: usize,
}
