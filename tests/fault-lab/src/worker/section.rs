//! What a caller does under a lock: it reports the section, watches the lease and updates the
//! registers.

use std::{sync::Arc, time::Duration};

use cache_lock::{LockManager, UnfencedGuard};
use tokio::time::sleep;

use super::plan::Plan;
use crate::{
    clock::{self, nanos},
    key::Group,
    link::{Link, Running},
    store::ATTEMPT,
    wire::{Assignment, Begun, Kind},
};

#[derive(Clone)]
pub(super) struct Caller {
    pub(super) locks: LockManager,
    pub(super) link: Arc<Link>,
    pub(super) assignment: Arc<Assignment>,
}

impl Caller {
    pub(super) async fn section(
        &self,
        guard: &UnfencedGuard,
        token: Option<i64>,
        plan: Plan,
        called: u64,
        reckless: bool,
    ) {
        self.section_while(|| guard.remaining(), token, plan, called, reckless).await;
    }

    /// `remaining` returns the rest of the lease, or zero if it is lost.
    pub(super) async fn section_while(
        &self,
        remaining: impl Fn() -> Duration,
        token: Option<i64>,
        plan: Plan,
        called: u64,
        reckless: bool,
    ) {
        let (mut running, response) = self.link.begin(Begun {
            kind: plan.kind,
            key: plan.key,
            token,
            called,
            begin: clock::now(),
            bound: bound(called, plan),
            valid_until: valid_until(&remaining),
            // The time counts from the acquisition, which came later than the call.
            kept_until: if plan.hold_at_least.is_zero() {
                0
            } else {
                called + nanos(plan.hold_at_least)
            },
            expire: nanos(plan.expire),
            // A group may have the options of another call, and an escaped call ends with its
            // caller.
            is_renewed: plan.renew && !plan.kind.is_group() && plan.kind != Kind::Escaped,
        });

        let Some(read) = Running::read(response.await) else { return };

        let until = clock::now() + nanos(plan.hold);
        loop {
            let now = clock::now();
            if remaining().is_zero() {
                running.lost();
                if !reckless {
                    return;
                }
            }
            if now >= until {
                break;
            }

            let left = Duration::from_nanos(until - now);
            sleep(left.min(Duration::from_millis(50))).await;
            running.claim(valid_until(&remaining));
        }

        if !plan.kind.is_shared() {
            let _ = running.write(read, valid_until(&remaining)).await;
        }
    }
}

pub(super) fn bound(called: u64, plan: Plan) -> u64 {
    // Each lock of a pair may be requested twice: once with the other lock, and once alone.
    let attempts = if plan.key.group == Group::Pair { 4 } else { 1 };
    called + nanos(plan.timeout) + nanos(attempts * ATTEMPT.min(plan.expire / 2))
}

/// The end of the validity. The clock is read before the guard, so the result is never too late.
/// Returns zero if the lease is lost, in which case the earlier claims stand.
pub(super) fn valid_until(remaining: impl Fn() -> Duration) -> u64 {
    let now = clock::now();
    match nanos(remaining()) {
        0 => 0,
        left => now + left,
    }
}
