//! A critical section, from its acquisition to its end.
//!
//! Each guard owns one [`Section`]. The section records its [`Stage`], and at its end applies the
//! rules of `types/ending.rs`. It ends once, even if its holder and a shutdown try at the same time.
//!
//! Ending a section never waits. It stops the renewal and lets the key's queue choose what follows,
//! which is often a hand-over without a request. This code runs on the thread that releases or drops
//! the guard, with or without a runtime.

mod release;

use std::{sync::Arc, time::Duration};

pub(crate) use self::release::Releases;
use crate::{
    engine::{
        key_queues::{Acquired, Ending},
        manager_core::Core,
        protection::Protected,
        reentry::Reentry,
        sections::SectionId,
    },
    protocol::messages::{ReleaseOutcome, ReleaseRequest},
    telemetry::metrics::Prefix,
    types::{
        ending::{Disposal, Stage, Times, decide},
        error::{LockError, LostReason},
        lease::Lease,
        options::Settings,
        section_state::Progress,
    },
    util::{clock::Instant, log},
};

/// Dropping it ends the section, and releases the lock in the background.
pub(crate) struct Section {
    pub(crate) manager: Arc<Core>,
    lock: Lock,
}

enum Lock {
    Own(OwnLock),
    /// The lease belongs to an enclosing section, which releases it. This is rare, so the box keeps
    /// the guard small.
    Reentered(Box<Reentry>),
}

#[derive(Clone)]
struct OwnLock {
    acquired: Acquired,
    id: SectionId,
    /// The prefix under which its metrics are counted.
    prefix: Prefix,
}

/// A section that has ended in this process.
enum Ended {
    Released(ReleaseOutcome),
    /// The request has yet to be submitted.
    Unsent(ReleaseRequest),
}

/// The beginning.
impl Section {
    pub(crate) fn begin(manager: Arc<Core>, acquired: Acquired, waited: Duration) -> Self {
        let prefix = manager.counts.acquired(&acquired.lease, waited);
        manager.renewer.register(&acquired.lease);
        let id = manager.sections.open(&acquired);

        // A shutdown sets its flag before it lists the sections, so one of the two notifies the holder.
        if manager.is_closed() {
            acquired.lease.notify_shutdown();
        }

        Self { manager, lock: Lock::Own(OwnLock { acquired, id, prefix }) }
    }

    pub(crate) fn reentered(manager: Arc<Core>, reentry: Reentry) -> Self {
        Self { manager, lock: Lock::Reentered(Box::new(reentry)) }
    }

    /// Ends an open section in place of its holder, whom a shutdown has notified at `notified`. It ends
    /// when it is dropped here.
    pub(crate) fn stop(manager: Arc<Core>, acquired: Acquired, id: SectionId, notified: Instant) {
        let prefix = manager.counts.prefix(&acquired.lease.key);
        let section = Self { manager, lock: Lock::Own(OwnLock { acquired, id, prefix }) };

        // Such a body is never polled again.
        section.cut_off(notified, true);
    }
}

/// What it holds.
impl Section {
    pub(crate) fn lease(&self) -> &Arc<Lease> {
        match &self.lock {
            Lock::Own(own) => &own.acquired.lease,
            Lock::Reentered(reentry) => &reentry.body().lease,
        }
    }

    /// The settings of this call. Those in the lease belong to the outermost call.
    pub(crate) fn settings(&self) -> &Settings {
        self.reentry().map_or(&self.lease().settings, |reentry| &reentry.settings)
    }

    /// `None` for a reentrant call.
    pub(crate) fn id(&self) -> Option<SectionId> {
        self.own().map(|own| own.id)
    }

    pub(crate) fn reentry(&self) -> Option<&Reentry> {
        match &self.lock {
            Lock::Own(_) => None,
            Lock::Reentered(reentry) => Some(reentry),
        }
    }

    /// Lets a reentrant body outlive its caller.
    pub(crate) fn detach(&mut self) {
        if let Lock::Reentered(reentry) = &mut self.lock {
            reentry.detach();
        }
    }

    fn own(&self) -> Option<&OwnLock> {
        match &self.lock {
            Lock::Own(own) => Some(own),
            Lock::Reentered(_) => None,
        }
    }
}

/// The transitions between stages. A reentrant body has no stage of its own.
impl Section {
    pub(crate) fn start_body(&self) {
        self.advance(|stage| (stage == Stage::Unstarted).then_some(Stage::Running));
    }

    /// The body has ended, or the caller has a plain guard.
    pub(crate) fn complete(&self) {
        let is_open = |stage| matches!(stage, Stage::Unstarted | Stage::Running);
        self.advance(|stage| is_open(stage).then_some(Stage::Completed));
    }

    /// The body was dropped before its end. If it is reentrant, that delays the release of its
    /// enclosing section.
    pub(crate) fn cut_off(&self, now: Instant, is_cancelled: bool) {
        if self.reentry().is_some_and(|inner| inner.settings.policy().delays) {
            self.lease().section.progress.lock().inner_cut_off = Some(now);
        }

        let next = if is_cancelled { Stage::Cancelled(now) } else { Stage::Dropped(now) };
        self.advance(|stage| (stage == Stage::Running).then_some(next));
    }

