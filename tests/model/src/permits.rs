//! A model of the managers that queue their callers for the permits of one key.
//!
//! [`shares`](crate::shares) checks single owner tokens beside readers and writers. This model adds
//! managers with several tokens, which they request together, hand over, renew together and release
//! when unneeded. Each connection delivers its messages in order, any message may be arbitrarily
//! late, and a push may be lost.

mod manager;
mod server;

use rand::{SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use stateright::{Model, Property};

pub use self::{
    manager::{Manager, Permit, Phase},
    server::{Push, Reply, Request, Server},
};

/// The property that neither sections nor entries outnumber the greatest limit.
pub const BOUNDED: &str = "permits stay within the greatest limit";
/// The property that a section's entry never expires before its lease.
pub const SECTIONS_HAVE_ENTRIES: &str = "each section has an entry that outlasts it";
/// The property that a manager with waiters is idle only if it holds all permits.
pub const WAITERS_ARE_MOVED: &str = "a waiter has a request, a timer or all permits ahead of it";
/// The property that no unused token stays on the server once its manager has read all replies.
pub const NOTHING_IS_LEFT: &str = "a manager without messages has only the tokens that it uses";
/// The property that a waiting token's limit is never below its manager's.
pub const RAISED_LIMIT_IS_USED: &str = "no manager waits under a limit that it has raised";

/// An owner token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Token {
    /// The index of the manager that created the token.
    pub manager: usize,
    /// A number that is unique among that manager's tokens.
    pub serial: u8,
    /// The number of permits.
    pub limit: u8,
}

/// How a manager waits for permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The manager joins the waiting list and receives pushes.
    Listening,
    /// The manager receives no pushes, and polls.
    Polling,
}

/// Who gets a permit after its section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succession {
    /// The next local waiter.
    HandOver,
    /// The first manager on the waiting list.
    Pass,
    /// The first manager that requests it.
    Yield,
}

/// A deliberate violation of the protocol, for which the checker must find a counterexample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokenRule {
    /// A request gets all of its permits if the first one fits.
    FurtherTokensIgnoreTheBound,
    /// A hand-over starts a full lease.
    HandOverRestartsTheLease,
    /// A renewal extends all of its leases even if it finds the entry of only one.
    OneEntryRenewsAll,
    /// Only the first token of an unanswered request is taken back.
    FirstTokenIsTakenBack,
    /// A permit that arrives without a waiter is not released.
    SurplusIsKept,
    /// A manager that held all permits sends no request after a release.
    NoRequestAfterRelease,
    /// A waiting token keeps its old limit after the manager's limit is raised.
    WaitingTokenKeepsItsLimit,
}

/// One step. Its first number is the index of a manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Time passes.
    Tick,
    /// A caller arrives with this limit.
    Arrive(usize, u8),
    /// The last waiter in the queue is cancelled.
    Cancel(usize),
    /// The server executes the oldest request of a connection.
    Execute(usize),
    /// The manager reads its oldest reply.
    Read(usize),
    /// The manager reads its oldest push.
    Notify(usize),
    /// The oldest push is lost.
    LosePush(usize),
    /// The reply to the pending acquisition is overdue, so the request is taken back.
    TakeBack(usize),
    /// The timer of a waiting manager fires.
    Retry(usize),
    /// The manager renews all of its permits.
    Renew(usize),
    /// The section under the permit at this position ends, or its expiry is noticed.
    End(usize, usize, Succession),
}

/// The configuration.
#[derive(Clone, Debug)]
pub struct PermitsModel {
    /// Each manager, with the number of its callers.
    pub managers: Vec<(Kind, u8)>,
    /// The limits from which callers choose.
    pub limits: Vec<u8>,
    /// The length of a lease, in ticks.
    pub expire: u8,
    /// The limits for the whole run.
    pub budget: Budget,
    /// The rule to break.
    pub broken: Option<BrokenRule>,
}

/// How many times each repeatable action may happen, which keeps the state space finite.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each counts the action of its name")]
pub struct Budget {
    pub ticks: u8,
    pub cancels: u8,
    pub retries: u8,
    pub renewals: u8,
    pub yields: u8,
    /// Lost pushes and take-backs.
    pub faults: u8,
}

/// The server and all managers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The time in ticks.
    pub now: u8,
    /// The record and the waiting list.
    pub server: Server,
    /// The managers, by index.
    pub managers: Vec<Manager>,
    left: Budget,
}

impl PermitsModel {
    fn breaks(&self, rule: BrokenRule) -> bool {
        self.broken == Some(rule)
    }

    /// Returns the random walk for `seed`, as pairs of an action and the resulting state. The walk
    /// ends when no action is enabled.
    pub fn walk(&self, seed: u64) -> impl Iterator<Item = (Action, State)> {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut state = self.init_states().pop();

        // Messages and arrivals are the most likely actions, so that queues form and leases are
        // used before they expire.
        let weight = |action: &Action| match action {
            Action::Arrive(..) | Action::Execute(_) | Action::Read(_) | Action::Notify(_) => 12,
            Action::End(.., Succession::HandOver | Succession::Pass) => 3,
            _ => 1,
        };

        std::iter::from_fn(move || {
            let mut actions = Vec::new();
            self.actions(state.as_ref()?, &mut actions);
            let action = *actions.choose_weighted(&mut random, weight).ok()?;

            state = self.next_state(state.as_ref()?, action);
            Some((action, state.clone()?))
        })
    }
}

