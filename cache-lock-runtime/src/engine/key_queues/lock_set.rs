//! One request for several locks.

use std::{
    iter, mem,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::runtime::Handle;

use super::{Acquire, KeyEntry, KeyQueues, Timer, requests::abandoned};
use crate::{
    driver::Running,
    protocol::{
        effects::polled_within,
        messages::{AcquireError, AcquireRequest, AcquireResponse},
    },
    types::{
        key::LockKey,
        owner::OwnerToken,
        waiter::{Refusal, Waiter},
    },
    util::{clock::Instant, mutex::Mutex, signal::wake_all, timer_queue::TimerId},
};

/// A request for several locks. The future of its caller drives it, which saves the hop to another thread. If that future
/// is dropped, or not polled in time, the driver does, as other callers may wait for the locks.
#[must_use]
pub(crate) struct SetRequest<'a> {
    queues: &'a Arc<KeyQueues>,
    shared: Arc<SharedRequest>,
    timer: TimerId,
}

/// Until it is answered, or its caller drives it no longer.
pub(super) struct SharedRequest(Mutex<Option<Driven>>);

struct Driven {
    answers: Pin<Box<dyn Future<Output = Answers> + Send>>,
    asked: AskedLocks,
    /// The runtime whose connection it goes over.
    runtime: Option<Handle>,
    /// How long the other callers wait for this one.
    patience: Duration,
    caller: Option<Waker>,
    /// A shutdown waits for it.
    _running: Running,
}

type Answers = Vec<Result<AcquireResponse, AcquireError>>;

/// The locks that one request asks for.
struct AskedLocks {
    token: OwnerToken,
    waiters: Vec<(Arc<KeyEntry>, Arc<Waiter>)>,
    /// The caller waits for no other request.
    covers_all: bool,
}

impl KeyQueues {
    /// Asks for locks in the order of their keys, up to the first that is taken, in one request. Returns a wait for each
    /// lock that was asked for, to be polled once the request is over. The waiters have no patience, so each has its lock or a
    /// refusal with the answer: while one lock is waited for, none is held that comes after it.
    pub(crate) fn acquire_all(
        self: &Arc<Self>,
        keys: &[LockKey],
        now: Instant,
        waiter: impl Fn() -> Waiter,
    ) -> (Vec<Acquire<'_>>, Option<SetRequest<'_>>) {
        let (mut waits, mut requests) =
            (Vec::with_capacity(keys.len()), Vec::with_capacity(keys.len()));
        let (mut waiters, mut token) = (Vec::with_capacity(keys.len()), None);
        let mut retains = false;
        for key in keys {
            let waiter = Arc::new(waiter());
            retains |= !waiter.settings.retain.is_zero();
            let (entry, is_refused) = self.at_key(key, now, |entry, machine| {
                // As for a single lock.
                if self.closed.load(Ordering::SeqCst) {
                    machine.effects.wake.extend(waiter.resolve(Err(Refusal::ShutDown)));
                    return (Arc::clone(entry), true);
                }
                let is_batched = machine.join_set(&waiter, &mut token);
                self.answer_now(machine);
                machine.polled(&waiter);
                let Some(request) = machine.effects.acquire.take_if(|_| is_batched) else {
                    return (Arc::clone(entry), waiter.is_refused());
                };
                requests.push(request);
                waiters.push((Arc::clone(entry), Arc::clone(&waiter)));
                (Arc::clone(entry), false)
            });
            waits.push(Acquire::new(self, entry, waiter));
            if is_refused {
                break;
            }
        }
        if retains {
            // A lease is retained only while demands arrive.
            self.store.attend();
        }
        let covers_all = waiters.len() == waits.len();
        let token = token.filter(|_| !requests.is_empty());
        (
            waits,
            token.map(|token| self.request(requests, AskedLocks { token, waiters, covers_all })),
        )
    }

    fn request(
        self: &Arc<Self>,
        requests: Vec<AcquireRequest>,
        asked: AskedLocks,
    ) -> SetRequest<'_> {
        let expire = requests.first().map_or(Duration::MAX, |request| request.expire);
        let patience = polled_within(self.attempt, expire);
        let runtime = Handle::try_current().ok();
        let (store, over) = (self.store.clone(), runtime.clone());
        let answers = Box::pin(async move { store.acquire_all(&requests, over.as_ref()).await });
        let _running = self.driver.running();
        let driven = Driven { answers, asked, runtime, patience, caller: None, _running };
        let shared = Arc::new(SharedRequest(Mutex::new(Some(driven))));
        let due = Instant::now() + patience;
        let timer = self.timers.insert(due, Timer::Set(Arc::clone(&shared)));
        SetRequest { queues: self, shared, timer }
    }

    /// Has the driver drive a request, if it is not over.
    pub(super) fn take_over(self: &Arc<Self>, shared: &SharedRequest) {
        let driven = shared.0.lock().take();
        let Some(driven) = driven else { return };
        let Driven { mut answers, asked, runtime, patience, caller, _running } = driven;
        let queues = Arc::clone(self);
        self.driver.spawn(async move {
            let first = queues.unless_stalled(&mut answers, runtime.as_ref(), patience).await;
            // A request without an answer is taken back before the next one is sent.
            drop(answers);
            let none = || asked.waiters.iter().map(|_| Err(abandoned())).collect();
            let first = first.unwrap_or_else(none);
            queues.all_answered(&asked, first, false);
        });
        wake_all(caller);
    }

    /// `is_polled`: the caller runs, and waits for nothing else.
    /// It takes the leases before the first lock that it did not get, so they need no timers.
    fn all_answered(self: &Arc<Self>, asked: &AskedLocks, answers: Answers, mut is_polled: bool) {
        let now = Instant::now();
        for ((entry, waiter), answer) in iter::zip(&asked.waiters, answers) {
            is_polled &= matches!(answer, Ok(AcquireResponse::Got { .. }));
            self.happens(entry, entry.lock(), now, |machine| {
                machine.answered(&asked.token, answer);
                if is_polled {
                    machine.polled(waiter);
                }
            });
        }
    }
}

impl Future for SetRequest<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // Cloned and dropped outside of the lock, as both run code of the caller's.
        let mut waker = Some(context.waker().clone());
        let mut shared = self.shared.0.lock();
        // Without it the driver drives the request, and the waits tell when it is over.
        let Some(driven) = &mut *shared else { return Poll::Ready(()) };
        let Poll::Ready(answers) = driven.answers.as_mut().poll(context) else {
            mem::swap(&mut driven.caller, &mut waker);
            return Poll::Pending;
        };
        let driven = shared.take();
        drop(shared);
        if let Some(Driven { asked, _running, .. }) = driven {
            self.queues.all_answered(&asked, answers, asked.covers_all);
        }
        Poll::Ready(())
    }
}

impl Drop for SetRequest<'_> {
    fn drop(&mut self) {
        drop(self.queues.timers.remove(self.timer));
        self.queues.take_over(&self.shared);
    }
}
