//! Ends sections, and sends the releases that they need.
//!
//! The store owns a request from its submission, and retries it. No `await` comes between the end of
//! a section and that submission, so a release is safe to cancel, and a drop can release too.

use std::{pin::pin, sync::Arc};

use smallvec::SmallVec;
use tracing::field::Empty;

use super::{Ended, OwnLock, Section};
use crate::{
    engine::{key_queues::ReleaseSlot, minimum_holds},
    protocol::messages::{ReleaseOutcome, ReleaseRequest},
    store::Release,
    types::{error::LockError, lease::Lease},
    util::{
        clock::Instant,
        escaped::Escaped,
        log::{self, Span},
    },
};

/// The releases of one guard or one set.
pub(crate) struct Releases {
    /// All leases were still valid.
    pub(crate) in_time: bool,
    /// The worst outcome so far.
    outcome: ReleaseOutcome,
    started: Instant,
    replies: SmallVec<(Arc<Lease>, Arc<ReleaseSlot>), 1>,
}

impl Releases {
    /// Ends sections of one manager. All locks that are neither kept nor yielded share one request.
    /// Unless the caller `waits`, their outcomes are only logged.
    pub(crate) fn submit(sections: &mut dyn Iterator<Item = &Section>, waits: bool) -> Self {
        let started = Instant::now();
        let outcome = ReleaseOutcome::Released;
        let mut releases = Self { in_time: true, outcome, started, replies: SmallVec::new() };

        let mut sections = sections.peekable();
        let Some(manager) = sections.peek().map(|first| &first.manager) else { return releases };

        // A shutdown waits for the open sections, and then for this and for each request. Otherwise
        // the process could exit in between, with the lock still taken.
        let _running = manager.driver.running();
        let mut requests = SmallVec::<_, 1>::new();

        for section in sections {
            let Some(own) = section.own() else { continue };
            let (ended, in_time) = section.end(own, started);
            releases.in_time &= in_time;

            match ended {
                Ended::Released(outcome) => releases.note(outcome),
                Ended::Unsent(request) => {
                    let reply = waits.then(Arc::<ReleaseSlot>::default);
                    if let Some(reply) = &reply {
                        releases.replies.push((Arc::clone(section.lease()), Arc::clone(reply)));
                    }

                    // A pass for a new local caller may remove the record before this release
                    // arrives. Without `in_time`, the holder would then get `AlreadyExpired`.
                    requests.push(section.prepare(
                        own,
                        ReleaseRequest { in_time, ..request },
                        reply,
                    ));
                }
            }
        }

        if !requests.is_empty() {
            manager.backend.store.release(&requests);
        }
        releases
    }

    /// Whether the outcome depends on the server's response.
    pub(crate) fn is_pending(&self) -> bool {
        !self.replies.is_empty()
    }

    /// Returns the first error, or else the worst outcome.
    pub(crate) async fn outcome(self) -> Result<ReleaseOutcome, LockError> {
        // Boxed, so that the user's future stays small.
        if self.is_pending() { Box::pin(self.wait()).await } else { Ok(self.outcome) }
    }

    pub(crate) async fn wait(mut self) -> Result<ReleaseOutcome, LockError> {
        let mut first_error = None;

        for (lease, reply) in std::mem::take(&mut self.replies) {
            match wait_for_reply(&lease, &reply, self.started).await {
                Ok(outcome) => self.note(outcome),
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }

        first_error.map_or(Ok(self.outcome), Err)
    }

    fn note(&mut self, outcome: ReleaseOutcome) {
        if self.outcome == ReleaseOutcome::Released || outcome == ReleaseOutcome::AlreadyExpired {
            self.outcome = outcome;
        }
    }
}

impl Section {
    fn prepare(
        &self,
        own: &OwnLock,
        request: ReleaseRequest,
        mut caller: Option<Arc<ReleaseSlot>>,
    ) -> Arc<dyn Release> {
        let manager = &self.manager;

        if let Some(times) = request.awaited_until.zip(request.keeps) {
            let section = manager.sections.close_on_drop(own.id);
            let key = &own.acquired.lease.key;
            caller = Some(minimum_holds::watch(&manager.driver, key, times, section, caller));
        }

        manager.queues.new_release(&own.acquired.entry, request, caller)
    }
}

async fn wait_for_reply(
    lease: &Lease,
    reply: &ReleaseSlot,
    started: Instant,
) -> Result<ReleaseOutcome, LockError> {
    let key = &lease.key;
    let span = Span::new(
        || tracing::debug_span!("cache_lock.release", key = %Escaped(key), waited = Empty, outcome = Empty),
    );

    // The replies of a set arrive together, and `take` would yield for each.
    let released = match reply.try_take() {
        Some(released) => released,
        None => span.around(pin!(reply.take())).await,
    };

    let waited = started.elapsed();
    let outcome = match &released {
        Ok(ReleaseOutcome::Released) => "released",
        Ok(ReleaseOutcome::AlreadyExpired) => "already expired",
        Ok(ReleaseOutcome::Unknown) => "unknown",
        Err(_) => "failed",
    };
    span.record(waited, outcome);
    let _entered = span.enter();

    match released {
        Ok(released) => {
            log::debug!(%key, ?released, ?waited, held = ?started - lease.acquired(), "lock released");
            Ok(released)
        }
        Err(source) => {
            // The next attempt, in the background, warns if it fails as well.
            log::debug!(%key, error = %source, "lock not released yet");
            Err(LockError::backend(key, waited, source))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ReleaseOutcome::{AlreadyExpired, Released, Unknown},
        *,
    };

    #[test]
    fn worst_outcome_counts_in_any_order() {
        for (better, worse) in
            [(Released, Unknown), (Released, AlreadyExpired), (Unknown, AlreadyExpired)]
        {
            for outcomes in [[better, worse], [worse, better]] {
                let mut releases = Releases::submit(&mut [].into_iter(), false);
                outcomes.into_iter().for_each(|outcome| releases.note(outcome));
                assert_eq!(releases.outcome, worse);
            }
        }
    }
}
