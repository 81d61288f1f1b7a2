//! Several locks at once: all of them or none.

use std::{fmt, ops::Deref, pin::Pin, sync::Arc, task::Poll};

use crate::{
    acquire,
    clock::Instant,
    error::LockError,
    guard::{LockGuard, UnfencedGuard},
    key::LockKey,
    manager_core::Core,
    options::{LockOptions, OnLost, Settings},
    protocol::{
        messages::ReleaseOutcome,
        waiter::{Refusal, Waiter},
    },
    scope,
};

/// The most locks of a set: a script that asks for more would hold up the server's other clients.
const MAX_LOCKS: usize = 1000;

/// Locks that are held together, in the order of their keys. Dropping it releases them.
///
/// It dereferences to a slice of [`LockGuard`]s. Each lock has a fencing token of its own.
#[must_use = "the locks are released when the set is dropped"]
pub struct LockSet {
    guards: Vec<LockGuard>,
}

impl LockSet {
    /// One of the locks: its [token](LockGuard::token) is for the writes that this lock guards. `None` if the set has no such
    /// lock.
    #[must_use]
    pub fn guard(&self, key: impl Into<LockKey>) -> Option<&LockGuard> {
        let key = key.into();
        let place = self.guards.binary_search_by(|guard| guard.key().cmp(&key)).ok()?;
        self.guards.get(place)
    }

    /// One of the locks is lost, or may be.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.guards.iter().any(|guard| guard.is_lost())
    }

    /// Releases the locks, and waits for the server's answer. [`ReleaseOutcome::AlreadyExpired`] if one of the leases had
    /// ended before. If another process has just begun to wait for one of the locks, that takes a second request.
    ///
    /// # Errors
    /// [`LockError::Backend`] if the server did not answer, as for [`UnfencedGuard::release`]. Each lock is then released in
    /// the background.
    ///
    /// # Cancel safety
    /// The locks are released in the background.
    pub async fn release(self) -> Result<ReleaseOutcome, LockError> {
        release_all(self.guards.into_iter().map(UnfencedGuard::from).collect()).await
    }

    /// Polls a body for as long as all leases last, as a guard does.
    pub(crate) async fn hold<F: Future>(
        &self,
        mut body: Pin<&mut F>,
    ) -> Result<F::Output, LockError> {
        let last = self.enclose();
        if last.lease().settings.on_lost == OnLost::Finish {
            return Ok(last.hold_to_end(body).await);
        }
        let mut losses = Vec::new();
        std::future::poll_fn(|context| {
            let now = Instant::now();
            check(&self.guards, now)?;
            let polled = scope::poll_in(last.lease(), body.as_mut(), context);
            if polled.is_pending() {
                losses.resize_with(self.guards.len(), || None);
                for (guard, loss) in self.guards.iter().zip(&mut losses) {
                    guard.lease().watch(loss, now, context)?;
                }
            }
            polled.map(Ok)
        })
        .await
    }

    /// Polls a body to its end, whatever becomes of the leases.
    pub(crate) async fn hold_to_end<F: Future>(&self, body: Pin<&mut F>) -> F::Output {
        self.enclose().hold_to_end(body).await
    }

    /// Has a body inside of the last lease be inside of all. Returns the guard of that one.
    fn enclose(&self) -> &LockGuard {
        for pair in self.guards.windows(2) {
            let _ = pair[1].lease().beside.set(Arc::clone(pair[0].lease()));
        }
        // No set is empty.
        &self.guards[self.guards.len() - 1]
    }

    /// Releases after a body has ended. Failures are logged, and tried again in the background.
    pub(crate) async fn finish(self) {
        let guards = self.guards.into_iter().map(UnfencedGuard::from);
        let _ = release_all(guards.filter_map(UnfencedGuard::finish_at_once).collect()).await;
    }
}

impl Deref for LockSet {
    type Target = [LockGuard];

    fn deref(&self) -> &[LockGuard] {
        &self.guards
    }
}

impl fmt::Debug for LockSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.guards).finish()
    }
}

/// Acquires locks in the order of their keys, so that two callers never wait for each other. All that are free are asked
/// for in one request, up to the first that is taken; that one is waited for as a single lock is, and so on.
pub(crate) async fn acquire_all(
    manager: &Arc<Core>,
    mut keys: Vec<LockKey>,
    options: &LockOptions,
) -> Result<LockSet, LockError> {
    let started = Instant::now();
    keys.sort_unstable();
    keys.dedup();
    let Some(first) = keys.first().filter(|_| keys.len() <= MAX_LOCKS) else {
        return Err(LockError::InvalidSet { locks: keys.len() });
    };
    // One lease is as long as the other, so the options of the first key are those of all.
    let settings = acquire::settings(manager, first, options, true)?;
    for key in &keys {
        acquire::enclosing(manager, key, settings.timeout)?;
    }
    let end = started + settings.timeout.max(manager.attempt(settings.expire));
    let mut guards = Vec::with_capacity(keys.len());
    loop {
        let rest = &keys[guards.len()..];
        if rest.len() > 1 && manager.store.supports_sets() {
            acquire_free(manager, rest, settings, started, end, &mut guards).await?;
        }
        if let Some(taken) = keys.get(guards.len()) {
            let enclosing = scope::enclosing();
            let guard = acquire::wait(manager, taken.clone(), settings, enclosing, started).await?;
            guards.push(LockGuard::new(guard)?);
        }
        if guards.len() < keys.len() {
            continue;
        }
        let now = Instant::now();
        match check(&guards, now) {
            Ok(()) => break,
            Err(lost) if now >= end => return Err(lost),
            // One was lost while another one was waited for.
            Err(_) => guards.clear(),
        }
    }
    guards.iter().for_each(|guard| guard.lease().begin());
    // Otherwise a loop of calls that need not wait keeps its thread from all other tasks.
    tokio::task::coop::consume_budget().await;
    Ok(LockSet { guards })
}

