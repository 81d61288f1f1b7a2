//! One body in each form of an async call.

use std::{
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{
    LockError, LockKey, LockManager, LockOptions, SingleFlight, SingleFlightError, cache_lock,
};
use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::{sync::Notify, time::sleep};

type Done = Result<(), LockError>;

#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    Attribute,
    Run,
    Keys,
    Reentrant,
    Permits,
    Read,
    Delay,
    Cancel,
    Finish,
    OnLostFinish,
    Combine,
    Fleet,
    Flight,
    Lead,
    Guard,
}

pub(super) struct Job {
    pub(super) locks: LockManager,
    number: usize,
    options: LockOptions,
    length: Duration,
    started: Notify,
    has_finished: AtomicBool,
    terms: AtomicUsize,
}

impl Job {
    pub(super) fn new(
        locks: LockManager,
        number: usize,
        options: LockOptions,
        length: Duration,
    ) -> Arc<Self> {
        let (started, has_finished, terms) = Default::default();
        Arc::new(Self { locks, number, options, length, started, has_finished, terms })
    }

    pub(super) fn key(&self) -> LockKey {
        LockKey::new("job").part(self.number)
    }

    pub(super) async fn started(&self) {
        self.started.notified().await;
    }

    pub(super) fn has_finished(&self) -> bool {
        self.has_finished.load(SeqCst)
    }

    pub(super) fn terms(&self) -> usize {
        self.terms.load(SeqCst)
    }

    pub(super) fn call(self: Arc<Self>, form: Form) -> BoxFuture<'static, Done> {
        async move {
            match form {
                Form::Attribute => self.attribute().await,
                Form::Run => self.run().await,
                Form::Keys => self.keys().await,
                Form::Reentrant => self.outer().await,
                Form::Permits => self.permits().await,
                Form::Read => self.read().await,
                Form::Delay => self.delay().await,
                Form::Cancel => self.cancel().await,
                Form::Finish => self.finish().await,
                Form::OnLostFinish => self.on_lost_finish().await,
                Form::Combine => self.combine(vec![1]).await.map(drop),
                Form::Fleet => self.fleet(vec![1]).await.map(drop),
                Form::Flight => self.flight().await,
                Form::Lead => self.lead().await,
                Form::Guard => self.guard().await,
            }
        }
        .boxed()
    }

    async fn work(&self) -> Done {
        self.started.notify_one();
        sleep(self.length).await;
        self.has_finished.store(true, SeqCst);
        Ok(())
    }

    #[cache_lock(prefix = "job", key = "{self.number}", with = self.locks, options = self.options)]
    async fn attribute(&self) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", keys = [self.number, self.number + 1000], with = self.locks, options = self.options)]
    async fn keys(&self) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "{self.number}", reentrant, with = self.locks, options = self.options)]
    async fn outer(&self) -> Done {
        self.inner().await
    }

    #[cache_lock(prefix = "job", key = "{self.number}", reentrant, with = self.locks, options = self.options)]
    async fn inner(&self) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "{self.number}", permits = 2, with = self.locks, options = self.options)]
    async fn permits(&self) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "{self.number}", read, with = self.locks, options = self.options)]
    async fn read(&self) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "{self.number}", on_drop = "delay", with = self.locks, options = self.options)]
    async fn delay(&self) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "{self.number}", on_drop = "cancel", with = self.locks, options = self.options)]
    async fn cancel(&self) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "{self.number}", on_drop = "finish", with = self.locks, options = self.options)]
    async fn finish(self: Arc<Self>) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "{self.number}", on_lost = "finish", with = self.locks, options = self.options)]
    async fn on_lost_finish(&self) -> Done {
        self.work().await
    }

    #[cache_lock(prefix = "job", key = "{self.number}", combine = items, with = self.locks, options = self.options)]
    async fn combine(#[lock_shared] self: Arc<Self>, items: Vec<u8>) -> Result<Vec<u8>, LockError> {
        self.work().await.map(|()| items)
    }

    #[cache_lock(prefix = "job", key = "{self.number}", combine = items, fleet = "endings", with = self.locks, options = self.options)]
    async fn fleet(#[lock_shared] self: Arc<Self>, items: Vec<u8>) -> Result<Vec<u8>, LockError> {
        self.work().await.map(|()| items)
    }

    async fn run(self: Arc<Self>) -> Done {
        let job = Arc::clone(&self);
        self.locks.run(self.key(), &self.options, async move |_| job.work().await).await?
    }

    async fn flight(self: Arc<Self>) -> Done {
        let job = Arc::clone(&self);
        let flight = SingleFlight::new().lock(self.options);

        let flown = self.locks.single_flight(self.key(), &flight, async move || job.work().await);
        flown.await.map_err(SingleFlightError::into_inner)
    }

    /// Only the first term works.
    async fn lead(self: Arc<Self>) -> Done {
        let job = Arc::clone(&self);
        let term = async move |_: &_| {
            let is_first = job.terms.fetch_add(1, SeqCst) == 0;
            ControlFlow::Break(if is_first { job.work().await } else { Ok(()) })
        };

        self.locks.lead(self.key(), &self.options, term).await?
    }

    async fn guard(&self) -> Done {
        let _guard = self.locks.acquire(self.key(), &self.options).await?;
        self.work().await
    }
}
