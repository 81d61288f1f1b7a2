//! `combine`: one critical section for many callers.

mod failures;
mod fleet;
mod groups;
mod random;

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
};

use cache_lock::{LockError, LockGuard, LockManager, LockOptions, cache_lock};
use tokio::sync::Semaphore;

use crate::common::{
    poll::poll_once,
    store::{PATIENT, TestStore},
};

/// Items that make the body misbehave.
const FAILS: u32 = u32::MAX;
const PANICS: u32 = u32::MAX - 1;
const IS_SKIPPED: u32 = u32::MAX - 2;

#[derive(Debug)]
enum Error {
    Lock(LockError),
    OfBody,
}

impl From<LockError> for Error {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Lock(error) => error.fmt(f),
            Self::OfBody => f.write_str("the database is gone"),
        }
    }
}

type Sold = Result<Vec<u64>, Error>;
type Call = Pin<Box<dyn Future<Output = Sold> + Send>>;

/// Records the groups. Each body takes a permit of `gate` before it ends.
struct Shop {
    locks: LockManager,
    groups: Mutex<Vec<Vec<u32>>>,
    gate: Semaphore,
}

impl Shop {
    fn new(locks: LockManager, permits: usize) -> Arc<Self> {
        Arc::new(Self { locks, groups: Mutex::default(), gate: Semaphore::new(permits) })
    }

    async fn open(store: &TestStore) -> Arc<Self> {
        Self::new(store.manager().await, Semaphore::MAX_PERMITS)
    }

    async fn gated(store: &TestStore) -> Arc<Self> {
        Self::new(store.manager().await, 0)
    }

    /// Returns twice each item.
    #[cache_lock(prefix = "stock", combine = items, combine_at_most = 5, on_drop = "cancel", with = self.locks, options = options)]
    async fn sell(
        #[lock_shared] self: Arc<Self>,
        #[lock_shared] options: LockOptions,
        items: Vec<u32>,
    ) -> Sold {
        self.groups.lock().expect("no panic").push(items.clone());
        self.gate.acquire().await.expect("it is never closed").forget();
        assert!(!items.contains(&PANICS), "out of ink");
        if items.contains(&FAILS) {
            return Err(Error::OfBody);
        }
        Ok(items
            .iter()
            .filter(|item| **item != IS_SKIPPED)
            .map(|item| 2 * u64::from(*item))
            .collect())
    }

    /// Starts a call and polls it once, so that it is queued.
    async fn call_with(self: &Arc<Self>, options: LockOptions, items: &[u32]) -> Call {
        let mut call: Call = Box::pin(Arc::clone(self).sell(options, items.to_vec()));
        assert!(poll_once(call.as_mut()).await.is_none());
        call
    }

    async fn call(self: &Arc<Self>, items: &[u32]) -> Call {
        self.call_with(PATIENT, items).await
    }

    /// Holds the key, so that calls queue.
    async fn hold(&self) -> LockGuard {
        self.locks.acquire("stock", &PATIENT).await.expect("it is free")
    }

    /// Has these calls form one group, and returns their tasks.
    async fn group_of(
        self: &Arc<Self>,
        options: LockOptions,
        items: &[u32],
    ) -> Vec<tokio::task::JoinHandle<Sold>> {
        let (_holder, mut calls) = (self.hold().await, Vec::new());
        for item in items {
            calls.push(tokio::spawn(self.call_with(options, &[*item]).await));
        }
        calls
    }

    fn groups(&self) -> Vec<Vec<u32>> {
        self.groups.lock().expect("no panic").clone()
    }

    async fn wait_for_groups(&self, groups: usize) {
        while self.groups().len() < groups {
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    }
}

#[track_caller]
fn lock_error(sold: Sold) -> LockError {
    match sold {
        Err(Error::Lock(error)) => error,
        other => panic!("{other:?}"),
    }
}
