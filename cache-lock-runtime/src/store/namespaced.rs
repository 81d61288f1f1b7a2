//! A store whose records lie in a namespace.
//!
//! It qualifies each key on the way to the inner store, and strips the keys of pushes. The engine therefore sees only the user's
//! keys, and a manager without a namespace pays nothing.

use std::sync::Arc;

#[cfg(feature = "serde")]
use super::values::{StoredValue, ValueName};
use super::{
    Acquisition, Batches, BoxFuture, Deadline, Event, FoundRecord, LocalStore, Progress, Pushes,
    Release, Response, Store, memory::MemoryStore,
};
#[cfg(feature = "serde")]
use crate::types::owner::OwnerToken;
use crate::{
    protocol::messages::{
        AcquireError, AcquireRequest, AcquireResponse, Adoption, Extended, Extension,
        ReleaseOutcome, ReleaseRequest,
    },
    types::{error::BackendError, fence::FencingToken, key::LockKey, namespace::Namespace},
    util::clock::Instant,
};

#[derive(Debug)]
pub(crate) struct Namespaced {
    namespace: Namespace,
    inner: Arc<dyn Store>,
    local: Option<Local>,
}

/// The in-memory store in the same namespace, for requests that get their response at once.
#[derive(Debug)]
struct Local(Namespace, MemoryStore);

impl LocalStore for Local {
    fn acquire_now(&self, request: &AcquireRequest) -> AcquireResponse {
        self.1.acquire_now(&AcquireRequest { key: self.0.qualify(&request.key), ..request.clone() })
    }

    fn release_now(&self, key: &LockKey, request: &ReleaseRequest) -> ReleaseOutcome {
        self.1.release_now(&self.0.qualify(key), request)
    }
}

impl Namespaced {
    /// Returns `inner` itself if the namespace is empty. `memory` is the same store, if it is in memory.
    pub(crate) fn wrap(
        inner: Arc<dyn Store>,
        memory: Option<MemoryStore>,
        namespace: &Namespace,
    ) -> Arc<dyn Store> {
        if namespace.prefix().is_empty() {
            return inner;
        }
        let local = memory.map(|store| Local(namespace.clone(), store));
        Arc::new(Self { namespace: namespace.clone(), inner, local })
    }

    fn qualify(&self, key: &LockKey) -> LockKey {
        self.namespace.qualify(key)
    }

    #[cfg(feature = "serde")]
    fn value_name(&self, name: &ValueName) -> ValueName {
        ValueName { key: self.qualify(&name.key), version: name.version }
    }
}

impl Store for Namespaced {
    fn local(&self) -> Option<&dyn LocalStore> {
        self.inner.local().and(self.local.as_ref()).map(|local| local as _)
    }

    fn acquire(&self, acquisitions: &[Arc<dyn Acquisition>]) {
        let qualify = |inner: &Arc<dyn Acquisition>| -> Arc<dyn Acquisition> {
            let request = inner.request();
            let request = AcquireRequest { key: self.qualify(&request.key), ..request.clone() };
            Arc::new(QualifiedAcquisition { request, inner: Arc::clone(inner) })
        };
        self.inner.acquire(&Vec::from_iter(acquisitions.iter().map(qualify)));
    }

    fn release(&self, releases: &[Arc<dyn Release>]) {
        let qualify = |inner: &Arc<dyn Release>| -> Arc<dyn Release> {
            Arc::new(QualifiedRelease { key: self.qualify(inner.key()), inner: Arc::clone(inner) })
        };
        self.inner.release(&Vec::from_iter(releases.iter().map(qualify)));
    }

    fn supports_set(&self, keys: &[LockKey]) -> bool {
        self.inner.supports_set(&Vec::from_iter(keys.iter().map(|key| self.qualify(key))))
    }

    fn leases_per_request(&self) -> usize {
        self.inner.leases_per_request()
    }

