//! A reentrant call, from the search for its enclosing body to its guard.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use super::guard::UnfencedGuard;
use crate::{
    driver::Driver,
    engine::{
        manager_core::Core,
        reentry::Reentry,
        scope::{self, Body},
    },
    types::{
        error::LockError,
        inner_calls::InnerCalls,
        key::LockKey,
        kind::Lane,
        options::Settings,
        turns::{Turn, Turns},
    },
    util::clock::Instant,
};

/// The enclosing body whose lease covers a call in this lane. An exclusive lease covers all kinds.
pub(super) fn enclosing(manager: &Core, key: &LockKey, lane: Lane) -> Option<Body> {
    let covering = [Lane::Exclusive, lane];
    scope::enclosing_on(manager.id, key).filter(|body| covering.contains(&body.lease.settings.lane))
}

/// Returns a guard that borrows the caller's lease.
pub(super) async fn reenter(
    manager: &Arc<Core>,
    caller: Body,
    settings: Settings,
    started: Instant,
) -> Result<UnfencedGuard, LockError> {
    let lease = &caller.lease;
    if manager.is_closed() && !caller.outlasts_shutdown {
        return Err(LockError::ShutDown);
    }

    let in_process = manager.driver.check_process();
    in_process.map_err(|error| LockError::backend(&lease.key, Duration::ZERO, error))?;
    if settings.fenced && lease.fence.is_none() {
        return Err(LockError::NestedWithoutToken { key: lease.key.clone() });
    }

    let turn = match lease.settings.lane {
        Lane::Read => None,
        Lane::Exclusive | Lane::Permit => {
            wait_for_turn(manager, &caller, settings.timeout, started).await?
        }
    };

    let reentry = Reentry::begin(&caller, &settings, turn)?;
    Ok(UnfencedGuard::reentered(Arc::clone(manager), reentry, started.elapsed()))
}

/// Returns `None` if the caller has ended, which [`Reentry::begin`] reports.
async fn wait_for_turn(
    manager: &Core,
    caller: &Body,
    timeout: Duration,
    started: Instant,
) -> Result<Option<Turn>, LockError> {
    let calls = caller.inner_calls();
    let candidate = calls.turns.join();

    loop {
        let woken = candidate.woken.notified();
        if calls.has_ended() {
            return Ok(None);
        }
        if let Some(turn) = candidate.try_take() {
            return Ok(Some(turn));
        }

        let now = Instant::now();
        let deadline = started + timeout;
        if now >= deadline {
            manager.counts.contended(&caller.lease.key, timeout);
            return Err(LockError::contended(caller.lease.key.clone(), now - started));
        }

        let needs_watchdog = calls.turns.claim_watchdog();
        if needs_watchdog {
            let driver = Arc::clone(&manager.driver);
            let turns = Arc::downgrade(&calls.turns);
            manager.driver.spawn_background(watch_turns(driver, Arc::downgrade(calls), turns));
        }
        manager.driver.within(deadline, woken).await;
    }
}

async fn watch_turns(driver: Arc<Driver>, calls: Weak<InnerCalls>, turns: Weak<Turns>) {
    while calls.upgrade().is_some_and(|calls| !calls.has_ended()) {
        let Some(due) = turns.upgrade().and_then(|turns| turns.check_head_start()) else { return };
        driver.sleep_until(due).await;
    }

    // A task shares the turns of its caller, whose own calls may still wait.
    if let Some(turns) = turns.upgrade() {
        turns.dismiss_watchdog();
    }
}
