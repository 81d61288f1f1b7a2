//! A reentrant call, which runs under the lease of an enclosing body. The server knows nothing of it.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;

use super::guard::{Reentry, UnfencedGuard};
use crate::{
    engine::{
        manager_core::Core,
        scope::{self, Reentered},
    },
    types::{
        error::{LockError, LostReason},
        key::LockKey,
        kind::{Lane, LockKind},
        lease::Lease,
        options::Settings,
    },
    util::clock::Instant,
};

/// The lease of an enclosing body that covers a call in this lane. An exclusive lease covers all kinds.
pub(super) fn enclosing(manager: &Core, key: &LockKey, lane: Lane) -> Option<Arc<Lease>> {
    let innermost = scope::enclosing();
    let outer = scope::enclosing_on(innermost.as_ref(), manager.id, key)?;
    [LockKind::Exclusive, lane.kind()]
        .contains(&outer.settings.lane.kind())
        .then(|| Arc::clone(outer))
}

/// Returns a guard that borrows `outer`.
pub(super) async fn reenter(
    manager: &Arc<Core>,
    outer: Arc<Lease>,
    settings: Settings,
    started: Instant,
) -> Result<UnfencedGuard, LockError> {
    if settings.fenced && outer.fence.is_none() {
        return Err(LockError::NestedWithoutToken { key: outer.key.clone() });
    }
    let body = Arc::new(Reentered::new(&outer));
    let turn = match outer.settings.lane {
        Lane::Read => None,
        // Otherwise `join!` would run two inner calls at once.
        Lane::Exclusive | Lane::Permit { .. } => {
            let key = &outer.key;
            let contended = || {
                manager.counts.contended(key, settings.timeout);
                let waited = started.elapsed();
                LockError::Contended { key: key.clone(), waited, no_expiry: false, holder: None }
            };
            Some(turn(manager, &body, started + settings.timeout).await.ok_or_else(contended)?)
        }
    };
    outer.check(Instant::now())?;
    let acquired =
        manager.queues.acquired(&outer).ok_or_else(|| outer.lost_error(LostReason::Gone))?;
    let reentry = Reentry { body, on_lost: settings.on_lost, _turn: turn };
    Ok(UnfencedGuard::reentered(Arc::clone(manager), acquired, started.elapsed(), reentry))
}

async fn turn(manager: &Core, body: &Reentered, until: Instant) -> Option<OwnedSemaphorePermit> {
    let turns = body.turns_of_caller();
    // The first try does not depend on the task's budget.
    match Arc::clone(&turns).try_acquire_owned() {
        Ok(turn) => Some(turn),
        Err(_) => manager.driver.within(until, turns.acquire_owned()).await?.ok(),
    }
}
