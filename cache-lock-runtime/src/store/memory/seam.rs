//! The in-memory store as a [`Store`]. It responds at once, unless it is simulating an outage.

use std::{future::ready, sync::Arc};

use super::MemoryStore;
use crate::{
    protocol::messages::{AcquireError, Adoption, Extended, Extension, Fate},
    store::{
        Acquisition, Backend, Batches, BoxFuture, Capabilities, Deadline, Event, FoundRecord,
        LocalStore as _, Operator, Pushes, Release, Response, Status, Store, Tickets,
    },
    types::{error::BackendError, fence::FencingToken, namespace::StoredKey},
    util::clock::Instant,
};
#[cfg(feature = "serde")]
use crate::{
    store::values::{Read, StoredValue, ValueName, Values, Written},
    types::owner::OwnerToken,
};

impl MemoryStore {
    pub(crate) fn into_backend(self) -> Backend {
        let store = Arc::new(self);
        Backend {
            name: "memory".to_owned(),
            capabilities: Capabilities::default(),
            local: Some(store.clone()),
            operator: store.clone(),
            tickets: Ok(store.clone()),
            #[cfg(feature = "serde")]
            values: Ok(store.clone()),
            #[cfg(feature = "serde")]
            groups: None,
            store,
        }
    }

    fn respond<T: Send + 'static>(&self, response: impl FnOnce() -> T) -> Response<'_, T> {
        let result = match self.check() {
            Ok(()) => Ok(response()),
            Err(error) => Err(error),
        };
        Box::pin(ready(result))
    }
}

impl Store for MemoryStore {
    fn acquire(&self, acquisitions: &[Arc<dyn Acquisition>]) {
        for acquisition in acquisitions {
            if !acquisition.progress().begin(Instant::now()) {
                continue;
            }

            let result = match self.check() {
                Ok(()) => Ok(self.acquire_now(acquisition.request())),
                Err(error) => Err(AcquireError { error, fate: Fate::NotExecuted }),
            };
            acquisition.complete(result);
        }
    }

    fn release(&self, releases: &[Arc<dyn Release>]) {
        for release in releases {
            self.release_or_defer(release);
        }
    }

    fn supports_set(&self, _: &mut dyn Iterator<Item = StoredKey>) -> bool {
        true
    }

    fn extend<'a>(
        &'a self,
        leases: &'a [Extension],
        _: Deadline<'a>,
    ) -> Response<'a, (Instant, Vec<Extended>)> {
        self.respond(|| self.extend(leases))
    }

    fn ping(&self, _: Instant) -> Response<'_, ()> {
        self.respond(|| ())
    }

    fn locate(&self, _: &StoredKey, error: BackendError) -> BackendError {
        error
    }

    fn why_paused(&self) -> Option<BackendError> {
        None
    }

    fn node(&self, _: &StoredKey) -> String {
        String::new()
    }

    fn watch(&self, _: &StoredKey) {}

    fn pushes(&self, _: &StoredKey) -> Pushes {
        Pushes::Possible
    }

    fn status(&self) -> Status {
        Status { leases_per_request: usize::MAX, connections: 0, batches: Batches::default() }
    }

    fn next_event(&self) -> BoxFuture<'_, Event> {
        Box::pin(async {
            self.lost.notified().await;
            Event::Reconnected
        })
    }
}

impl Operator for MemoryStore {
    fn find<'a>(&'a self, key: &'a StoredKey, _: Instant) -> Response<'a, Option<FoundRecord>> {
        self.respond(|| self.find(key))
    }

    fn force_release<'a>(
        &'a self,
        key: &'a StoredKey,
        token: &'a [u8],
        _: Instant,
    ) -> Response<'a, Option<FencingToken>> {
        self.respond(|| self.force_release(key, token))
    }
}

impl Tickets for MemoryStore {
    fn adopt<'a>(
        &'a self,
        adoption: &'a Adoption,
        _: Instant,
    ) -> Response<'a, Option<(FencingToken, Instant)>> {
        self.respond(|| self.adopt(adoption))
    }
}

#[cfg(feature = "serde")]
impl Values for MemoryStore {
    fn recorded<'a>(
        &'a self,
        name: &'a ValueName,
        read: Read<'a>,
        _: Instant,
    ) -> Response<'a, Option<StoredValue>> {
        self.respond(|| self.recorded(name, read))
    }

    fn record<'a>(
        &'a self,
        name: &'a ValueName,
        token: &'a OwnerToken,
        text: &'a str,
        lifetime: std::time::Duration,
        _: Instant,
    ) -> Response<'a, Written> {
        self.respond(|| self.record(name, token, text, lifetime))
    }

    fn invalidate<'a>(&'a self, name: &'a ValueName, _: Instant) -> Response<'a, ()> {
        self.respond(|| self.invalidate(name))
    }

    /// The waiters need no notification, since their turns take no time.
    fn announce<'a>(&'a self, _: &'a StoredKey, _: Instant) -> Response<'a, ()> {
        self.respond(|| ())
    }
}
