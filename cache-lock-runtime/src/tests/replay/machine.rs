//! Replays random walks of the protocol's model (`tests/model/`) on the state machine and the
//! scripts together.
//!
//! The replay has a real server, and a key queue for each manager of the model. Each event of a
//! manager is applied to its queue. The walk controls the clock and the network: when a request
//! reaches the server, when a response or push is read, and what is lost. The scripts execute the
//! machine's requests, and the machine gets their responses. After each step, the effects, the
//! phases and the server's records must match the model.
//!
//! Where the machine and the model differ, `Replay::check_sent` and `check_phase` explain why they
//! are equivalent. The model has no turns missed by unpolled waiters, no waiter deadlines and no
//! manager shutdowns, so these are not replayed. Neither are a cohort's time limits, which the
//! model leaves open (see `KeyQueue::decide`). After a lost connection the store repeats releases
//! and forgets tokens on its own; here the scripts execute the model's requests for that.
//!
//! Walks are deterministic, so a mismatch is reproducible. `REPLAY=100` runs a hundred times as
//! many walks.

use std::{collections::BTreeSet, sync::Arc};

use test_support::lock_model::{
    Action, Config, Health, Inbox, Kinds, ManagerView, PhaseView, Request, Step, Token, View, trace,
};

use self::manager::{OpenRequest, ReplayedManager};
use crate::protocol::{
    cohort::Succession,
    effects::{Effects, LeaseEvent},
    messages::{AcquireRequest, Extension, ReleaseRequest, RequestKind},
    view::Seen,
};
use crate::{
    tests::replay::server::{ReplayServer, StoreRequest, TICK, TIMES, Tokens},
    types::owner::{OwnerToken, TokenSource},
};

mod manager;

/// The maximum number of steps in a walk.
const STEPS: usize = 500;

struct Replay<'a> {
    config: &'a Config,
    server: &'a mut ReplayServer,
    managers: Vec<ReplayedManager>,
    tokens: Tokens,
    /// Decides the choices that the walk leaves open.
    salt: usize,
}

