//! How each action changes the state.

use crate::{
    action::{Action, overtaking},
    config::{Broken, Config},
    manager::{ManagerState, Section},
    message::{Push, Reply, Request},
    scripts::Execution,
    state::{Claim, Health, Inbox, Lease, Manager, Phase, World},
};

/// A request that the server has executed.
pub(crate) struct Served {
    pub(crate) request: Request,
    pub(crate) reply: Reply,
    pub(crate) published: Vec<Push>,
}

/// The outputs of a step, apart from the new state.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) served: Option<Served>,
    pub(crate) section: Option<Section>,
}

pub(crate) fn apply(config: &Config, world: &mut World, action: Action) -> Effects {
    let mut effects = Effects::default();

    match action {
        Action::Arrive(id) => {
            effects.section = manager_state(config, world, id).arrive();
            began(world, id, effects.section);
        }
        Action::Cancel(id) => {
            world.budget.cancels -= 1;
            manager_state(config, world, id).cancel();
        }
        Action::HandOver(id) => {
            effects.section = manager_state(config, world, id).hand_over();
            began(world, id, effects.section);
        }
        Action::End(id) => end_section(config, world, id),
        Action::Yield(id) => {
            world.budget.yields -= 1;
            manager_state(config, world, id).yield_lock();
        }
        Action::Retain(id) => {
            world.budget.retains -= 1;
            manager_state(config, world, id).retain();
        }
        Action::Renew(id) => {
            world.budget.renewals -= 1;
            manager_state(config, world, id).renew();
        }
        Action::Lose(id) => manager_state(config, world, id).lose(),
        Action::Timer(id) => manager_state(config, world, id).timer(),
        Action::TryEarly(id) => {
            world.budget.early_tries -= 1;
            manager_state(config, world, id).timer();
        }
        Action::Serve(id) => effects.served = serve_next(config, world, id),
        Action::Overtake(id) => effects.served = overtake(config, world, id),
        Action::ServeLate(id) => {
            let request = world.managers[usize::from(id)].late.remove(0);
            effects.served = Some(execute(config, world, request));
        }
        Action::ForgetAgain(id) => manager_state(config, world, id).forget_strays(),
        Action::Reply(id) => {
            let flight = world.managers[usize::from(id)].flights.remove(0);
            effects.section = manager_state(config, world, id).on_reply(flight);
            began(world, id, effects.section);
        }
        Action::Push(id, push) => {
            let push = world.managers[usize::from(id)].pushes.remove(push);
            effects.section = manager_state(config, world, id).on_push(push);
            began(world, id, effects.section);
        }
        Action::Reconnect(id) => {
            world.ghost.idle = 0;
            manager_state(config, world, id).reconnect();
        }
        Action::DropInbox(id) => world.managers[usize::from(id)].inbox = Inbox::Gone,
        Action::Resume(id) => {
            world.ghost.idle = 0;
            world.managers[usize::from(id)].health = Health::Up;
        }
        Action::Flow(id) => {
            world.ghost.idle = 0;
            world.managers[usize::from(id)].stalled = false;
        }
        Action::ForeignEnds => world.server.lock = None,
        Action::Tick => tick(config, world, None, true),
        Action::SlowTick
        | Action::LagTick(_)
        | Action::LosePush(..)
        | Action::Cut(..)
        | Action::Crash(..)
        | Action::Pause(_)
        | Action::Stall(_)
        | Action::Flush => {
            world.budget.faults -= 1;
            fail(config, world, action);
        }
        Action::Age => world.server.next_is_oldest = true,
    }

    drop_gone_strays(world);
    effects
}

/// Drops the stray tokens that need no further take-back, because they are not on the server and no
/// late request can put them there.
fn drop_gone_strays(world: &mut World) {
    let World { server, managers, .. } = world;
    for manager in managers.iter_mut().filter(|manager| manager.late.is_empty()) {
        manager.strays.retain(|token| {
            server.waiting.contains(token)
                || server.lock.is_some_and(|record| record.token == *token)
        });
    }
}

