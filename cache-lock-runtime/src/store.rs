//! Where locks are kept.

use std::{fmt::Debug, time::Duration};

use tokio::runtime::Handle;

use crate::{
    api::manager::FoundRecord,
    protocol::messages::{
        AcquireError, AcquireRequest, AcquireResponse, Adoption, Extended, Extension, Fate,
        Progress, ReleaseOutcome, ReleaseRequest,
    },
    types::{error::BackendError, fence::FencingToken, key::LockKey},
    util::clock::Instant,
};

pub(crate) mod memory;
#[cfg(feature = "serde")]
pub(crate) mod values;

/// The stores, in one type: dispatch without boxing a future per call.
///
/// It is not public, and no trait: a store has to keep promises about atomicity, order and time
/// that cannot be written down as one. One suite of tests runs on all of them.
#[derive(Clone, Debug)]
pub(crate) enum Store {
    Memory(memory::MemoryStore),
    #[cfg(feature = "redis")]
    Redis(crate::redis::RedisStore),
}

#[cfg_attr(
    not(feature = "redis"),
    expect(unused_variables, reason = "the store in memory has neither connections nor failures")
)]
impl Store {
    /// The store is in this process, so its answers need no waiting.
    pub(crate) fn answers_at_once(&self) -> bool {
        matches!(self, Self::Memory(_))
    }

    /// Asks for a lock. `None` if the answer takes time: then [`acquire`](Self::acquire) asks.
    pub(crate) fn acquire_now(&self, request: &AcquireRequest) -> Option<AcquireResponse> {
        match self {
            Self::Memory(store) if store.is_down() => None,
            Self::Memory(store) => Some(store.acquire(request)),
            #[cfg(feature = "redis")]
            Self::Redis(_) => None,
        }
    }

    /// Ends a lease or a wait. `None` if the answer takes time: then [`release`](Self::release) does.
    pub(crate) fn release_now(
        &self,
        key: &LockKey,
        request: &ReleaseRequest,
    ) -> Option<ReleaseOutcome> {
        match self {
            Self::Memory(store) if store.is_down() => None,
            Self::Memory(store) => Some(store.release(key, request)),
            #[cfg(feature = "redis")]
            Self::Redis(_) => None,
        }
    }

    /// Asks for a lock, over the connection of a runtime or, without one, of the driver. Waits until
    /// the connection has room for the request, and from then on for the time of an attempt.
    /// `progress` is told of the first, if there is no room, and then of the second.
    ///
    /// # Cancel safety
    /// Dropped before its answer, what it may have taken is taken back in the background, and its
    /// tokens are over.
    pub(crate) async fn acquire(
        &self,
        request: &AcquireRequest,
        runtime: Option<&Handle>,
        progress: &impl Fn(Progress),
    ) -> Result<AcquireResponse, AcquireError> {
        match self {
            Self::Memory(store) => answer(store, request),
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.acquire(request, runtime, progress).await,
        }
    }

