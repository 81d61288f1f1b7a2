//! The model's actions, and the conditions under which each is enabled.

use crate::{
    config::{Broken, Config},
    message::{Request, Token},
    state::{Health, Inbox, Lease, Manager, Phase, Record, World},
};

/// One step. Its first number is the index of the manager that it affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A waiter arrives.
    Arrive(u8),
    /// A waiter is cancelled.
    Cancel(u8),
    /// The critical section ends, and the next local waiter runs under the same lease.
    HandOver(u8),
    /// The critical section ends, and the lock is released or passed on.
    End(u8),
    /// The section ends, and the manager yields the lock, whether or not it has waiters.
    Yield(u8),
    /// The section ends, no caller waits, and the manager retains the lease.
    Retain(u8),
    /// The manager sends a renewal.
    Renew(u8),
    /// The lease expires.
    Lose(u8),
    /// The timer of a manager that is registered, is retaining or has yielded fires.
    Timer(u8),
    /// A registered manager sends a request before its pause has ended.
    TryEarly(u8),
    /// The server executes the next request of the connection.
    Serve(u8),
    /// The server executes a pass before a release that was sent earlier on another connection.
    Overtake(u8),
    /// The server executes the next request of a connection that was cut.
    ServeLate(u8),
    /// The manager repeats the take-back of tokens that a cut connection may have left behind.
    ForgetAgain(u8),
    /// The next reply is read.
    Reply(u8),
    /// A push is read.
    Push(u8, usize),
    /// A push is lost.
    LosePush(u8, usize),
    /// The connection is cut. The second number says how many of its requests still reach the
    /// server.
    Cut(u8, usize),
    /// The manager reconnects.
    Reconnect(u8),
    /// The server notices that a subscriber has disconnected.
    DropInbox(u8),
    /// The process crashes. The second number says how many of its requests still reach the server.
    Crash(u8, usize),
    /// The process is stopped.
    Pause(u8),
    /// The stopped process continues.
    Resume(u8),
    /// The connection stalls.
    Stall(u8),
    /// The stalled connection recovers.
    Flow(u8),
    /// The server loses its data.
    Flush,
    /// The next fair request will have an older waiter than any member of the waiting list.
    Age,
    /// The foreign holder deletes its record.
    ForeignEnds,
    /// Time passes.
    Tick,
    /// Time passes while a message is in flight.
    SlowTick,
    /// Time passes, but not on the clock of this manager.
    LagTick(u8),
}

impl Action {
    /// The names of all actions except `Age`, so that tests can check that their walks cover each
    /// one.
    pub const NAMES: [&str; 30] = [
        "Arrive",
        "Cancel",
        "Crash",
        "Cut",
        "DropInbox",
        "End",
        "Flow",
        "Flush",
        "ForeignEnds",
        "ForgetAgain",
        "HandOver",
        "LagTick",
        "Lose",
        "LosePush",
        "Overtake",
        "Pause",
        "Push",
        "Reconnect",
        "Renew",
        "Reply",
        "Resume",
        "Retain",
        "Serve",
        "ServeLate",
        "SlowTick",
        "Stall",
        "Tick",
        "Timer",
        "TryEarly",
        "Yield",
    ];

    /// Returns the manager that the action affects.
    #[must_use]
    pub fn manager(self) -> Option<u8> {
        match self {
            Self::Arrive(id)
            | Self::Cancel(id)
            | Self::HandOver(id)
            | Self::End(id)
            | Self::Yield(id)
            | Self::Retain(id)
            | Self::Renew(id)
            | Self::Lose(id)
            | Self::Timer(id)
            | Self::TryEarly(id)
            | Self::Serve(id)
            | Self::Overtake(id)
            | Self::ServeLate(id)
            | Self::ForgetAgain(id)
            | Self::Reply(id)
            | Self::Push(id, _)
            | Self::LosePush(id, _)
            | Self::Cut(id, _)
            | Self::Reconnect(id)
            | Self::DropInbox(id)
            | Self::Crash(id, _)
            | Self::Pause(id)
            | Self::Resume(id)
            | Self::Stall(id)
            | Self::Flow(id)
            | Self::LagTick(id) => Some(id),
            Self::Flush | Self::Age | Self::ForeignEnds | Self::Tick | Self::SlowTick => None,
        }
    }
}

