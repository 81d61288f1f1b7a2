//! The start of a call: it joins its flight, and waits for the outcome or for the lead.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use super::{
    lead::{Computation, FlightCall, Outcome},
    options::Request,
    within,
};
use crate::{
    engine::{
        flights::{FlightId, Position},
        manager_core::Core,
        protection, scope,
    },
    types::{error::LockError, key::LockKey, options::Role},
    util::clock::Instant,
};

/// Returns the call's outcome, unless this caller is to compute.
pub(super) async fn join<'a>(
    manager: &'a Arc<Core>,
    key: LockKey,
    request: &'a Request,
) -> ControlFlow<Outcome, Box<Computation<'a>>> {
    protection::stop_if_dropped().await;

    let call = match checked(manager, key, request) {
        Ok(call) => call,
        Err(error) => return ControlFlow::Break(Err(error.into())),
    };
    let mut deadline = call.deadline;
    let number = manager.flights.begin_call();

    let outcome = loop {
        if call.is_refused() && !call.may_compute_alone() {
            break Err(LockError::ShutDown.into());
        }

        let caller = manager.flights.join(&call.id, number);
        let position = match caller.try_turn(&manager.driver, !call.may_compute_alone()) {
            Ok(position) => position,
            Err(caller) => call.wait(caller, deadline).await,
        };

        match position {
            Position::Lead(leader) => return call.lead(leader).await,
            // This call began after the leader's request. Like any request, the next gets one attempt.
            Position::Published(None) => {
                deadline = deadline.max(manager.attempt_end(call.started, call.settings.expire));
            }
            Position::Published(outcome) => {
                if let Some(outcome) = call.accept(outcome) {
                    break outcome;
                }
            }
            Position::ShutDown => break Err(LockError::ShutDown.into()),
            Position::Late(trouble) => break Err(call.timed_out(trouble).into()),
        }
    };

    ControlFlow::Break(outcome)
}

fn checked<'a>(
    manager: &'a Arc<Core>,
    key: LockKey,
    request: &'a Request,
) -> Result<FlightCall<'a>, LockError> {
    let &Request { ref plan, ref lock, is_repeatable, is_fenced, value_type, .. } = request;
    let started = Instant::now();

    LockError::check_key(&key)?;
    plan.check()?;

    let mut settings =
        manager.prefixes.refined(&key, lock).resolve(&manager.defaults, is_fenced)?;
    settings.role = Role::Flight { is_repeatable };

    let id = FlightId { key, value: value_type, local: plan.local, version: plan.version };
    let is_locked_by_caller = !plan.local && scope::enclosing_on(manager.id, &id.key).is_some();
    if is_locked_by_caller || within::is_nested(manager.id, &id) {
        let cycle = scope::keys_from(manager.id, &id.key);
        return Err(LockError::cycle(id.key, cycle));
    }

    // The driver's thread times the wait.
    manager.start().map_err(|error| LockError::backend(&id.key, Duration::ZERO, error))?;

    let deadline = started + settings.timeout;
    Ok(FlightCall { manager, id, request, started, deadline, settings })
}
