//! A call's wait in a key's queue, which ends with a guard or an error.
//!
//! The key's queue decides who gets the lock, but it cannot know when a caller is polled. Until
//! that poll, the lease may expire or go to another waiter, and the manager may shut down. So this
//! file checks again when the caller runs. Otherwise the caller would get a guard for a lock that
//! it no longer has.
//!
//! A lease always has an owner that ends it if the future is dropped: first the `Wait`, and then
//! the guard. No `await` may come between the two, or a cancelled call would leave its key blocked.
//!
//! This file also chooses the error. `Contended` must mean that another caller had the lock, since
//! `skip_if_locked` turns it into success.

use std::{pin::pin, sync::Arc, time::Duration};

use tracing::field::Empty;

use crate::{
    api::guard::UnfencedGuard,
    driver::Running,
    engine::{key_queues::Wait, manager_core::Core, scope},
    types::{
        error::{BackendError, LockError},
        key::LockKey,
        kind::Contention,
        options::Settings,
        waiter::{Refusal, Waiter},
    },
    util::{
        budget::share_thread,
        clock::Instant,
        escaped::Escaped,
        log::{self, Span},
    },
};

/// Waits for a lock. The timeout counts from `started`.
pub(crate) async fn wait(
    manager: &Arc<Core>,
    key: LockKey,
    settings: Settings,
    started: Instant,
) -> Result<UnfencedGuard, LockError> {
    let call = AcquireCall::new(manager, key, settings, started);

    // A set may request a lock when its timeout has almost ended. That request still gets one
    // attempt, or the call would report a timeout from a healthy server.
    let now = Instant::now();
    let attempt_end = now + manager.attempt(settings.expire);
    let response_deadline = call.response_deadline().max(attempt_end);
    let mut waiting = call.join(now, response_deadline, None, None);

    if let Some(acquired) = waiting.at_once() {
        let guard = UnfencedGuard::new(Arc::clone(manager), acquired, Duration::ZERO);
        log::debug!(
            key = %call.key, fence = guard.fence(), waited = ?guard.waited(), "lock acquired"
        );
        drop(waiting);
        drop(call);

        // Otherwise a loop of calls that never wait would starve the other tasks on its thread.
        share_thread().await;
        return Ok(guard);
    }

    // Boxed, so that the user's future stays small.
    Box::pin(call.wait(waiting, response_deadline)).await
}

/// One call of `acquire`.
struct AcquireCall<'a> {
    manager: &'a Arc<Core>,
    key: LockKey,
    settings: Settings,
    started: Instant,
    _running: Running,
}

impl<'a> AcquireCall<'a> {
    fn new(manager: &'a Arc<Core>, key: LockKey, settings: Settings, started: Instant) -> Self {
        // A shutdown waits for this call, and so for any release that its cancellation causes.
        let _running = manager.driver.running();
        Self { manager, key, settings, started, _running }
    }

    /// When the caller stops waiting for another holder.
    fn wait_deadline(&self) -> Instant {
        self.started + self.settings.timeout
    }

    /// When the caller also stops waiting for a response. A zero timeout still allows one attempt.
    fn response_deadline(&self) -> Instant {
        self.wait_deadline().max(self.started + self.manager.attempt(self.settings.expire))
    }