/// Collects the actions that are enabled in `world`.
pub(crate) fn collect(config: &Config, world: &World, actions: &mut Vec<Action>) {
    for (id, manager) in (0..).zip(&world.managers) {
        by_itself(config, world, id, manager, actions);
        on_the_way(id, manager, actions);
        if world.budget.faults > 0 {
            faults(config, id, manager, actions);
        }
    }

    let is_foreign = |record: Record| record.token == Token::FOREIGN;
    if world.server.lock.is_some_and(is_foreign) && world.ghost.kept == 0 {
        actions.push(Action::ForeignEnds);
    }
    if config.kinds.flush && world.budget.faults > 0 && world.server.epoch == 0 {
        actions.push(Action::Flush);
    }
    if config.fair && !world.server.next_is_oldest && !world.server.waiting.is_empty() {
        actions.push(Action::Age);
    }

    ticks(config, world, actions);
}

fn by_itself(config: &Config, world: &World, id: u8, manager: &Manager, actions: &mut Vec<Action>) {
    if manager.health != Health::Up {
        return;
    }

    if manager.to_come > 0 {
        actions.push(Action::Arrive(id));
    }
    if manager.queue > 0 && world.budget.cancels > 0 {
        actions.push(Action::Cancel(id));
    }

    match manager.phase {
        Phase::Registered { timer: Some(0), .. }
        | Phase::Yielded { timer: 0 }
        | Phase::Retaining { timer: 0, .. } => actions.push(Action::Timer(id)),
        Phase::Registered { .. } if world.budget.early_tries > 0 => {
            actions.push(Action::TryEarly(id));
        }
        Phase::Holding(lease) if lease.validity == 0 => actions.push(Action::Lose(id)),
        Phase::Holding(lease) => in_section(config, world, id, lease, actions),
        _ => {}
    }
}

fn in_section(config: &Config, world: &World, id: u8, lease: Lease, actions: &mut Vec<Action>) {
    let manager = &world.managers[usize::from(id)];
    let suits_next_waiter = lease.has_fencing_token()
        || !manager.leader_needs_fencing_token(config)
        || config.breaks(Broken::HandOverWithoutNumber);

    actions.push(Action::End(id));
    if manager.queue > 0 && !lease.keeps && suits_next_waiter {
        actions.push(Action::HandOver(id));
    }
    if world.budget.yields > 0 && !lease.keeps {
        actions.push(Action::Yield(id));
    }
    if world.budget.retains > 0 && !lease.keeps && may_retain(config, manager) {
        actions.push(Action::Retain(id));
    }

    if world.budget.renewals > 0 && lease.validity < config.validity(config.times.expire) {
        actions.push(Action::Renew(id));
    }
}

/// A lease is retained only while its manager can receive a demand.
fn may_retain(config: &Config, manager: &Manager) -> bool {
    let others = manager.others && !config.breaks(Broken::RetainedBesideOthers);
    manager.queue == 0 && manager.connected && config.push && !others
}