    fn extend<'a>(
        &'a self,
        leases: &'a [Extension],
        deadline: Deadline<'a>,
    ) -> Response<'a, (Instant, Vec<Extended>)> {
        let qualify =
            |lease: &Extension| Extension { key: self.qualify(&lease.key), ..lease.clone() };
        let leases = Vec::from_iter(leases.iter().map(qualify));
        Box::pin(async move { self.inner.extend(&leases, deadline).await })
    }

    fn ping(&self, give_up: Instant) -> Response<'_, ()> {
        self.inner.ping(give_up)
    }

    fn adopt<'a>(
        &'a self,
        adoption: &'a Adoption,
        give_up: Instant,
    ) -> Response<'a, Option<(FencingToken, Instant)>> {
        let adoption = Adoption { key: self.qualify(&adoption.key), ..adoption.clone() };
        Box::pin(async move { self.inner.adopt(&adoption, give_up).await })
    }

    fn find<'a>(&'a self, key: &'a LockKey, give_up: Instant) -> Response<'a, Option<FoundRecord>> {
        Box::pin(async move { self.inner.find(&self.qualify(key), give_up).await })
    }

    fn force_release<'a>(
        &'a self,
        key: &'a LockKey,
        token: &'a [u8],
        give_up: Instant,
    ) -> Response<'a, Option<FencingToken>> {
        Box::pin(async move { self.inner.force_release(&self.qualify(key), token, give_up).await })
    }

    #[cfg(feature = "serde")]
    fn recorded<'a>(
        &'a self,
        name: &'a ValueName,
        give_up: Instant,
    ) -> Response<'a, Option<StoredValue>> {
        Box::pin(async move { self.inner.recorded(&self.value_name(name), give_up).await })
    }

    #[cfg(feature = "serde")]
    fn record<'a>(
        &'a self,
        name: &'a ValueName,
        token: &'a OwnerToken,
        text: &'a str,
        expires_by: std::time::Duration,
        give_up: Instant,
    ) -> Response<'a, bool> {
        let name = self.value_name(name);
        Box::pin(async move { self.inner.record(&name, token, text, expires_by, give_up).await })
    }

    fn locate(&self, key: &LockKey, error: BackendError) -> BackendError {
        self.inner.locate(&self.qualify(key), error)
    }

    fn watch(&self, key: &LockKey) {
        self.inner.watch(&self.qualify(key));
    }

    fn pushes(&self, key: &LockKey) -> Pushes {
        self.inner.pushes(&self.qualify(key))
    }

    fn next_event(&self) -> BoxFuture<'_, Event> {
        Box::pin(async {
            loop {
                let mut event = self.inner.next_event().await;
                if let Event::Push(push) = &mut event
                    && let Some(key) = push.key_mut()
                {
                    let Some(stripped) = self.namespace.strip(key.as_str()) else { continue };
                    *key = stripped;
                }
                return event;
            }
        })
    }

    fn connections(&self) -> usize {
        self.inner.connections()
    }

    fn batches(&self) -> Batches {
        self.inner.batches()
    }

    fn server(&self) -> &str {
        self.inner.server()
    }
}

struct QualifiedAcquisition {
    request: AcquireRequest,
    inner: Arc<dyn Acquisition>,
}

impl Acquisition for QualifiedAcquisition {
    fn request(&self) -> &AcquireRequest {
        &self.request
    }

    fn progress(&self) -> &Progress {
        self.inner.progress()
    }

    fn complete(&self, result: Result<AcquireResponse, AcquireError>) {
        self.inner.complete(result);
    }
}

struct QualifiedRelease {
    key: LockKey,
    inner: Arc<dyn Release>,
}

impl Release for QualifiedRelease {
    fn key(&self) -> &LockKey {
        &self.key
    }

    fn request(&self) -> &ReleaseRequest {
        self.inner.request()
    }

    fn failed(&self, error: &BackendError) {
        self.inner.failed(error);
    }

    fn complete(&self, outcome: Option<ReleaseOutcome>) {
        self.inner.complete(outcome);
    }
}