impl Replay<'_> {
    fn step(&mut self, before: &View, step: &Step) -> Result<(), String> {
        self.pass_time(step.action);
        self.serve(before, step)?;

        if let Some(id) = step.action.manager() {
            let id = usize::from(id);
            let then = &before.managers[id];
            let now = &step.after.managers[id];
            self.apply_action(id, then, step)?;
            self.check_sent(id, then, now, step)?;
        }

        for (manager, view) in self.managers.iter().zip(&step.after.managers) {
            if view.health != Health::Crashed {
                let with_queue = |error| format!("{error}; the queue is {:?}", manager.queue);
                check_phase(&mut self.tokens, manager, view).map_err(with_queue)?;
            }
        }

        self.server.check_records(&step.after, &self.tokens)
    }

    fn pass_time(&mut self, action: Action) {
        let lagging = match action {
            Action::Tick | Action::SlowTick => None,
            Action::LagTick(id) => Some(usize::from(id)),
            Action::Flush => return self.server.flush(),
            Action::ForeignEnds => return self.server.delete_lock(),
            Action::DropInbox(id) => return self.server.close_inbox(usize::from(id)),
            Action::Reconnect(id) if self.config.push => {
                return self.server.open_inbox(usize::from(id));
            }
            _ => return,
        };

        self.server.tick();
        for (id, manager) in self.managers.iter_mut().enumerate() {
            if lagging != Some(id) {
                manager.now = manager.now + TICK;
            }
        }
    }

    /// Executes on the real server the request that the model's server executes in this step.
    fn serve(&mut self, before: &View, step: &Step) -> Result<(), String> {
        let Some(served) = &step.served else { return Ok(()) };
        let id = usize::from(step.action.manager().ok_or("a request without a manager")?);
        let manager = &mut self.managers[id];

        let flight = if matches!(step.action, Action::ServeLate(_)) {
            let timed_out = manager
                .timed_out
                .pop_front()
                .filter(|timed_out| timed_out.request == served.request);
            &mut timed_out.ok_or("another request was late")?
        } else {
            let open = |flight: &&mut OpenRequest| {
                flight.value.is_none() && flight.request == served.request
            };
            manager.flights.iter_mut().find(open).ok_or("another request is on its way")?
        };

        let (value, pushes) = self.server.serve(&flight.store_request)?;
        self.server.check_response(&flight.store_request, &value, served)?;
        self.server.check_pushes(&pushes, served, &step.after, &self.tokens)?;
        flight.value = Some(value);

        for ((manager, pushes), view) in self.managers.iter_mut().zip(pushes).zip(&before.managers)
        {
            // A manager that has stopped listening is still sent pushes, but does not see them.
            if view.inbox != Inbox::Live {
                continue;
            }
            for push in pushes {
                if !manager.pushes.contains(&push) {
                    manager.pushes.push(push);
                }
            }
        }
        Ok(())
    }

    /// Applies the step's action to the manager's queue.
    fn apply_action(&mut self, id: usize, then: &ManagerView, step: &Step) -> Result<(), String> {
        let manager = &mut self.managers[id];
        match step.action {
            Action::Arrive(_) => {
                let is_odd = (self.config.waiters - then.to_come) % 2 == 1;
                let short = self.config.mixed && is_odd;
                let expire = if short { TIMES.expire - 2 } else { TIMES.expire };
                let keeps = self.config.keeps && !is_odd;
                let fenced = !self.config.unfenced || is_odd;

                if !fenced && then.phase == PhaseView::Idle {
                    manager.leave_release_to_store();
                }
                manager.arrive(TICK * u32::from(expire), fenced, keeps);
            }
            Action::Cancel(_) => manager.cancel(self.salt, then.connected)?,
            Action::HandOver(_) => {
                manager.end(Succession::HandOver, Some(LeaseEvent::HandedOver))?
            }
            Action::Retain(_) => manager.end(Succession::HandOver, Some(LeaseEvent::Retained))?,
            Action::End(_) => manager.end(Succession::Pass, None)?,
            Action::Yield(_) => manager.end(Succession::Yield, None)?,
            Action::Lose(_) => manager.lose()?,
            Action::Timer(_) => manager.on_timer(),
            Action::TryEarly(_) => manager.try_early(),
            Action::Reply(_) => {
                let read = |flight: &OpenRequest| Some(flight.request) == step.completed;
                let flight = manager.flights.iter().position(read).ok_or("no such request")?;
                let flight = manager.flights.remove(flight);
                manager.on_response(&flight)?;
            }
            Action::Push(..) | Action::LosePush(..) => {
                let push = step.push.ok_or("no push")?;
                let is_it = |real: &_| self.server.is_same(push, real, &self.tokens);
                let push = manager.pushes.iter().position(is_it).ok_or("no such push")?;
                let push = manager.pushes.remove(push);

                // Where the model forgets a token and sends a new request, the queue may send a
                // pass. A late demand for that token keeps the queue from retaining the next lease,
                // which the model may retain.
                let is_moot = matches!(then.phase, PhaseView::Requesting { .. })
                    && manager.demands_old(&push);
                if !matches!(step.action, Action::LosePush(..)) && !is_moot {
                    manager.pushed(&push)?;
                }
            }
            Action::Cut(_, timed_out) => {
                manager.cut(timed_out);
                manager.disconnected(self.salt);
            }
            Action::Crash(_, timed_out) => manager.cut(timed_out),
            Action::Reconnect(_) => {
                let expected = step.sent.iter().copied().find(is_acquisition);
                manager.reconnected(|request| expected.is_some_and(|it| is_like(request, it)));
            }
            _ => {}
        }

        if let Some(began) = step.began {
            let fencing_token = self.managers[id].begin()?;
            let expected = began.fencing_token.and_then(|token| self.server.fencing_token(token));
            if expected != fencing_token {
                return Err(format!("a section begins with {fencing_token:?}, which is another's"));
            }
        }

        Ok(())
    }

    /// Checks that the machine requests what the model sends, and then sends the model's requests.
    ///
    /// The model forgets two kinds of token that the queue does not:
    /// - *A token that the server has never seen*, or is known to have dropped. The queue knows
    ///   this, while the model sends a release that finds nothing.
    /// - *A token that is already being released.* A section whose lease was lost is released like
    ///   any other, and the queue is *releasing* until the response arrives, with or without a
    ///   connection. The model then has no waiter and no request in flight, so it is *idle*.
    ///
    /// In the second case, the queue may release a token for which the model has a release in
    /// flight or queued.
    fn check_sent(
        &mut self,
        id: usize,
        then: &ManagerView,
        now: &ManagerView,
        step: &Step,
    ) -> Result<(), String> {
        let effects = std::mem::take(&mut self.managers[id].effects);
        let all: Vec<_> = step.sent.iter().chain(&step.kept).copied().collect();

        // These requests come from the store or the renewer, not from the queue.
        let skipped = match step.action {
            Action::Cut(..) | Action::ForgetAgain(_) | Action::Renew(_) => all.len(),
            Action::Reconnect(_) => then.unsent.len(),
            _ => 0,
        };
        let from_queue = &all[skipped..];

        let retired = from_queue.iter().find_map(|request| request.takes_back());
        match (retired, &effects.release) {
            (Some(retired), Some(ended)) if self.tokens.get(&retired) == Some(&ended.token) => {}
            (retired, ended) => {
                let spared = retired.iter().all(|&retired| self.is_spared(id, then, retired, step));
                let is_again = |ended: &ReleaseRequest| {
                    [then, now]
                        .iter()
                        .any(|view| is_being_released(&self.tokens, view, &ended.token))
                };
                if !spared || !ended.iter().all(is_again) {
                    return Err(format!("releases {ended:?} instead of {retired:?}"));
                }
            }
        }

        let expected = from_queue.iter().copied().find(is_acquisition);
        match (expected, &effects.acquire) {
            (None, None) => {}
            (None, Some(_)) if !now.connected => self.managers[id].unsent = effects.acquire.clone(),
            (Some(expected), Some(request)) => self.check_acquire(now, expected, request)?,
            (expected, request) => {
                return Err(format!("requests {request:?} instead of {expected:?}"));
            }
        }

        self.send(id, &step.sent, effects)
    }

    /// Whether the manager's queue may skip the release of a token.
    fn is_spared(&self, id: usize, then: &ManagerView, token: Token, step: &Step) -> bool {
        let Some(real) = self.tokens.get(&token) else { return true };
        let manager = &self.managers[id];
        let is_passed_on = match manager.queue.seen() {
            Seen::Releasing(token) => token == *real,
            Seen::Requesting { old, .. } => old.as_ref() == Some(real),
            _ => false,
        };
        if is_passed_on && manager.has_released(&self.tokens, then, real) {
            return true;
        }

        let may_come = |flight: &OpenRequest| {
            let StoreRequest::Acquire { request, .. } = &flight.store_request else { return false };
            flight.value.is_none() && request.token == *real
        };
        !matches!(step.action, Action::Push(..))
            && !self.server.knows(real)
            && !manager.flights.iter().chain(&manager.timed_out).any(may_come)
    }

    fn check_acquire(
        &mut self,
        now: &ManagerView,
        expected: Request,
        request: &AcquireRequest,
    ) -> Result<(), String> {
        let token = &request.token;
        let real_old = request.kind.old();
        let same_tokens = match expected {
            Request::Set { token: expected, .. } | Request::Acquire { token: expected, .. } => {
                pair(&mut self.tokens, expected, token)
                    && real_old.iter().all(|old| is_being_released(&self.tokens, now, old))
            }
            Request::Pass { token: old, new, .. } => {
                pair(&mut self.tokens, new, token) && real_old == self.tokens.get(&old)
            }
            _ => false,
        };

        if same_tokens && is_like(request, expected) {
            Ok(())
        } else {
            Err(format!("requests {request:?} instead of {expected:?}"))
        }
    }

    /// Puts requests on the connection: the queue's own request and release, and those of the
    /// store and the renewer.
    fn send(&mut self, id: usize, sent: &[Request], effects: Effects) -> Result<(), String> {
        let Effects { mut acquire, release, .. } = effects;
        for &request in sent {
            let real = |token| self.tokens.get(&token).cloned().ok_or(format!("no {token:?} yet"));
            let store_request = match request {
                Request::Set { .. } | Request::Acquire { .. } | Request::Pass { .. } => {
                    let request = acquire.take().ok_or("two requests")?;
                    StoreRequest::Acquire { request, has_inbox: self.config.push }
                }
                Request::Release { token, .. }
                | Request::Keep { token }
                | Request::Forget { token } => {
                    let token = real(token)?;
                    let own = release.as_ref().filter(|release| release.token == token).cloned();
                    let keeps = matches!(request, Request::Keep { .. });
                    if own.as_ref().is_some_and(|own| own.keeps.is_some() != keeps) {
                        return Err(format!("releases {own:?} instead of {request:?}"));
                    }

                    let yields = matches!(request, Request::Release { yields: true, .. });
                    // A release that is repeated, or that the store sends.
                    let again =
                        ReleaseRequest::new(token, TICK * 4, crate::util::clock::Instant::FAR);
                    let released = own.unwrap_or(ReleaseRequest { yields, ..again });

                    // In the model, the time for which the lock is kept starts now.
                    let keeps = keeps
                        .then(|| crate::util::clock::Instant::now() + TICK * u32::from(TIMES.keep));
                    StoreRequest::Release(ReleaseRequest { keeps, ..released })
                }
                Request::Extend { token, expire } => {
                    let key = self.server.key.clone();
                    let expire = TICK * u32::from(expire);
                    StoreRequest::Extension(Extension { key, token: real(token)?, expire })
                }
            };

            let manager = &mut self.managers[id];
            let sent_at = manager.now;
            manager.flights.push(OpenRequest { request, store_request, sent_at, value: None });
        }
        Ok(())
    }
}