fn on_the_way(id: u8, manager: &Manager, actions: &mut Vec<Action>) {
    if manager.stalled {
        actions.push(Action::Flow(id));
    } else if manager.flights.iter().any(|flight| flight.reply.is_none()) {
        actions.push(Action::Serve(id));
        if overtaking(manager).is_some() {
            actions.push(Action::Overtake(id));
        }
    }

    if !manager.late.is_empty() {
        actions.push(Action::ServeLate(id));
    } else if !manager.strays.is_empty() && manager.connected && manager.health == Health::Up {
        // A forget that is executed before the late request has no effect.
        actions.push(Action::ForgetAgain(id));
    }

    if manager.inbox == Inbox::Stale {
        actions.push(Action::DropInbox(id));
    }

    match manager.health {
        Health::Up => {
            if manager.stalled {
                return;
            }

            if manager.flights.first().is_some_and(|flight| flight.reply.is_some()) {
                actions.push(Action::Reply(id));
            }
            actions.extend((0..manager.pushes.len()).map(|push| Action::Push(id, push)));
            if !manager.connected {
                actions.push(Action::Reconnect(id));
            }
        }
        Health::Paused => actions.push(Action::Resume(id)),
        Health::Crashed => {}
    }
}

/// Returns the positions of a pass and of the release or `keep` before it, if the server has
/// executed neither.
pub(crate) fn overtaking(manager: &Manager) -> Option<(usize, usize)> {
    let open = |wanted: &dyn Fn(Request) -> bool| {
        manager.flights.iter().position(|flight| flight.reply.is_none() && wanted(flight.request))
    };

    let pass = open(&|request| matches!(request, Request::Pass { .. }))?;
    let Request::Pass { token: old, .. } = manager.flights[pass].request else { return None };

    let ends = |request| match request {
        Request::Release { token, .. } | Request::Keep { token } => token == old,
        _ => false,
    };
    let release = open(&ends)?;
    (release < pass).then_some((pass, release))
}

fn faults(config: &Config, id: u8, manager: &Manager, actions: &mut Vec<Action>) {
    let kinds = config.kinds;
    if kinds.lost_push {
        actions.extend((0..manager.pushes.len()).map(|push| Action::LosePush(id, push)));
    }

    let unserved = manager.flights.iter().filter(|flight| flight.reply.is_none()).count();
    if kinds.cut && manager.connected {
        actions.extend((0..=unserved).map(|late| Action::Cut(id, late)));
    }
    if kinds.stall && manager.connected && !manager.stalled {
        actions.push(Action::Stall(id));
    }

    if manager.health == Health::Up {
        if kinds.crash {
            actions.extend((0..=unserved).map(|late| Action::Crash(id, late)));
        }
        if kinds.pause {
            actions.push(Action::Pause(id));
        }
    }
}

/// Time advances only after all due timers have fired and, unless the network is slow, all messages
/// in flight have arrived.
fn ticks(config: &Config, world: &World, actions: &mut Vec<Action>) {
    let counted = world.server.lock.is_some()
        || !world.server.waiting.is_empty()
        || world.managers.iter().any(|manager| {
            let is_aside = matches!(manager.phase, Phase::Yielded { .. });
            manager.waits() || manager.holds().is_some() || is_aside
        });
    if !counted || world.managers.iter().any(is_due) {
        return;
    }

    let slow = world.managers.iter().any(is_awaited);
    if slow {
        if config.kinds.slow && world.budget.faults > 0 {
            actions.push(Action::SlowTick);
        }
        return;
    }

    actions.push(Action::Tick);
    if world.budget.lags > 0 && world.budget.faults > 0 {
        let live = (0..).zip(&world.managers).filter(|(_, m)| m.health != Health::Crashed);
        actions.extend(live.map(|(id, _)| Action::LagTick(id)));
    }
}

fn is_due(manager: &Manager) -> bool {
    manager.health == Health::Up
        && match manager.phase {
            Phase::Registered { timer, .. } => timer == Some(0),
            Phase::Yielded { timer } | Phase::Retaining { timer, .. } => timer == 0,
            Phase::Holding(lease) => lease.validity == 0,
            _ => false,
        }
}

fn is_awaited(manager: &Manager) -> bool {
    if manager.stalled {
        return false;
    }

    let up = manager.health == Health::Up;
    manager.flights.iter().any(|flight| up || flight.reply.is_none())
        || up && (!manager.connected || !manager.pushes.is_empty())
}