    /// Whether one request may acquire or release all of these locks.
    pub(crate) fn supports_set<'a>(&self, keys: impl Iterator<Item = &'a LockKey>) -> bool {
        match self {
            Self::Memory(_) => true,
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.supports_set(keys),
        }
    }

    /// The most leases that one call of [`extend`](Self::extend) may name.
    pub(crate) fn leases_per_request(&self) -> usize {
        match self {
            Self::Memory(_) => usize::MAX,
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.leases_per_script(),
        }
    }

    /// Asks for several locks over the connection of a runtime or, without one, of the driver: in their order, up to the first
    /// that is taken. The others are not asked for, and count as taken.
    pub(crate) async fn acquire_all(
        &self,
        requests: &[AcquireRequest],
        runtime: Option<&Handle>,
    ) -> Vec<Result<AcquireResponse, AcquireError>> {
        match self {
            Self::Memory(store) => requests.iter().map(|request| answer(store, request)).collect(),
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.acquire_all(requests, runtime).await,
        }
    }

    /// Waits until a runtime's connection stands still while the server answers over another one, for
    /// `patience` at least. `awaits_grant`: the request asks for a lock, which replicas may have to confirm.
    pub(crate) async fn stalled(&self, runtime: &Handle, patience: Duration, awaits_grant: bool) {
        match self {
            Self::Memory(_) => std::future::pending().await,
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.stalled(runtime, patience, awaits_grant).await,
        }
    }

    /// Extends leases so that each lasts for its time from now, if it would end sooner. Never
    /// creates a record. Answers in the order of the leases, and tells when the request was sent.
    ///
    /// At `overdue` it calls `on_overdue`, and goes on waiting for the answer until `give_up`.
    pub(crate) async fn extend(
        &self,
        leases: &[Extension],
        overdue: Instant,
        on_overdue: impl FnOnce(&BackendError),
        give_up: Instant,
    ) -> Result<(Instant, Vec<Extended>), BackendError> {
        match self {
            Self::Memory(store) => store.check().map(|()| store.extend(leases)),
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.extend(leases, overdue, on_overdue, give_up).await,
        }
    }

    /// Ends a lease or a wait: the lock is its next holder's, or free.
    pub(crate) async fn release(
        &self,
        key: &LockKey,
        request: &ReleaseRequest,
        give_up: Instant,
    ) -> Result<ReleaseOutcome, BackendError> {
        match self {
            Self::Memory(store) => store.check().map(|()| store.release(key, request)),
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.release(key, request, give_up).await,
        }
    }

    /// Ends several leases, none of which yields its lock or keeps it.
    pub(crate) async fn release_all(
        &self,
        ended: &[(LockKey, ReleaseRequest)],
        give_up: Instant,
    ) -> Result<Vec<ReleaseOutcome>, BackendError> {
        match self {
            Self::Memory(store) => {
                store.check()?;
                Ok(ended.iter().map(|(key, request)| store.release(key, request)).collect())
            }
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.release_all(ended, give_up).await,
        }
    }

    /// The same, tried again until there is an answer or the record has run out.
    pub(crate) async fn release_at_last(&self, key: &LockKey, request: &ReleaseRequest) {
        match self {
            Self::Memory(store) => store.release_at_last(key, request),
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.release_at_last(key, request).await,
        }
    }

    /// The record of a lock; `None` if it is free.
    pub(crate) async fn find(
        &self,
        key: &LockKey,
        give_up: Instant,
    ) -> Result<Option<FoundRecord>, BackendError> {
        match self {
            Self::Memory(store) => store.check().map(|()| store.find(key)),
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.find(key, give_up).await,
        }
    }

    /// The lock of a ticket is the adopter's. Returns its number, and when the request was sent: the lease counts from there.
    /// `None` if the ticket is over.
    ///
    /// # Cancel safety
    /// As for [`acquire`](Self::acquire); so without an answer in time.
    pub(crate) async fn adopt(
        &self,
        adoption: &Adoption,
        give_up: Instant,
    ) -> Result<Option<(FencingToken, Instant)>, BackendError> {
        match self {
            Self::Memory(store) => store.check().map(|()| store.adopt(adoption)),
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.adopt(adoption, give_up).await,
        }
    }

    /// Ends the lease of any holder, if the record has this token still. Returns a greater number than the holder's.
    pub(crate) async fn force_release(
        &self,
        key: &LockKey,
        token: &[u8],
        give_up: Instant,
    ) -> Result<Option<FencingToken>, BackendError> {
        match self {
            Self::Memory(store) => store.check().map(|()| store.force_release(key, token)),
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.force_release(key, token, give_up).await,
        }
    }

    /// The number of connections that are open, or being opened.
    pub(crate) fn connections(&self) -> usize {
        match self {
            Self::Memory(_) => 0,
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.connections().len(),
        }
    }

    /// Where it is, without a password.
    pub(crate) fn server(&self) -> &str {
        match self {
            Self::Memory(_) => "memory",
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.server(),
        }
    }

    /// Has the driver's connection opened, and tries until `until`. For the driver.
    pub(crate) async fn reconnect(&self, until: Instant) {
        match self {
            Self::Memory(_) => {}
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.reconnect(until).await,
        }
    }

    /// Waits until a connection was lost, or opened after that: the store may have lost its data.
    pub(crate) async fn reconnected(&self) {
        match self {
            Self::Memory(store) => store.reconnected().await,
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.connections().replaced().await,
        }
    }

    /// Makes ready for pushes, if the store has any and is not ready yet.
    pub(crate) fn attend(&self) {
        match self {
            Self::Memory(_) => {}
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.connections().attend(),
        }
    }

    /// Whether pushes arrive now, so that another manager can demand a lock.
    pub(crate) fn receives_pushes(&self) -> bool {
        match self {
            Self::Memory(_) => false,
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.connections().receives_pushes(),
        }
    }

    /// False once it is known that no pushes arrive. The manager does not listen before callers of one process
    /// contend for a lock.
    pub(crate) fn may_receive_pushes(&self) -> bool {
        match self {
            Self::Memory(_) => true,
            #[cfg(feature = "redis")]
            Self::Redis(store) => store.connections().may_receive_pushes(),
        }
    }
}

fn answer(
    store: &memory::MemoryStore,
    request: &AcquireRequest,
) -> Result<AcquireResponse, AcquireError> {
    match store.check() {
        Ok(()) => Ok(store.acquire(request)),
        Err(error) => Err(AcquireError { error, fate: Fate::Refused }),
    }
}