/// Fails if one of the locks is lost by `now`.
fn check(guards: &[LockGuard], now: Instant) -> Result<(), LockError> {
    guards.iter().try_for_each(|guard| guard.lease().check(now))
}

/// Acquires the locks before the first that is taken, for a call that has `started` before.
async fn acquire_free(
    manager: &Arc<Core>,
    keys: &[LockKey],
    settings: Settings,
    started: Instant,
    end: Instant,
    guards: &mut Vec<LockGuard>,
) -> Result<(), LockError> {
    let _running = manager.driver.running();
    let patience = Instant::now();
    let waiter = || Waiter::new(settings, scope::enclosing(), patience, end);
    let (mut waits, request) = manager.queues.acquire_all(keys, patience, waiter);
    if let Some(request) = request {
        request.await;
    }
    let mut now = Instant::now();
    for (wait, key) in waits.iter_mut().zip(keys) {
        let mut outcome = wait.at_once().map(Ok);
        if outcome.is_none() {
            outcome = wait.await;
            now = Instant::now();
        }
        let acquired = match outcome {
            Some(Ok(acquired)) => acquired,
            // Another request would take the time of another attempt.
            Some(Err(Refusal::Backend(error))) if now >= end => {
                manager.counts.failed(key);
                return Err(LockError::backend(key, started.elapsed(), error));
            }
            _ => break,
        };
        if !acquired.lease.is_valid(now) {
            manager.give_back(&acquired);
            break;
        }
        let guard = UnfencedGuard::new(Arc::clone(manager), acquired, now - started);
        guards.push(LockGuard::new(guard)?);
    }
    Ok(())
}

/// Releases locks. One request serves all that are neither kept nor yielded.
async fn release_all(guards: Vec<UnfencedGuard>) -> Result<ReleaseOutcome, LockError> {
    let mut outcome = ReleaseOutcome::Released;
    let Some(first) = guards.first() else { return Ok(outcome) };
    first.check_process()?;
    let (manager, key) = (Arc::clone(first.manager()), first.key().clone());
    // A shutdown waits for what the drop of a guard begins.
    let _running = manager.driver.running();
    let started = Instant::now();
    let (mut together, mut alone) = (Vec::with_capacity(guards.len()), Vec::new());
    let mut requests = Vec::with_capacity(guards.len());
    for mut guard in guards {
        match guard.begin_release(started) {
            Ok((request, in_time)) if manager.store.supports_sets() && request.is_plain() => {
                requests.push((guard.key().clone(), request));
                together.push((guard, in_time));
            }
            Ok(_) => alone.push(guard),
            Err(released) => outcome = worse(outcome, released),
        }
    }
    let mut failed = Ok(());
    if !together.is_empty() {
        let give_up = started + manager.attempt_timeout;
        match manager.store.release_all(&requests, give_up).await {
            Ok(released) => {
                let now = Instant::now();
                for ((guard, in_time), found) in together.iter_mut().zip(released) {
                    outcome = worse(outcome, guard.end_release(found, *in_time, now));
                }
            }
            Err(error) => failed = Err(LockError::backend(&key, started.elapsed(), error)),
        }
    }
    // At the same time, or a silent server would cost the time of an attempt for each.
    for released in all(alone.into_iter().map(|guard| Box::pin(guard.release())).collect()).await {
        match released {
            Ok(released) => outcome = worse(outcome, released),
            Err(error) => failed = failed.and(Err(error)),
        }
    }
    failed.map(|()| outcome)
}

fn worse(one: ReleaseOutcome, other: ReleaseOutcome) -> ReleaseOutcome {
    if one == ReleaseOutcome::Released || other == ReleaseOutcome::AlreadyExpired {
        other
    } else {
        one
    }
}

/// Waits for all futures at the same time.
async fn all<F: Future + Unpin>(mut futures: Vec<F>) -> Vec<F::Output> {
    let mut outputs: Vec<_> = futures.iter().map(|_| None).collect();
    std::future::poll_fn(|context| {
        for (future, output) in futures.iter_mut().zip(&mut outputs) {
            if output.is_none()
                && let Poll::Ready(value) = Pin::new(future).poll(context)
            {
                *output = Some(value);
            }
        }
        if outputs.iter().all(Option::is_some) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    outputs.into_iter().flatten().collect()
}