    /// Joins the key's queue. `delay` is how late the caller was polled, if it is joining again.
    fn join(
        &self,
        now: Instant,
        response_deadline: Instant,
        delay: Option<Duration>,
        displaced: Option<(Instant, Contention)>,
    ) -> Wait<'a> {
        let mut waiter = Waiter::new(self.settings, self.wait_deadline(), response_deadline)
            .of_call(self.started, delay);
        waiter.displaced = displaced;
        self.manager.queues.acquire(&self.key, waiter, now)
    }

    async fn wait(self, waiting: Wait<'a>, reply_by: Instant) -> Result<UnfencedGuard, LockError> {
        let key = &self.key;
        let _waiter =
            if self.settings.is_counted { Some(self.manager.counts.waiter(key)) } else { None };
        let span = Span::new(
            || tracing::debug_span!("cache_lock.acquire", key = %Escaped(key), waited = Empty, outcome = Empty),
        );
        let acquired = span.around(pin!(self.wait_for_guard(waiting, reply_by))).await;
        let acquired = acquired.map_err(|refusal| self.blame_outage(refusal));

        let waited = self.started.elapsed();
        let outcome = match &acquired {
            Ok(_) => "acquired",
            Err(Refusal::Busy { .. }) => "contended",
            Err(Refusal::Backend(_) | Refusal::Missed(_) | Refusal::Displaced(..)) => "failed",
            Err(Refusal::ShutDown) => "shut down",
        };
        span.record(waited, outcome);
        let _entered = span.enter();

        let Self { manager, key, .. } = &self;
        match acquired {
            Ok(guard) => {
                log::debug!(%key, fence = guard.fence(), ?waited, "lock acquired");
                Ok(guard)
            }
            // Any other error would invite a retry, which a manager that shuts down refuses.
            Err(_) if manager.refuses(&self.settings) => Err(LockError::ShutDown),
            Err(Refusal::Busy { no_expiry, holder, label, cause }) => {
                if self.settings.is_counted {
                    manager.counts.contended(key, self.settings.timeout);
                }

                // A lease stays valid here until a renewal finds that another process has its lock.
                let is_elsewhere = cause == Contention::Holder && holder.is_some();

                let body = scope::innermost();

                log::debug!(%key, ?waited, "lock contended");
                Err(LockError::Contended {
                    key: key.clone(),
                    waited,
                    no_expiry,
                    is_here: !is_elsewhere && manager.queues.is_held_here(key, cause),
                    holder,
                    label,
                    cause,
                    is_inner: body.is_some(),
                    body,
                })
            }
            Err(Refusal::Backend(error)) => Err(self.failed(manager.locate(key, error), waited)),
            // The caller was polled too late. The lock may be free, so this is no contention.
            Err(Refusal::Missed(_) | Refusal::Displaced(..)) => {
                Err(self.failed(BackendError::stalled(), waited))
            }
            Err(Refusal::ShutDown) => Err(LockError::ShutDown),
        }
    }

    /// A failover may have paused acquisitions. This wait has then failed because of an outage,
    /// which `Contended` would hide.
    fn blame_outage(&self, refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::Busy { .. } => {
                self.manager.backend.store.why_paused().map_or(refusal, Refusal::Backend)
            }
            other => other,
        }
    }

    fn failed(&self, error: BackendError, waited: Duration) -> LockError {
        if self.settings.is_counted {
            self.manager.counts.failed(&self.key);
        }

        log::debug!(key = %self.key, ?waited, %error, "lock not acquired");
        LockError::backend(&self.key, waited, error)
    }

    async fn wait_for_guard(
        &self,
        mut waiting: Wait<'a>,
        mut reply_by: Instant,
    ) -> Result<UnfencedGuard, Refusal> {
        let manager = self.manager;
        let mut delay = None;

        loop {
            let acquired = match waiting.await {
                // A call with `timeout = 0` was polled too late for its offer; `late_tries` is zero
                // for any other call. Other processes may have skipped their calls because of that
                // offer, so if this call gave up too, every process would skip the job. It retries
                // even after its deadline, with a new attempt. A caller that is polled promptly was
                // only woken for another's offer, and keeps its deadline.
                Err(Refusal::Missed(woken))
                    if self.started.elapsed() < self.settings.late_tries() =>
                {
                    let now = Instant::now();
                    if now - woken > self.settings.slack() {
                        reply_by = now + manager.attempt(self.settings.expire);
                    }
                    delay = Some(now - woken);
                    waiting = self.join(now, reply_by, delay, None);
                    continue;
                }
                // The caller has left the queue without a lease, but it still has time to wait.
                Err(refusal @ (Refusal::Missed(woken) | Refusal::Displaced(woken, _)))
                    if Instant::now() < self.response_deadline() =>
                {
                    // A caller that is polled late has lost that time itself, and not to others.
                    let is_prompt = woken.elapsed() <= self.settings.slack();
                    let displaced = match refusal {
                        Refusal::Displaced(_, cause) if is_prompt => Some((woken, cause)),
                        _ => None,
                    };
                    delay = Some(woken.elapsed());
                    waiting = self.join(Instant::now(), self.response_deadline(), delay, displaced);
                    continue;
                }
                // The caller was polled promptly, but other callers had the lock until its timeout.
                // `Stalled` would blame its runtime.
                Err(Refusal::Displaced(woken, cause))
                    if woken.elapsed() <= self.settings.slack() =>
                {
                    return Err(Refusal::because(cause));
                }
                outcome => outcome?,
            };

            let now = Instant::now();
            // The process may have been paused since the response, so the lease may have expired
            // and another process may hold the lock.
            if manager.refuses(&self.settings) || !acquired.lease.is_valid(now) {
                // No guard exists yet that would end the lease.
                manager.give_back(&acquired);
                if manager.refuses(&self.settings) {
                    return Err(Refusal::ShutDown);
                }

                waiting = self.join(now, self.response_deadline(), delay, None);
                continue;
            }

            // The guard exists before anything is logged, since a subscriber may panic.
            return Ok(UnfencedGuard::new(Arc::clone(manager), acquired, now - self.started));
        }
    }
}
