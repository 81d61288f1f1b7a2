//! The steps before a call joins a key's queue: it resolves its options, and may be refused.

use std::time::Duration;

use crate::{
    engine::{manager_core::Core, scope, waiting_calls::Admission},
    types::{
        error::LockError,
        key::LockKey,
        kind::{Contention, Lane},
        options::{LockOptions, Settings},
    },
    util::{budget::share_thread, clock::Instant, log, warning},
};

/// Resolves the settings for a lock, and starts the manager's thread. Fails if the manager was shut
/// down.
pub(crate) fn settings(
    manager: &Core,
    key: &LockKey,
    options: &LockOptions,
    fenced: bool,
) -> Result<Settings, LockError> {
    let settings = resolve(manager, key, options, fenced)?;
    start(manager, key, &settings)?;
    Ok(settings)
}

const FAIR_WITH_HOLD_AT_LEAST: &str = "`fair` does not order the callers that wait for `hold_at_least` to end; to keep \
                                       their order, let the body wait for the rest of that time";

pub(super) fn resolve(
    manager: &Core,
    key: &LockKey,
    options: &LockOptions,
    fenced: bool,
) -> Result<Settings, LockError> {
    check_size(key)?;

    let mut settings = manager.prefixes.refined(key, options).resolve(&manager.defaults, fenced)?;
    // A drain does not refuse the calls of a running body. Otherwise that body could not finish.
    settings.is_enclosed = scope::is_enclosed(manager.id);

    let capabilities = &manager.backend.capabilities;
    if let Some(reason) = capabilities.ignores_retain
        && !settings.retain.is_zero()
    {
        settings.retain = Duration::ZERO;

        if manager.driver.warnings().admit_once("ignored retain", "") {
            log::warn!(%key, "{reason}");
        }
    }
    capabilities.check(&settings)?;

    if settings.fair
        && !settings.hold_at_least.is_zero()
        && manager.driver.warnings().admit_once("fair with hold_at_least", "")
    {
        log::warn!(%key, "{FAIR_WITH_HOLD_AT_LEAST}");
    }

    Ok(settings)
}

/// Comes before any other work on a key. A key from a request may be huge, and looking up the
/// options for each of its prefixes takes quadratic time.
pub(crate) fn check_size(key: &LockKey) -> Result<(), LockError> {
    key.check_size().map_err(|problem| LockError::InvalidKey { key: key.clone(), problem })
}

/// Starts the manager's thread, unless the manager was shut down.
pub(super) fn start(manager: &Core, key: &LockKey, settings: &Settings) -> Result<(), LockError> {
    if manager.refuses(settings) {
        return Err(LockError::ShutDown);
    }

    manager.start().map_err(|error| LockError::backend(key, Duration::ZERO, error))
}

/// Checks that the keys are valid, and that no enclosing body holds one of them. The keys are
/// sorted.
pub(crate) fn check_keys(
    manager: &Core,
    keys: &[LockKey],
    timeout: Duration,
    lane: Lane,
) -> Result<(), LockError> {
    for key in keys {
        LockError::check_key(key)?;
        warn_of_doubled_namespace(manager, key);
    }

    // A call for a key that an enclosing body holds would wait for its own caller.
    let held = scope::enclosing_keys(manager.id);
    if let Some(key) = held.iter().find(|key| keys.binary_search(key).is_ok()) {
        let outer = scope::enclosing_on(manager.id, key).map(|body| body.lease.settings.lane);
        let is_upgrade = outer == Some(Lane::Read) && lane == Lane::Exclusive;
        return Err(LockError::nested(key.clone(), is_upgrade));
    }

    // A caller that does not wait cannot deadlock.
    if !timeout.is_zero() && held.len() + keys.len() > 1 {
        manager.order.check(&held, keys);
    }

    Ok(())
}

/// Warns if a key already begins with the namespace. It may have been copied from a program that
/// has no namespace. Only a key that is given as one string is suspected of that.
fn warn_of_doubled_namespace(manager: &Core, key: &LockKey) {
    let prefix = manager.namespace.prefix();
    if prefix.is_empty() || !key.as_str().starts_with(prefix) || key.declared_prefix().is_some() {
        return;
    }

    if manager.driver.warnings().admit_once("doubled namespace", "") {
        log::warn!(
            warning = warning::SUSPICIOUS_INPUT, %key,
            "the key already begins with the namespace, so it is stored as `{prefix}{key}`, and a \
             program that locks `{key}` is not excluded; to exclude it, remove `{prefix}` from the key, \
             but stop all processes first, since the old and the new key do not exclude each other"
        );
    }
}

/// Counts a call that is about to wait, or refuses it because of `max_waiters`.
pub(crate) async fn admit(
    manager: &Core,
    key: &LockKey,
    settings: &Settings,
    started: Instant,
) -> Result<Option<Box<Admission>>, LockError> {
    let Some(limit) = settings.max_waiters else { return Ok(None) };

    // Calls count while they wait for the server's reply. A limit below the number of permits would
    // therefore refuse calls although permits are free.
    let limit = limit.get().max(settings.permits);
    if let Some(admission) = manager.waiting.admit(key, limit, started + settings.timeout) {
        return Ok(Some(admission));
    }

    manager.counts.contended(key, settings.timeout);
    log::debug!(%key, %limit, "too many waiters");
    let error = LockError::contended_by(
        Contention::MaxWaiters(limit),
        false,
        key.clone(),
        started.elapsed(),
    );

    // A caller that retries at once must not keep the holder from running.
    share_thread().await;
    Err(error)
}