fn fail(config: &Config, world: &mut World, fault: Action) {
    match fault {
        Action::SlowTick => tick(config, world, None, false),
        Action::LagTick(id) => {
            world.budget.lags -= 1;
            tick(config, world, Some(id), false);
        }
        Action::LosePush(id, push) => {
            let push = world.managers[usize::from(id)].pushes.remove(push);
            if matches!(push, Push::Grant(_)) {
                excuse(world, id);
            }
        }
        Action::Cut(id, late) => {
            cut(config, world, id, late);
            manager_state(config, world, id).disconnect();
        }
        Action::Crash(id, late) => {
            cut(config, world, id, late);
            manager_state(config, world, id).crash();
        }
        Action::Pause(id) => {
            excuse(world, id);
            world.managers[usize::from(id)].health = Health::Paused;
        }
        Action::Stall(id) => {
            excuse(world, id);
            world.managers[usize::from(id)].stalled = true;
        }
        Action::Flush => {
            let server = &mut world.server;
            server.lock = None;
            server.fence = None;
            server.clear_list();
            server.epoch += 1;
            world.ghost.kept = 0;
        }
        _ => {}
    }
}

fn manager_state<'a>(config: &'a Config, world: &'a mut World, id: u8) -> ManagerState<'a> {
    ManagerState { config, id, manager: &mut world.managers[usize::from(id)] }
}

fn end_section(config: &Config, world: &mut World, id: u8) {
    let phase = world.managers[usize::from(id)].phase;
    if let Phase::Holding(Lease { keeps: true, epoch, .. }) = phase
        && epoch == world.server.epoch
    {
        world.ghost.kept = config.times.keep;
    }

    manager_state(config, world, id).end_section();
}

fn serve_next(config: &Config, world: &mut World, id: u8) -> Option<Served> {
    let flights = &world.managers[usize::from(id)].flights;
    let next = flights.iter().position(|flight| flight.reply.is_none())?;
    Some(serve(config, world, id, next))
}

fn overtake(config: &Config, world: &mut World, id: u8) -> Option<Served> {
    let manager = &mut world.managers[usize::from(id)];
    let (pass, release) = overtaking(manager)?;

    let pass = manager.flights.remove(pass);
    manager.flights.insert(release, pass);
    Some(serve(config, world, id, release))
}

fn serve(config: &Config, world: &mut World, id: u8, next: usize) -> Served {
    let request = world.managers[usize::from(id)].flights[next].request;
    let served = execute(config, world, request);
    world.managers[usize::from(id)].flights[next].reply = Some(served.reply);
    served
}

fn execute(config: &Config, world: &mut World, request: Request) -> Served {
    let inboxes: Vec<_> = world.managers.iter().map(|manager| manager.inbox).collect();
    let World { server, ghost, .. } = world;
    let mut execution =
        Execution { config, server, ghost, inboxes: &inboxes, published: Vec::new() };
    let reply = execution.run(request);

    if execution.server.lock.is_some() {
        execution.ghost.idle = 0;
    }

    let published = execution.published;
    for &push in &published {
        let manager = &mut world.managers[usize::from(push.token().manager)];
        // A repeated push has no further effect, so the model stores it only once.
        if !manager.pushes.contains(&push) {
            manager.pushes.push(push);
        }
        if manager.health == Health::Paused || manager.stalled {
            excuse(world, push.token().manager);
        }
    }

    Served { request, reply, published }
}

/// Records the start of a section for the properties.
fn began(world: &mut World, id: u8, section: Option<Section>) {
    let Some(section) = section else { return };

    for (other, manager) in (0..).zip(&mut world.managers) {
        if let Phase::Holding(lease) = &mut manager.phase
            && other != id
            && lease.validity == 0
        {
            lease.overtaken = true;
        }
    }

    world.ghost.missing |= section.needs_fencing_token && section.fencing_token.is_none();
    world.ghost.kept_too_short |= world.ghost.kept > 0 && section.epoch == world.server.epoch;

    // A lease from before a data loss is exempt, because fenced writes reject its token if it is
    // outdated.
    if let Some(fencing_token) = section.fencing_token
        && section.epoch == world.server.epoch
    {
        world.ghost.disordered |= fencing_token <= world.ghost.used;
        world.ghost.used = fencing_token;
    }
}

