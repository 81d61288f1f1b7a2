//! Several locks at once: all of them or none.

use std::{fmt, ops::Deref, pin::Pin, sync::Arc, task::Poll};

pub(crate) use self::acquire::acquire_all;
use super::guard::{LockGuard, UnfencedGuard};
use crate::{
    engine::scope,
    protocol::messages::ReleaseOutcome,
    types::{error::LockError, key::LockKey, lease::Busy, options::OnLost},
    util::clock::Instant,
};

mod acquire;

/// Several locks that are held together. Dropping the set releases them.
///
/// It dereferences to a slice of [`LockGuard`]s, sorted by key. Each lock has its own fencing
/// token.
#[must_use = "the locks are released when the set is dropped"]
pub struct LockSet {
    guards: Vec<LockGuard>,
}

impl LockSet {
    /// Returns the guard for `key`, or `None` if the key is not in the set.
    ///
    /// Use its [token](LockGuard::token) for the writes that this lock protects.
    #[must_use]
    pub fn guard(&self, key: impl Into<LockKey>) -> Option<&LockGuard> {
        let key = key.into();
        let place = self.guards.binary_search_by(|guard| guard.key().cmp(&key)).ok()?;
        self.guards.get(place)
    }

    /// Returns `true` if any of the locks is lost, or may be lost.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.guards.iter().any(|guard| guard.is_lost())
    }

    /// Releases the locks and waits for the server's response.
    ///
    /// It returns [`ReleaseOutcome::AlreadyExpired`] if any lease had already ended. If another
    /// process has just started to wait for one of the locks, the release takes a second request.
    ///
    /// # Errors
    /// [`LockError::Backend`] if a request failed, as for [`UnfencedGuard::release`]. The locks are
    /// then released in the background.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the locks are released in the background.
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
            return Ok(self.hold_to_end(body).await);
        }
        let mut losses = Vec::new();
        std::future::poll_fn(|context| {
            let _busy = self.busy();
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
        let _busy = self.busy();
        self.enclose().hold_to_end(body).await
    }

    fn busy(&self) -> Vec<Busy<'_>> {
        self.guards.iter().map(|guard| guard.lease().busy()).collect()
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

/// Fails if one of the locks is lost by `now`.
fn check(guards: &[LockGuard], now: Instant) -> Result<(), LockError> {
    guards.iter().try_for_each(|guard| guard.lease().check(now))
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
    let is_one_request = manager.store.supports_set(guards.iter().map(UnfencedGuard::key));
    let (mut together, mut alone) = (Vec::with_capacity(guards.len()), Vec::new());
    let mut requests = Vec::with_capacity(guards.len());
    for mut guard in guards {
        match guard.begin_release(started) {
            Ok((request, in_time)) if is_one_request && request.is_plain() => {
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