/// Compares the phase of a manager's queue with the model's.
///
/// Without a connection, the model's *requesting* matches either a request that waits for a
/// connection, or the pause after a failed connection attempt.
fn check_phase(
    tokens: &mut Tokens,
    manager: &ReplayedManager,
    view: &ManagerView,
) -> Result<(), String> {
    let mut is = |expected, real: &OwnerToken| pair(tokens, expected, real);
    let seen = manager.queue.seen();
    let agrees = match (view.phase, &seen) {
        (PhaseView::Idle, Seen::Idle) => true,
        (PhaseView::Idle, Seen::Releasing(token)) => is_being_released(tokens, view, token),
        (PhaseView::Releasing { token, .. }, Seen::Releasing(real)) => is(token, real),
        (PhaseView::Keeping { token }, Seen::Keeping(real)) => is(token, real),
        (PhaseView::Yielded { .. }, Seen::Yielded(_)) => true,
        (
            PhaseView::Requesting { token, granted },
            Seen::Requesting { token: real, old, granted: real_granted },
        ) => {
            granted == *real_granted
                && is(token, real)
                && old.iter().all(|old| manager.has_released(tokens, view, old))
        }
        (
            PhaseView::Passing { old, new, granted },
            Seen::Requesting { token, old: Some(real_old), granted: real_granted },
        ) => granted == *real_granted && is(new, token) && is(old, real_old),
        (PhaseView::Requesting { token, .. }, Seen::Registered { token: real, old, .. }) => {
            !view.connected && is(token, real) && old.is_none()
        }
        (
            PhaseView::Registered { token, timer: Some(timer) },
            Seen::Registered { token: real, old, due },
        ) => {
            // A manager without pushes retries sooner, since its polling is tuned for other locks
            // than the model's.
            let latest = TICK * u32::from(timer) + TICK / 8;
            is(token, real) && old.is_none() && *due - manager.now <= latest
        }
        (
            PhaseView::Holding { token, validity, left },
            Seen::Holding { token: real, lease, left: fencing_tokens },
        ) => {
            is(token, real)
                && manager.section.as_ref().is_some_and(|section| Arc::ptr_eq(section, lease))
                && lease.deadline() - manager.now == TICK * u32::from(validity)
                && usize::from(left) == *fencing_tokens
        }
        (
            PhaseView::Retaining { token, validity, left, timer },
            Seen::Retaining { token: real, valid_until, until, left: fencing_tokens },
        ) => {
            is(token, real)
                && *valid_until - manager.now == TICK * u32::from(validity)
                && *until - manager.now == TICK * u32::from(timer)
                && usize::from(left) == *fencing_tokens
        }
        _ => false,
    };

    if !agrees {
        return Err(format!("{seen:?} instead of {:?}", view.phase));
    }
    if manager.queue.waiters() != usize::from(view.queue) {
        return Err(format!("{} wait instead of {}", manager.queue.waiters(), view.queue));
    }
    Ok(())
}