    /// A plain guard becomes a ticket.
    pub(crate) fn issue_ticket(&self, until: Instant) {
        self.advance(|stage| (stage == Stage::Completed).then_some(Stage::Ticket(until)));
    }

    /// No work has run under a plain guard.
    pub(crate) fn mark_unused(&self) {
        self.advance(|stage| (stage == Stage::Completed).then_some(Stage::Unstarted));
    }

    /// `next` returns `None` for a stage that it cannot leave. A shutdown may end a section at any time.
    fn advance(&self, next: impl FnOnce(Stage) -> Option<Stage>) {
        if self.own().is_some() {
            let stage = &mut self.lease().section.progress.lock().stage;
            *stage = next(*stage).unwrap_or(*stage);
        }
    }
}

/// The end.
impl Section {
    /// Makes the enclosing `finish_bodies` wait for this section, if that applies.
    pub(crate) fn protect(&self) -> Option<Protected> {
        let lease = self.lease();
        Protected::begin(&self.manager.driver, &lease.key, self.settings(), lease.acquired())
    }

    /// Notes that the caller has left during the body, which began after it had `waited`.
    pub(crate) fn note_departure(&self, waited: Duration) {
        if let Some(OwnLock { acquired, .. }) = self.own()
            && self.settings().policy().has_client
        {
            let held = acquired.lease.acquired().elapsed();
            self.manager.queues.note_departure(&acquired.entry, waited, held);
        }
    }

    /// The loss that replaces the value of a body, once its section has ended.
    pub(crate) fn reported_loss(&self) -> Option<LockError> {
        self.lease().known_loss().filter(|_| self.settings().policy().reports_loss)
    }

    /// Ends the section in this process. Also returns whether its lease was still valid.
    fn end(&self, own: &OwnLock, now: Instant) -> (Ended, bool) {
        if self.defer_end(own) {
            return (Ended::Released(ReleaseOutcome::Released), true);
        }
        let Some(disposal) = self.take_disposal(now) else {
            return (Ended::Released(ReleaseOutcome::AlreadyExpired), false);
        };

        let Core { renewer, queues, sections, counts, .. } = &*self.manager;
        let lease = &own.acquired.lease;
        renewer.unregister(lease);
        let (ending, in_time) = queues.end(&own.acquired, disposal, now);

        // Otherwise a drain could return before the server keeps the lock for `hold_at_least`.
        if !matches!(&ending, Ending::Release(request) if request.awaited_until.is_some()) {
            sections.close(own.id);
        }

        // After a shutdown or `max_hold`, a lease may still be valid, but its holder has seen a loss. The
        // outcome and the metrics must agree with that.
        let in_time = in_time && lease.state().lost_reason().is_none();
        counts.let_go(own.prefix, now - lease.acquired());
        if !in_time {
            // A lease that was released after its deadline has no recorded loss.
            let reason = lease.state().lost_reason().unwrap_or_else(|| lease.expiry_reason());
            queues.report_loss(lease, reason);
        }

        let released = match ending {
            // The record is known to be gone, so a request would only delay the caller's error by
            // a round trip. The queue still has to learn that this release has ended.
            Ending::Release(_) if lease.state_at(now).lost_reason() == Some(LostReason::Gone) => {
                queues.released(&own.acquired, now);
                ReleaseOutcome::AlreadyExpired
            }
            Ending::Release(request) => return (Ended::Unsent(request), in_time),
            Ending::Released(released) => released,
            Ending::Done if in_time => ReleaseOutcome::Released,
            Ending::Done => ReleaseOutcome::AlreadyExpired,
        };

        log::debug!(key = %lease.key, ?released, held = ?now - lease.acquired(), "lock released");
        (Ended::Released(released), in_time)
    }

    /// Enters the last stage. Returns `None` if another thread has done so.
    fn take_disposal(&self, now: Instant) -> Option<Disposal> {
        let mut progress = self.lease().section.progress.lock();
        if progress.has_ended() {
            return None;
        }

        let lease = self.lease();
        let limit = if lease.settings.renew { Instant::FAR } else { lease.deadline() };
        let Progress { stage, inner_cut_off } = *progress;
        let times = Times { acquired: lease.acquired(), inner_cut_off, limit, now };

        let disposal = decide(stage, &lease.settings, times);
        let is_kept = matches!(disposal, Disposal::Keep(_));
        progress.stage = if is_kept { Stage::Keeping } else { Stage::Ended };
        Some(disposal)
    }

    /// Cancels the reentrant calls that have outlived the body. Returns true if one of them is
    /// running. Its body must not continue without the lock, so a successor then takes the section
    /// over, and is dropped after that call.
    fn defer_end(&self, own: &OwnLock) -> bool {
        let lease = &own.acquired.lease;
        let Some(calls) = lease.section.inner_calls.get() else { return false };

        let successor =
            || Self { manager: Arc::clone(&self.manager), lock: Lock::Own(own.clone()) };
        let is_deferred = calls.end(|| Box::new(successor()));

        // An inner call that is waiting would otherwise not notice that it is cancelled.
        lease.wake_bodies();
        is_deferred
    }
}

impl Drop for Section {
    fn drop(&mut self) {
        let has_ended = self.lease().section.progress.lock().has_ended();
        if !has_ended {
            Releases::submit(&mut [&*self].into_iter(), false);
        }
    }
}