impl Model for PermitsModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let managers = self.managers.iter().enumerate();
        let managers = managers.map(|(number, (_, callers))| Manager::new(number, *callers));
        vec![State {
            now: 0,
            server: Server::default(),
            managers: managers.collect(),
            left: self.budget,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let State { now, left, .. } = *state;
        let mut allow = |is_possible: bool, action| {
            if is_possible {
                actions.push(action);
            }
        };

        allow(left.ticks > 0, Action::Tick);
        for (at, manager) in state.managers.iter().enumerate() {
            for limit in &self.limits {
                allow(manager.callers > 0, Action::Arrive(at, *limit));
            }
            allow(left.cancels > 0 && manager.waiters > 0, Action::Cancel(at));

            allow(!manager.requests.is_empty(), Action::Execute(at));
            allow(!manager.replies.is_empty(), Action::Read(at));
            allow(!manager.pushes.is_empty(), Action::Notify(at));

            let is_requesting = matches!(manager.phase, Phase::Requesting { .. });
            allow(left.faults > 0 && !manager.pushes.is_empty(), Action::LosePush(at));
            allow(left.faults > 0 && is_requesting, Action::TakeBack(at));

            let is_waiting = matches!(manager.phase, Phase::Registered { .. });
            allow(left.retries > 0 && is_waiting, Action::Retry(at));
            allow(left.renewals > 0 && manager.sections(now).next().is_some(), Action::Renew(at));

            for (position, permit) in manager.permits.iter().enumerate() {
                let is_valid = now < permit.valid_until;
                // A hand-over needs more than half of a lease.
                let lasts = 2 * permit.valid_until.saturating_sub(now) > self.expire;
                let suits = lasts && manager.waiters > 0 && permit.token.limit <= manager.limit;

                allow(true, Action::End(at, position, Succession::Pass));
                allow(is_valid && suits, Action::End(at, position, Succession::HandOver));
                allow(is_valid && left.yields > 0, Action::End(at, position, Succession::Yield));
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        let State { now, server, managers, left } = &mut state;

        match action {
            Action::Tick => {
                *now += 1;
                left.ticks -= 1;
                server.expire(*now);
            }
            Action::Arrive(at, limit) => managers[at].arrive(self, *now, limit),
            Action::Cancel(at) => {
                left.cancels -= 1;
                managers[at].cancel(self, *now);
            }
            Action::Execute(at) => {
                let (request, sent_at) = managers[at].requests.pop_front()?;
                let (reply, pushes) = server.execute(self, *now, &request);

                managers[at].replies.push_back((request, sent_at, reply));
                for push in pushes {
                    managers[push.token().manager].pushes.push_back(push);
                }
            }
            Action::Read(at) => managers[at].read(self, *now),
            Action::Notify(at) => managers[at].notify(*now),
            Action::LosePush(at) => {
                left.faults -= 1;
                managers[at].pushes.pop_front();
            }
            Action::TakeBack(at) => {
                left.faults -= 1;
                managers[at].take_back(self, *now);
            }
            Action::Retry(at) => {
                left.retries -= 1;
                managers[at].retry(*now);
            }
            Action::Renew(at) => {
                left.renewals -= 1;
                managers[at].renew(*now);
            }
            Action::End(at, position, succession) => {
                if succession == Succession::Yield {
                    left.yields -= 1;
                }
                managers[at].end(self, *now, position, succession);
            }
        }

        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn sections(state: &State) -> impl Iterator<Item = &Permit> {
            state.managers.iter().flat_map(|manager| manager.sections(state.now))
        }

        vec![
            Property::always(BOUNDED, |model: &Self, state: &State| {
                let most = sections(state).count().max(state.server.entries.len());
                model.limits.iter().any(|limit| most <= usize::from(*limit))
            }),
            Property::always(SECTIONS_HAVE_ENTRIES, |_, state: &State| {
                let end = |permit: &Permit| state.server.entries.get(&permit.token).copied();
                sections(state).all(|permit| end(permit) >= Some(permit.valid_until))
            }),
            Property::always(WAITERS_ARE_MOVED, |_, state: &State| {
                let is_stuck = |manager: &Manager| {
                    let has_room = manager.permits.len() < usize::from(manager.limit);
                    manager.waiters > 0 && manager.phase == Phase::Idle && has_room
                };
                !state.managers.iter().any(is_stuck)
            }),
            Property::always(NOTHING_IS_LEFT, |_, state: &State| {
                let Server { entries, waiting, unclaimed, .. } = &state.server;
                let mut tokens = entries.keys().chain(waiting).chain(unclaimed);

                tokens.all(|token| {
                    let manager = &state.managers[token.manager];
                    let has_messages = !manager.requests.is_empty() || !manager.replies.is_empty();
                    has_messages || manager.uses(*token)
                })
            }),
            Property::always(RAISED_LIMIT_IS_USED, |_, state: &State| {
                state.managers.iter().all(|manager| match manager.phase {
                    Phase::Registered { token, .. } => token.limit >= manager.limit,
                    _ => true,
                })
            }),
            Property::sometimes("one request gets two permits", |_, state: &State| {
                let mut replies = state.managers.iter().flat_map(|manager| &manager.replies);
                replies.any(|(.., reply)| matches!(reply, Reply::Share { granted: 2.., .. }))
            }),
        ]
    }
}