/// Whether `real` stands for the model's token. Pairs the two if both are new, so the mapping stays
/// one to one.
fn pair(tokens: &mut Tokens, expected: Token, real: &OwnerToken) -> bool {
    if let Some(known) = tokens.get(&expected) {
        return known == real;
    }

    let is_new = !tokens.values().any(|known| known == real);
    if is_new {
        tokens.insert(expected, real.clone());
    }
    is_new
}

fn is_being_released(tokens: &Tokens, view: &ManagerView, real: &OwnerToken) -> bool {
    let is_it = |request: &Request| {
        request.takes_back().and_then(|retired| tokens.get(&retired)) == Some(real)
    };
    view.unsent.iter().any(is_it) || view.flights.iter().any(|(request, _)| is_it(request))
}

fn is_like(request: &AcquireRequest, expected: Request) -> bool {
    let plain = matches!(request.kind, RequestKind::Plain);
    match expected {
        Request::Set { expire, .. } => plain && request.expire == TICK * u32::from(expire),
        Request::Acquire { expire, block, .. } | Request::Pass { expire, block, .. } => {
            request.wait
                && !plain
                && yields(request) == matches!(expected, Request::Pass { yields: true, .. })
                && request.expire == TICK * u32::from(expire)
                && request.range_size == u32::from(block)
        }
        _ => false,
    }
}