/// Cuts the connection. The server may notice only later.
fn cut(config: &Config, world: &mut World, id: u8, late: usize) {
    excuse(world, id);

    let manager = &mut world.managers[usize::from(id)];
    let unserved = manager.flights.iter().filter(|flight| flight.reply.is_none());
    let late = unserved.map(|flight| flight.request).take(late);
    for request in late {
        manager.late.push(request);
        // The real manager cannot know which requests were lost, so it repeats the take-back for
        // all of them. The model repeats it only for those that will still be executed.
        if !config.breaks(Broken::AskAgainAfterCut) && !config.breaks(Broken::NoForgetOfStrays) {
            manager.strays.extend(request.acquires_under());
        }
    }

    manager.pushes.clear();
    if manager.inbox == Inbox::Live {
        manager.inbox = Inbox::Stale;
    }
}

fn excuse(world: &mut World, id: u8) {
    if let Some(record) = &mut world.server.lock
        && record.token.manager == id
        && record.claim == Claim::Granted
    {
        record.claim = Claim::Excused;
    }
}

fn tick(config: &Config, world: &mut World, lagging: Option<u8>, calm: bool) {
    record_tick(world, calm);
    tick_server(config, world);

    for (id, manager) in (0..).zip(&mut world.managers) {
        if Some(id) != lagging {
            tick_manager(manager);
        }
    }
}

/// Records a tick for the properties, which judge the state before anything expires.
fn record_tick(world: &mut World, calm: bool) {
    let waited = world.managers.iter().any(|manager| manager.waits());
    let held = world.managers.iter().any(|manager| manager.holds().is_some());
    if world.server.lock.is_some() || held || !waited {
        world.ghost.idle = 0;
    } else if calm {
        world.ghost.idle += 1;
    }

    world.ghost.hoarded |= calm && is_hoarded(world);
    world.ghost.kept = world.ghost.kept.saturating_sub(1);
}

fn tick_server(config: &Config, world: &mut World) {
    world.server.time += config.block;

    if world.server.lock.is_some_and(|record| record.ttl <= 1) {
        lock_expires(world);
    } else if let Some(record) = &mut world.server.lock {
        record.ttl -= 1;
    }

    if world.server.waiting_ttl == 1 {
        world.server.clear_list();
    }
    world.server.waiting_ttl = world.server.waiting_ttl.saturating_sub(1);
}

fn tick_manager(manager: &mut Manager) {
    match &mut manager.phase {
        Phase::Registered { timer: Some(timer), .. } | Phase::Yielded { timer } => {
            *timer = timer.saturating_sub(1);
        }
        Phase::Holding(lease) => lease.validity = lease.validity.saturating_sub(1),
        Phase::Retaining { lease, timer } => {
            lease.validity = lease.validity.saturating_sub(1);
            *timer = timer.saturating_sub(1);
        }
        _ => {}
    }

    for flight in &mut manager.flights {
        flight.validity = flight.validity.saturating_sub(1);
    }
}

/// Whether the lock is retained although a waiting manager has demanded it, as the record's mark
/// shows.
fn is_hoarded(world: &World) -> bool {
    let is_retained = |token| {
        world.managers.iter().any(|manager| {
            matches!(&manager.phase, Phase::Retaining { lease, .. } if lease.token == token)
        })
    };

    !world.server.waiting.is_empty()
        && world.server.lock.is_some_and(|record| record.marked && is_retained(record.token))
}

fn lock_expires(world: &mut World) {
    if let Some(record) = world.server.lock.take()
        && record.claim == Claim::Granted
    {
        let manager = &world.managers[usize::from(record.token.manager)];
        world.ghost.lapsed |= manager.flights.is_empty() && manager.pushes.is_empty();
    }
}
