//! Runs a critical section, and records how long its lease was valid.

use cache_lock::{FencingToken, LockGuard, LostReason, OnLost, SharedGuard, UnfencedGuard};
use futures_util::FutureExt as _;

use super::Caller;
use crate::history::{self, Probe, Section};
use crate::plan::Key;
use crate::time::{FOREVER, Millis, Span, now, sleep};
use crate::trace;

/// The longest time between two looks at a lease.
const STEP: Millis = 50;

#[derive(Clone, Copy)]
pub(super) enum Lease<'a> {
    Fenced(&'a LockGuard),
    Unfenced(&'a UnfencedGuard),
    Shared(&'a SharedGuard),
    /// A single flight shows no guard, and drops its computation when the lease is lost.
    Hidden(FencingToken),
}

impl Lease<'_> {
    fn token(self) -> Option<i64> {
        match self {
            Self::Fenced(guard) => Some(guard.token().as_i64()),
            Self::Hidden(token) => Some(token.as_i64()),
            Self::Unfenced(_) | Self::Shared(_) => None,
        }
    }

    /// `None` if the lease is lost.
    fn remaining(self) -> Option<Millis> {
        let remaining = match self {
            Self::Fenced(guard) if !guard.is_lost() => guard.remaining(),
            Self::Unfenced(guard) if !guard.is_lost() => guard.remaining(),
            Self::Shared(guard) if !guard.is_lost() => guard.remaining(),
            Self::Hidden(_) => return Some(0),
            _ => return None,
        };
        Some(remaining.as_millis() as Millis)
    }

    fn lost_reason(self) -> Option<LostReason> {
        match self {
            Self::Fenced(guard) => guard.lost().now_or_never(),
            Self::Unfenced(guard) => guard.lost().now_or_never(),
            Self::Shared(_) | Self::Hidden(_) => None,
        }
    }
}

impl Caller {
    pub(super) async fn hold(&self, lease: Lease<'_>) {
        self.hold_all(vec![lease], self.request.hold).await;
    }

    /// Takes a lease for each key. The body goes on after a loss, like one that never checks.
    pub(super) async fn hold_all(&self, leases: Vec<Lease<'_>>, time: Millis) {
        let mut sections = Vec::new();
        for (&key, lease) in self.request.keys.iter().zip(leases) {
            sections.push(Running::begin(self, key, lease));
        }

        let end = now() + time;
        loop {
            for section in &mut sections {
                section.look();
            }
            if now() >= end {
                break;
            }
            sleep(STEP.min(end - now())).await;
        }

        for section in &sections {
            history::record(|history| history.sections[section.id].is_complete = true);
        }
    }
}

struct Running<'a> {
    caller: &'a Caller,
    id: usize,
    key: Key,
    lease: Lease<'a>,
    valid_until: Millis,
    lost_at: Option<Millis>,
}

impl<'a> Running<'a> {
    fn begin(caller: &'a Caller, key: Key, lease: Lease<'a>) -> Self {
        let section = Section {
            call: caller.id,
            process: caller.request.process,
            kind: caller.request.kind,
            key,
            token: lease.token(),
            span: Span::new(now(), FOREVER),
            lost_at: None,
            valid_until: now(),
            is_complete: false,
        };
        trace::event(format_args!("call {} enters {key:?} in p{}", caller.id, section.process));

        let id = history::record(|history| {
            history.calls[caller.id].admitted.get_or_insert(now());
            history.sections.push(section);
            history.sections.len() - 1
        });
        Self { caller, id, key, lease, valid_until: now(), lost_at: None }
    }

    fn look(&mut self) {
        let Some(lease) = self.lease.remaining() else {
            self.lost_at.get_or_insert(self.valid_until.min(now()));
            return;
        };
        self.valid_until = now() + lease;

        // A probe costs more than a request, so only a sample is taken.
        if lease > 0
            && fastrand::u8(..12) == 0
            && let Some(record) = self.caller.world.record_lifetime(self.key)
        {
            let probe = Probe { section: self.id, at: now(), lease, record };
            history::record(|history| history.probes.push(probe));
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        match self.lease.remaining() {
            Some(lease) => self.valid_until = now() + lease,
            None => self.look(),
        }

        // A shutdown and `max_hold` report a loss to the holder, but the manager still has the lock.
        let has_lock = match self.lease.lost_reason() {
            Some(LostReason::ShutDown) => true,
            Some(LostReason::MaxHold) => self.caller.on_lost() == OnLost::Cancel,
            _ => self.lost_at.is_none(),
        };

        trace::event(format_args!("call {} leaves {:?}", self.caller.id, self.key));
        history::record(|history| {
            let section = &mut history.sections[self.id];
            section.span.to = now();
            section.lost_at = self.lost_at;
            section.valid_until = self.valid_until;

            if has_lock && !section.is_complete {
                history.calls[self.caller.id].cut_off = Some(now());
            }
        });
    }
}
