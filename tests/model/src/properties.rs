//! The properties that every state must have, and those that some state must have.

use stateright::Property;

use crate::{
    canonical::State,
    config::Config,
    message::{Reply, Request, Token},
    model::LockModel,
    state::{Claim, Flight, Health, Manager, Phase, World},
};

/// No two managers have a valid lease at once, each judged by its own clock.
pub const EXCLUSION: &str = "exclusion";
/// No section continues after its lease has expired and another manager has begun a section.
pub const NO_REVIVAL: &str = "no revival";
/// Sections get rising fencing tokens, and none is reserved twice.
pub const TOKENS_RISE: &str = "fencing tokens rise";
/// Each section that needs a fencing token has one.
pub const FENCED: &str = "sections are fenced";
/// No fencing token lies ahead of the server's time.
pub const NOT_AHEAD: &str = "fencing tokens are not ahead of time";
/// While a manager waits, the lock stays free for no longer than the longest retry pause.
pub const PROGRESS: &str = "a free lock is taken";
/// Without a fault, a yielded lock is taken within one tick.
pub const YIELDS: &str = "a yielded lock is taken";
/// Without a fault, no lock stays retained after another manager has demanded it.
pub const DEMANDS: &str = "a demanded lock is released";
/// No section begins while the lock is kept after an earlier section.
pub const KEPT_LONG: &str = "a kept lock has no holder";
/// Each waiter has a request in flight, a timer, or a local holder ahead of it.
pub const MOVER: &str = "a waiter will be moved";
/// An idle manager has no token in the lock's record or the waiting list.
pub const CLEAN: &str = "nothing is left behind";
/// No grant expires unclaimed unless a fault affected it.
pub const CLAIMS: &str = "claims are used";
/// The properties that hold in every state unless a rule is broken.
pub const ALWAYS: [&str; 12] = [
    EXCLUSION,
    NO_REVIVAL,
    TOKENS_RISE,
    FENCED,
    NOT_AHEAD,
    PROGRESS,
    YIELDS,
    DEMANDS,
    KEPT_LONG,
    MOVER,
    CLEAN,
    CLAIMS,
];

/// In some run, a release grants the lock to a waiting manager.
pub const GRANTED: &str = "a grant is made";
/// In some run, a pass acquires the lock again immediately.
pub const KEPT: &str = "a pass is kept";
/// In some run, all waiters finish and the lock ends up free.
pub const DONE: &str = "all come to an end";

pub(crate) fn all() -> Vec<Property<LockModel>> {
    vec![
        Property::always(EXCLUSION, |_, state: &State| excludes(&state.world)),
        Property::always(NO_REVIVAL, |_, state: &State| {
            state.world.managers.iter().filter_map(Manager::holds).all(|lease| !lease.overtaken)
        }),
        Property::always(TOKENS_RISE, |_, state: &State| {
            !state.world.ghost.reserved_again && !state.world.ghost.disordered
        }),
        Property::always(FENCED, |_, state: &State| !state.world.ghost.missing),
        Property::always(NOT_AHEAD, |_, state: &State| !state.world.ghost.ahead),
        Property::always(PROGRESS, |model: &LockModel, state: &State| {
            state.world.ghost.idle <= model.config.times.cap
        }),
        Property::always(YIELDS, |model: &LockModel, state: &State| {
            let Config { faults, push, foreign, .. } = model.config;
            faults > 0 || !push || foreign || state.world.ghost.idle <= 1
        }),
        Property::always(DEMANDS, |model: &LockModel, state: &State| {
            model.config.faults > 0 || !state.world.ghost.hoarded
        }),
        Property::always(KEPT_LONG, |_, state: &State| !state.world.ghost.kept_too_short),
        Property::always(MOVER, |_, state: &State| state.world.managers.iter().all(will_be_moved)),
        Property::always(CLEAN, |_, state: &State| is_clean(&state.world)),
        Property::always(CLAIMS, |_, state: &State| !state.world.ghost.lapsed),
        Property::sometimes(GRANTED, |model: &LockModel, state: &State| {
            !can_contend(&model.config)
                || !model.config.push
                || state.world.server.lock.is_some_and(|record| record.claim == Claim::Granted)
        }),
        Property::sometimes(KEPT, |model: &LockModel, state: &State| {
            model.config.waiters < 2 || state.world.managers.iter().any(keeps_in_a_pass)
        }),
        Property::sometimes(DONE, |_, state: &State| has_ended(&state.world)),
    ]
}

fn can_contend(config: &Config) -> bool {
    config.managers > 1
}

/// Leases from before a data loss are exempt, because only fencing tokens protect against them.
fn excludes(world: &World) -> bool {
    let lasting =
        |manager: &&Manager| manager.holds().is_some_and(|lease| lease.epoch == world.server.epoch);
    let holders = world.managers.iter().filter(lasting).count();
    let foreign = world.server.lock.is_some_and(|record| record.token == Token::FOREIGN);
    holders + usize::from(foreign) <= 1
}

fn will_be_moved(manager: &Manager) -> bool {
    if !manager.waits() {
        return true;
    }

    let is_requested = |wanted| {
        manager.flights.iter().any(|flight| flight.request.acquires_under() == Some(wanted))
    };
    match manager.phase {
        Phase::Idle | Phase::Releasing { .. } | Phase::Yielded { .. } | Phase::Retaining { .. } => {
            false
        }
        Phase::Requesting { token, .. } | Phase::Passing { new: token, .. } => is_requested(token),
        Phase::Keeping { token } => {
            let keeps = |flight: &Flight| flight.request == Request::Keep { token };
            manager.flights.iter().any(keeps)
        }
        Phase::Registered { timer, .. } => timer.is_some(),
        Phase::Holding(_) => true,
    }
}

/// A late request may be executed after its take-back, so a manager counts as finished only when it
/// has no take-back left to repeat.
fn is_clean(world: &World) -> bool {
    (0..).zip(&world.managers).all(|(id, manager)| {
        let through = manager.health == Health::Up
            && manager.phase == Phase::Idle
            && manager.connected
            && manager.flights.is_empty()
            && manager.unsent.is_empty()
            && manager.strays.is_empty();

        let listed = || world.server.waiting.iter().any(|token| token.manager == id);
        let recorded = || world.server.lock.is_some_and(|record| record.token.manager == id);
        !through || !(listed() || recorded())
    })
}

fn keeps_in_a_pass(manager: &Manager) -> bool {
    manager.flights.iter().any(|flight| {
        matches!(flight.request, Request::Pass { .. })
            && matches!(flight.reply, Some(Reply::Acquired { .. }))
    })
}

fn has_ended(world: &World) -> bool {
    world.server.lock.is_none()
        && world.server.waiting.is_empty()
        && world.managers.iter().all(|manager| {
            manager.to_come == 0
                && manager.queue == 0
                && manager.phase == Phase::Idle
                && manager.flights.is_empty()
                && manager.health == Health::Up
        })
}
