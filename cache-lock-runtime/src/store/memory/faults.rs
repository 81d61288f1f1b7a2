//! Simulated faults of the in-memory store, for users' tests: an unreachable server and a lost
//! lock.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak, atomic::Ordering},
};

use tokio::sync::Notify;

use super::MemoryStore;
use crate::{
    protocol::messages::ReleaseRequest,
    store::{LocalStore as _, Release},
    types::{
        error::{BackendError, BackendErrorKind},
        key::LockKey,
        label::Label,
        namespace::{Namespace, StoredKey},
        owner::OwnerToken,
    },
};

#[derive(Default)]
pub(super) struct Faults {
    /// Releases that failed during an outage. They are executed when the store recovers.
    unsent: Vec<Unsent>,
    managers: Vec<Manager>,
}

struct Unsent {
    key: StoredKey,
    request: ReleaseRequest,
    /// Present if a caller waits for the retry.
    awaited: Option<Arc<dyn Release>>,
}

/// How to notify a manager that records may have been lost.
#[derive(Clone)]
struct Manager {
    lost: Weak<Notify>,
    namespace: Namespace,
    on_loss: OnLoss,
}

/// Ends a manager's leases under a token.
type OnLoss = Arc<dyn Fn(&LockKey, &OwnerToken) + Send + Sync>;

impl MemoryStore {
    /// Makes all requests fail as if the server were unreachable, until [`recover`](Self::recover)
    /// is called.
    ///
    /// Callers wait until their timeouts, and held locks last until their leases expire.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockManager, LockOptions, MemoryStore};
    ///
    /// let store = MemoryStore::new();
    /// let locks = LockManager::builder().in_memory(store.clone())?;
    /// store.fail();
    /// let error = locks.try_acquire("job", &LockOptions::new()).await.unwrap_err();
    /// assert!(!error.is_contended() && error.is_retryable());
    /// store.recover();
    /// assert!(locks.try_acquire("job", &LockOptions::new()).await?.is_some());
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    pub fn fail(&self) {
        self.is_down.store(true, Ordering::SeqCst);
    }

    /// Ends the outage that [`fail`](Self::fail) started.
    pub fn recover(&self) {
        let mut records = self.records.lock();
        self.is_down.store(false, Ordering::SeqCst);
        let unsent = std::mem::take(&mut records.faults.unsent);
        drop(records);

        for Unsent { key, request, awaited } in unsent {
            let outcome = self.release_now(&key, &request);
            if let Some(release) = awaited {
                release.complete(Some(outcome));
            }
        }
        self.tell_managers();
    }

    /// Deletes a lock, as if the server had restarted without its data.
    ///
    /// The holder's guard is lost when this returns, and another caller can acquire the lock.
    /// The key is deleted in the namespace of each manager.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockManager, LockOptions, LostReason, MemoryStore};
    ///
    /// let store = MemoryStore::new();
    /// let locks = LockManager::builder().in_memory(store.clone())?;
    /// let guard = locks.acquire("job", &LockOptions::new()).await?;
    /// store.lose("job");
    /// assert_eq!(guard.lost().await, LostReason::Gone);
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    pub fn lose(&self, key: impl Into<LockKey>) {
        let key = key.into();
        let managers = self.managers();
        let names = managers.iter().map(|manager| manager.namespace.qualify(&key));

        for name in BTreeSet::from_iter(names.chain([Namespace::default().qualify(&key)])) {
            let mut records = self.records.lock();
            let token = records.by_key.remove(&name).and_then(|record| record.token);
            let shares = records.shared.remove(&name).unwrap_or_default();
            drop(records);

            self.report_loss(&name, &Vec::from_iter(shares.into_tokens().chain(token)));
        }

        self.tell_managers();
    }

    /// Ends the leases of these holders in all managers of the store.
    pub(super) fn report_loss(&self, name: &StoredKey, holders: &[OwnerToken]) {
        for Manager { namespace, on_loss, .. } in self.managers() {
            let Some(key) = namespace.strip(name.as_str()) else { continue };
            for token in holders {
                on_loss(&key, token);
            }
        }
    }

    /// Registers a manager, and returns its own handle to the store.
    pub(crate) fn of_manager(
        self,
        namespace: Namespace,
        label: Option<Label>,
        on_loss: OnLoss,
    ) -> Self {
        let lost = Arc::new(Notify::new());

        let mut records = self.records.lock();
        records.faults.managers.retain(|manager| manager.lost.strong_count() > 0);
        records.faults.managers.push(Manager { lost: Arc::downgrade(&lost), namespace, on_loss });
        drop(records);

        Self { lost, label, ..self }
    }

    fn managers(&self) -> Vec<Manager> {
        self.records.lock().faults.managers.clone()
    }

    fn tell_managers(&self) {
        for manager in &self.managers() {
            if let Some(lost) = manager.lost.upgrade() {
                // `notify_one` stores a permit for a manager that is busy.
                lost.notify_one();
            }
        }
    }

    /// Fails while the store is simulating an outage.
    pub(crate) fn check(&self) -> Result<(), BackendError> {
        if !self.is_available() {
            let message = "the in-memory store is simulating an outage; call `MemoryStore::recover` to end it";
            return Err(BackendError::new(BackendErrorKind::Unreachable, message));
        }
        Ok(())
    }

    /// During an outage the release fails, and is executed when the outage ends.
    pub(super) fn release_or_defer(&self, release: &Arc<dyn Release>) {
        let key = release.key();
        let request = release.request();

        let mut records = self.records.lock();
        let Err(error) = self.check() else {
            drop(records);
            return release.complete(Some(self.release_now(key, request)));
        };

        let is_awaited = request.awaited_until.is_some();
        let awaited = is_awaited.then(|| Arc::clone(release));
        records.faults.unsent.push(Unsent { key: key.clone(), request: request.clone(), awaited });
        drop(records);

        release.failed(&error);
        if !is_awaited {
            release.complete(None);
        }
    }
}