fn yields(request: &AcquireRequest) -> bool {
    matches!(&request.kind, RequestKind::Pass(old) if old.yields)
}

fn is_acquisition(request: &Request) -> bool {
    matches!(request, Request::Set { .. } | Request::Acquire { .. } | Request::Pass { .. })
}

/// Replays walks, and returns the names of all their actions.
fn walk(name: &str, config: Config, walks: u64) -> BTreeSet<String> {
    let waiters = u16::from(config.waiters);
    // So much time passes on a real server that it can always reserve as many fencing tokens as
    // requested.
    let config = Config { times: TIMES, block: waiters, pace: waiters, ..config };
    let walks = super::scaled(walks);

    let sources: Vec<_> = (0..config.managers).map(|_| Arc::new(TokenSource::new())).collect();
    let mut server = ReplayServer::start(&sources, config.push);

    let mut actions = BTreeSet::new();
    let mut steps = 0_u64;
    let mut requests = 0_u64;
    for seed in 0..walks {
        let manager = |tokens| ReplayedManager::new(&server.key, tokens, &config);
        let managers = sources.iter().map(manager).collect();
        server.begin(&config);
        let mut replay = Replay {
            config: &config,
            server: &mut server,
            managers,
            tokens: Tokens::new(),
            salt: 0,
        };

        let walk = trace(config.clone(), seed, STEPS);
        let mut before = walk.view();
        for (number, step) in walk.enumerate() {
            replay.salt = number + usize::try_from(seed).unwrap_or(0);
            if let Err(difference) = replay.step(&before, &step) {
                let action = step.action;
                panic!("{name}, seed {seed}, step {number}, {action:?}: {difference}\n{step:?}");
            }

            steps += 1;
            requests += u64::from(step.served.is_some());
            let action = format!("{:?}", step.action);
            actions.insert(action.split('(').next().unwrap_or_default().to_owned());
            before = step.after;
        }
    }

    #[expect(clippy::print_stderr, reason = "how much was compared must be seen")]
    let () = eprintln!("{name}: {walks} walks, {steps} steps, {requests} requests");
    assert!(steps > 10 * walks, "only {steps} steps in {walks} walks");
    actions
}

