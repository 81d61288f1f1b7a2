//! What a drop does: the lock delay, `on_drop = "finish"`, `finish_bodies`, and the drain that
//! waits for such bodies.

mod delay;
mod drain;
mod enclosed;
mod failures;
mod finish_bodies;
mod unstarted;

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{LockError, LockManager, LockOptions, LostReason, OnLost, cache_lock};
use tokio::sync::{Notify, Semaphore};

use crate::common::{
    poll::poll_once,
    store::{PATIENT, TestStore, loss, on_each_store},
    waiters::wait_until_idle,
};

on_each_store!(started_body_outlives_its_caller_under_its_lock, waiting_call_is_withdrawn);

type Done = Result<(), LockError>;
type Call = Pin<Box<dyn Future<Output = Done> + Send>>;

/// Each body waits for a permit of `gate`.
struct Job {
    locks: LockManager,
    options: LockOptions,
    started: Notify,
    gate: Semaphore,
    finished: AtomicUsize,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Exclusive,
    Set,
    Group,
    Read,
    Permit,
}

fn kinds(store: &TestStore) -> impl Iterator<Item = Kind> + use<> {
    let all = [Kind::Exclusive, Kind::Set, Kind::Group, Kind::Read, Kind::Permit];
    all.into_iter().take(if store.is_quorum() { 3 } else { 5 })
}

impl Job {
    fn new(locks: LockManager, options: LockOptions) -> Arc<Self> {
        let (started, gate) = (Notify::new(), Semaphore::new(0));
        Arc::new(Self { locks, options, started, gate, finished: AtomicUsize::new(0) })
    }

    async fn work(&self) -> Done {
        self.started.notify_one();
        self.gate.acquire().await.expect("the gate is never closed").forget();
        self.finished.fetch_add(1, SeqCst);
        Ok(())
    }

    #[cache_lock(prefix = "job", key = "1", on_drop = "finish", with = self.locks, options = self.options)]
    async fn exclusive(self: Arc<Self>) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", keys = [1, 2], on_drop = "finish", with = self.locks, options = self.options)]
    async fn set(self: Arc<Self>) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "1", combine = items, on_drop = "finish", with = self.locks, options = self.options)]
    async fn group(#[lock_shared] self: Arc<Self>, items: Vec<()>) -> Result<Vec<()>, LockError> {
        self.work().await.map(|()| items)
    }

    #[cache_lock(prefix = "job", key = "1", read, on_drop = "finish", with = self.locks, options = self.options)]
    async fn read(self: Arc<Self>) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "1", permits = 2, on_drop = "finish", with = self.locks, options = self.options)]
    async fn permit(self: Arc<Self>) -> Done {
        self.work().await
    }

    fn call(self: &Arc<Self>, kind: Kind) -> Call {
        let job = Arc::clone(self);
        match kind {
            Kind::Exclusive => Box::pin(job.exclusive()),
            Kind::Set => Box::pin(job.set()),
            Kind::Group => Box::pin(async { job.group(vec![()]).await.map(drop) }),
            Kind::Read => Box::pin(job.read()),
            Kind::Permit => Box::pin(job.permit()),
        }
    }

    /// Polls a call until its body has started.
    async fn start(&self, mut call: Call) -> Call {
        tokio::select! {
            biased;
            ended = &mut call => panic!("the call has ended: {ended:?}"),
            () = self.started.notified() => call,
        }
    }

    async fn is_locked(&self, key: &str) -> bool {
        self.locks.try_lock(key).await.expect("the store replies").is_none()
    }

    /// Opens the gate, and returns the number of finished bodies once the key is free.
    async fn finish(&self, key: &str) -> usize {
        self.gate.add_permits(1);
        drop(self.locks.acquire(key, &PATIENT).await.expect("the lock is released"));
        self.finished.load(SeqCst)
    }
}

async fn started_body_outlives_its_caller_under_its_lock(store: TestStore) {
    for kind in kinds(&store) {
        let job = Job::new(store.manager().await, PATIENT);
        drop(job.start(job.call(kind)).await);
        assert!(job.is_locked("job:1").await, "{kind:?}");
        assert_eq!(job.finish("job:1").await, 1, "{kind:?}");
        assert_eq!(Arc::strong_count(&job), 1, "the arguments are dropped before the release");
        wait_until_idle(&job.locks).await;
        assert_eq!(store.records(), 0);
    }
}

async fn waiting_call_is_withdrawn(store: TestStore) {
    for kind in kinds(&store) {
        let job = Job::new(store.manager().await, PATIENT);
        let holder = job.locks.acquire("job:1", &PATIENT).await.expect("the lock is free");
        assert!(poll_once(job.call(kind).as_mut()).await.is_none());
        assert_eq!(Arc::strong_count(&job), 1, "{kind:?}");
        drop(holder);
        assert_eq!(job.finish("job:1").await, 0, "{kind:?}");
    }
}
