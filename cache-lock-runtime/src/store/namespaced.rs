//! A store whose records lie in a namespace.
//!
//! It qualifies each key on the way to the inner store, and strips the keys of pushes. The engine
//! therefore sees only the user's keys, and a manager without a namespace pays nothing.

use std::sync::Arc;

use super::{
    Acquisition, Backend, BoxFuture, Deadline, Event, FoundRecord, LocalStore, Operator, Progress,
    Pushes, Release, Response, Status, Store, Tickets,
};
#[cfg(feature = "serde")]
use super::{
    groups::{ByParcel, Fleet, GroupState, Groups, Joined, Parcel},
    values::{Read, StoredValue, ValueName, Values, Written},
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

/// Returns `backend` itself if the namespace is empty.
pub(crate) fn wrap(backend: Backend, namespace: &Namespace) -> Backend {
    if namespace.prefix().is_empty() {
        return backend;
    }

    // Each field is named, so that a new part cannot bypass the namespace.
    Backend {
        store: Namespaced::new(namespace, backend.store),
        name: backend.name,
        capabilities: backend.capabilities,
        local: backend.local.map(|inner| Namespaced::new(namespace, inner) as _),
        operator: Namespaced::new(namespace, backend.operator),
        tickets: backend.tickets.map(|inner| Namespaced::new(namespace, inner) as _),
        #[cfg(feature = "serde")]
        values: backend.values.map(|inner| Namespaced::new(namespace, inner) as _),
        #[cfg(feature = "serde")]
        groups: backend
            .groups
            .map(|groups| groups.map(|inner| Namespaced::new(namespace, inner) as _)),
    }
}

#[derive(Debug)]
struct Namespaced<T: ?Sized> {
    namespace: Namespace,
    inner: Arc<T>,
}

impl LocalStore for Namespaced<dyn LocalStore> {
    fn is_available(&self) -> bool {
        self.inner.is_available()
    }

    fn acquire_now(&self, request: &AcquireRequest) -> AcquireResponse {
        let request = AcquireRequest { key: self.qualify(&request.key), ..request.clone() };
        self.inner.acquire_now(&request)
    }

    fn release_now(&self, key: &LockKey, request: &ReleaseRequest) -> ReleaseOutcome {
        self.inner.release_now(&self.qualify(key), request)
    }
}

impl<T: ?Sized> Namespaced<T> {
    fn new(namespace: &Namespace, inner: Arc<T>) -> Arc<Self> {
        Arc::new(Self { namespace: namespace.clone(), inner })
    }

    fn qualify(&self, key: &LockKey) -> LockKey {
        self.namespace.qualify(key)
    }

    #[cfg(feature = "serde")]
    fn fleet(&self, fleet: &Fleet) -> Fleet {
        Fleet { key: self.qualify(&fleet.key), ..*fleet }
    }

    #[cfg(feature = "serde")]
    fn value_name(&self, name: &ValueName) -> ValueName {
        ValueName { key: self.qualify(&name.key), version: name.version }
    }
}

impl Store for Namespaced<dyn Store> {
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

    fn locate(&self, key: &LockKey, error: BackendError) -> BackendError {
        self.inner.locate(&self.qualify(key), error)
    }

    fn why_paused(&self) -> Option<BackendError> {
        self.inner.why_paused()
    }

    fn node(&self, key: &LockKey) -> String {
        self.inner.node(&self.qualify(key))
    }

    fn watch(&self, key: &LockKey) {
        self.inner.watch(&self.qualify(key));
    }

    fn pushes(&self, key: &LockKey) -> Pushes {
        self.inner.pushes(&self.qualify(key))
    }

    fn status(&self) -> Status {
        self.inner.status()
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
}

impl Operator for Namespaced<dyn Operator> {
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
}

impl Tickets for Namespaced<dyn Tickets> {
    fn adopt<'a>(
        &'a self,
        adoption: &'a Adoption,
        give_up: Instant,
    ) -> Response<'a, Option<(FencingToken, Instant)>> {
        let adoption = Adoption { key: self.qualify(&adoption.key), ..adoption.clone() };
        Box::pin(async move { self.inner.adopt(&adoption, give_up).await })
    }
}

#[cfg(feature = "serde")]
impl Values for Namespaced<dyn Values> {
    fn recorded<'a>(
        &'a self,
        name: &'a ValueName,
        read: Read<'a>,
        give_up: Instant,
    ) -> Response<'a, Option<StoredValue>> {
        Box::pin(async move { self.inner.recorded(&self.value_name(name), read, give_up).await })
    }

    fn record<'a>(
        &'a self,
        name: &'a ValueName,
        token: &'a OwnerToken,
        text: &'a str,
        lifetime: std::time::Duration,
        give_up: Instant,
    ) -> Response<'a, Written> {
        let name = self.value_name(name);
        Box::pin(async move { self.inner.record(&name, token, text, lifetime, give_up).await })
    }

    fn invalidate<'a>(&'a self, name: &'a ValueName, give_up: Instant) -> Response<'a, ()> {
        Box::pin(async move { self.inner.invalidate(&self.value_name(name), give_up).await })
    }

    fn announce<'a>(&'a self, key: &'a LockKey, give_up: Instant) -> Response<'a, ()> {
        Box::pin(async move { self.inner.announce(&self.qualify(key), give_up).await })
    }
}

#[cfg(feature = "serde")]
impl Groups for Namespaced<dyn Groups> {
    fn join<'a>(
        &'a self,
        fleet: &'a Fleet,
        open: Option<&'a str>,
        parcel: Parcel<'a>,
    ) -> BoxFuture<'a, Result<Joined, AcquireError>> {
        Box::pin(async move { self.inner.join(&self.fleet(fleet), open, parcel).await })
    }

    fn renew<'a>(&'a self, fleet: &'a Fleet, group: &'a str) -> Response<'a, ()> {
        Box::pin(async move { self.inner.renew(&self.fleet(fleet), group).await })
    }

    fn take<'a>(&'a self, fleet: &'a Fleet, group: &'a str) -> Response<'a, ByParcel> {
        Box::pin(async move { self.inner.take(&self.fleet(fleet), group).await })
    }

    fn finish<'a>(
        &'a self,
        fleet: &'a Fleet,
        group: &'a str,
        verdict: &'a ByParcel,
    ) -> Response<'a, ()> {
        Box::pin(async move { self.inner.finish(&self.fleet(fleet), group, verdict).await })
    }

    fn read<'a>(
        &'a self,
        fleet: &'a Fleet,
        group: &'a str,
        parcels: &'a [String],
    ) -> Response<'a, GroupState> {
        Box::pin(async move { self.inner.read(&self.fleet(fleet), group, parcels).await })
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

    fn pass_missed(&self) {
        self.inner.pass_missed();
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