fn large() -> Config {
    let waiters = 12;
    Config {
        managers: 3,
        waiters,
        faults: 12,
        cancels: 8,
        renewals: 8,
        yields: 4,
        retains: 6,
        early_tries: 2,
        ..Config::default()
    }
}

#[test]
fn two_managers_of_two_waiters() {
    let config =
        Config { faults: 0, renewals: 2, yields: 1, retains: 2, cancels: 1, ..Config::default() };
    walk("2 x 2, no faults", config.clone(), 400);
    walk("2 x 2", Config { faults: 3, ..config }, 800);
}

#[test]
fn each_kind_of_fault() {
    const KINDS: [(&str, Kinds); 8] = [
        ("cut", Kinds { cut: true, ..Kinds::NONE }),
        ("crash", Kinds { crash: true, ..Kinds::NONE }),
        ("pause", Kinds { pause: true, ..Kinds::NONE }),
        ("flush", Kinds { flush: true, ..Kinds::NONE }),
        ("lost push", Kinds { lost_push: true, ..Kinds::NONE }),
        ("slow", Kinds { slow: true, ..Kinds::NONE }),
        ("stall", Kinds { stall: true, ..Kinds::NONE }),
        ("lag", Kinds { lag: true, ..Kinds::NONE }),
    ];
    for (name, kinds) in KINDS {
        walk(name, Config { managers: 3, waiters: 4, faults: 6, kinds, ..large() }, 80);
    }
}

#[test]
fn three_managers_of_twelve_waiters() {
    let actions = walk("3 x 12", large(), 400);
    let all = Action::NAMES.iter().filter(|name| **name != "ForeignEnds");
    assert_eq!(actions, all.map(ToString::to_string).collect());
}

/// No cancellations: after one, the first waiter may not be the one whose lease length was
/// requested, and the code may pass on a lock that the model takes. No retentions either: the code
/// does not retain a lease that was extended beyond the requested length.
#[test]
fn leases_of_two_lengths() {
    walk("mixed", Config { mixed: true, cancels: 0, retains: 0, ..large() }, 240);
}

/// No cancellations, for the same reason as in `leases_of_two_lengths`.
#[test]
fn unfenced_callers() {
    walk("unfenced", Config { unfenced: true, cancels: 0, ..large() }, 240);
    walk("unfenced, no pushes", Config { unfenced: true, push: false, cancels: 0, ..large() }, 80);
}

/// No cancellations, for the same reason as in `leases_of_two_lengths`. No retentions, since they
/// exclude keeping.
#[test]
fn locks_that_are_kept() {
    let config = Config { keeps: true, cancels: 0, retains: 0, ..large() };
    walk("kept", config.clone(), 240);
    walk("kept, no pushes", Config { push: false, ..config }, 80);
}

/// With few waiters, locks are retained more often, and the waiting list more often has one member.
#[test]
fn locks_that_are_demanded() {
    let config = Config { waiters: 1, faults: 1, cancels: 1, renewals: 1, yields: 0, ..large() };
    walk("demands", config.clone(), 1500);
    walk("demands, unfenced", Config { unfenced: true, cancels: 0, ..config }, 500);
}

#[test]
fn a_foreign_holder() {
    walk("foreign", Config { foreign: true, ..large() }, 160);
}

#[test]
fn a_server_without_pushes() {
    walk("no pushes", Config { push: false, ..large() }, 160);
}
