//! A model of two managers that lock one key on three independent servers.
//!
//! The state does not include the network: a request that has been sent may be executed at any
//! later time, several times or never. A reply arrives immediately or not at all, because a lease
//! counts from the send time and a later reply would only shorten it.

use stateright::{Model, Property};

const SERVERS: usize = 3;
const MAJORITY: u32 = 2;
/// A server's clock advances by this many fencing tokens in a tick.
const TOKENS_PER_TICK: u8 = 6;

/// The property that two managers never have valid leases at the same time.
pub const EXCLUSION: &str = "at most one manager has a valid lease";
/// The property that each holder's fencing tokens exceed those of all earlier holders.
pub const TOKENS_RISE: &str = "fencing tokens rise";
/// A property that some state must have, which shows that the model is not stuck.
pub const BOTH_HOLD: &str = "both managers get the lock";

/// A deliberate deviation from the protocol, for which the checker must find a counterexample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortcut {
    /// A manager keeps its owner token after a failed attempt.
    TokenIsKept,
    /// A vote without a reply is taken back while its owner token is still in use.
    EarlyTakeBack,
    /// A vote that finds its own record sets the record's expiry.
    VoteSetsExpiry,
    /// A holder repairs and extends its record on a server that has just restarted.
    RestartedServerIsRepaired,
    /// After a server restarts, a manager avoids it only for the length of its own lease.
    WaitsForOwnLease,
    /// A block of fencing tokens extends from the server's time into the future.
    ForwardBlocks,
    /// The fences are not raised to the highest reserved token.
    NoRaise,
}

/// What a manager requests. Times are in ticks.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// The length of its lease.
    pub expire: u8,
    /// The length of its only extension, or 0 if it makes none.
    pub extension: u8,
    /// How many fencing tokens it reserves. With 0, its vote is a plain `SET NX PX`.
    pub block: u8,
    /// How many attempts it makes to acquire the lock.
    pub attempts: u8,
}

/// The configuration.
#[derive(Clone, Debug)]
pub struct QuorumModel {
    /// The two managers.
    pub callers: [Caller; 2],
    /// How long managers avoid a restarted server. No lease or extension may be longer.
    pub restart_wait: u8,
    /// How many times a server restarts without its data.
    pub restarts: u8,
    /// How far each server's clock is ahead, in fencing tokens.
    pub skew: [u8; SERVERS],
    /// The last tick.
    pub ticks: u8,
    /// The shortcut to take.
    pub shortcut: Option<Shortcut>,
}

/// A manager and the number of its attempt.
type Token = (u8, u8);

/// The servers and the managers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct QuorumState {
    now: u8,
    restarts: u8,
    servers: [Server; SERVERS],
    managers: [Manager; 2],
    /// The highest fencing token that a holder has had.
    highest: u8,
    has_fallen: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Server {
    /// The lock's owner token, and the tick at which the record expires.
    record: Option<(Token, u8)>,
    fence: Option<u8>,
    /// The tick of the last restart. It is cleared once `restart_wait` has passed.
    restarted_at: Option<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Manager {
    /// The number of its attempts that have ended.
    ended: u8,
    phase: Phase,
    has_held: bool,
}

/// A manager's phase. Sets of servers are stored as bit masks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Idle,
    Voting {
        until: u8,
        granted: u8,
        low: u8,
        high: u8,
    },
    Raising {
        until: u8,
        granted: u8,
        raised: u8,
        low: u8,
        high: u8,
    },
    /// `renewal` has the expiry that the extension requests, and the servers that have confirmed
    /// it.
    Holding {
        until: u8,
        granted: u8,
        renewal: Option<(u8, u8)>,
    },
}

/// One step. Its numbers are the index of a manager and then the index of a server, if it has both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumAction {
    /// Time passes.
    Tick,
    /// A server restarts without its data.
    Restart(usize),
    /// A manager sends its votes, or its extension.
    Send(usize),
    /// A server executes a vote. The reply counts if the manager is still voting.
    Vote(usize, usize),
    /// A server executes a raise.
    Raise(usize, usize),
    /// A server executes an extension.
    Extend(usize, usize),
    /// A server executes the repair of a missing record.
    Repair(usize, usize),
    /// A manager gives up an attempt, or ends its section.
    End(usize),
    /// A server executes the release of an owner token.
    Release(usize, usize),
}

impl QuorumModel {
    fn takes(&self, shortcut: Shortcut) -> bool {
        self.shortcut == Some(shortcut)
    }

    fn token(&self, manager: usize, attempt: u8) -> Token {
        let attempt = if self.takes(Shortcut::TokenIsKept) { 0 } else { attempt };
        (manager as u8, attempt)
    }

    fn current_token(&self, state: &QuorumState, manager: usize) -> Token {
        self.token(manager, state.managers[manager].ended)
    }

    /// Whether the server's record has the manager's current token.
    fn holds(&self, state: &QuorumState, manager: usize, server: usize) -> bool {
        let token = self.current_token(state, manager);
        state.servers[server].record.is_some_and(|(holder, _)| holder == token)
    }

    /// Whether a manager accepts a connection to the server.
    fn admits(&self, state: &QuorumState, manager: usize, server: usize) -> bool {
        let own = self.callers[manager].expire;
        let wait = if self.takes(Shortcut::WaitsForOwnLease) { own } else { self.restart_wait };
        let is_holder = matches!(state.managers[manager].phase, Phase::Holding { .. });

        is_holder && self.takes(Shortcut::RestartedServerIsRepaired)
            || state.servers[server].restarted_at.is_none_or(|at| at + wait <= state.now)
    }

    /// Returns the lowest and the highest token of a new block.
    fn reserve(&self, state: &mut QuorumState, server: usize, block: u8) -> (u8, u8) {
        let time = (state.now + 2) * TOKENS_PER_TICK + self.skew[server];
        let fence = &mut state.servers[server].fence;
        let high = fence.map_or(time, |fence| time.max(fence + 1));
        let range = match *fence {
            _ if self.takes(Shortcut::ForwardBlocks) => (high, high + block - 1),
            Some(fence) => ((high + 1).saturating_sub(block).max(fence + 1), high),
            None => (high, high),
        };

        *fence = Some(range.1);
        range
    }

    fn tick(&self, state: &mut QuorumState) {
        state.now += 1;

        for server in &mut state.servers {
            server.record.take_if(|(_, end)| *end <= state.now);
            server.restarted_at.take_if(|at| *at + self.restart_wait <= state.now);
        }

        for manager in &mut state.managers {
            if let Phase::Voting { until, .. }
            | Phase::Raising { until, .. }
            | Phase::Holding { until, .. } = manager.phase
                && until <= state.now
            {
                end_attempt(manager);
            }
        }
    }

    fn send(&self, state: &mut QuorumState, manager: usize) -> Option<()> {
        let now = state.now;
        let Caller { expire, extension, attempts, .. } = self.callers[manager];
        let Manager { ended, phase, .. } = &mut state.managers[manager];

        match phase {
            Phase::Idle if *ended < attempts => {
                *phase = Phase::Voting { until: now + expire, granted: 0, low: 0, high: 0 };
            }
            Phase::Holding { renewal: renewal @ None, .. } if extension > 0 => {
                *renewal = Some((now + extension, 0))
            }
            _ => return None,
        }

        Some(())
    }

    fn vote(&self, state: &mut QuorumState, manager: usize, server: usize) -> Option<()> {
        let Caller { expire, block, .. } = self.callers[manager];
        let token = self.current_token(state, manager);

        let record = &mut state.servers[server].record;
        let is_own = record.is_some_and(|(holder, _)| holder == token);
        if record.is_some() && !(is_own && self.takes(Shortcut::VoteSetsExpiry)) {
            return None;
        }

        *record = Some((token, state.now + expire));
        let (least, most) = if block > 0 { self.reserve(state, server, block) } else { (0, 0) };

        let Phase::Voting { until, granted, low, high } = state.managers[manager].phase else {
            return Some(());
        };
        let granted = granted | 1 << server;
        let low = low.max(least);
        let high = high.max(most);
        state.managers[manager].phase = Phase::Voting { until, granted, low, high };

        if granted.count_ones() >= MAJORITY {
            state.managers[manager].phase = Phase::Raising { until, granted, raised: 0, low, high };
            if block == 0 || self.takes(Shortcut::NoRaise) {
                begin_section(state, manager);
            }
        }

        Some(())
    }

    fn raise(&self, state: &mut QuorumState, manager: usize, server: usize) -> Option<()> {
        if !self.holds(state, manager, server) {
            return None;
        }
        let Phase::Raising { raised, high, .. } = &mut state.managers[manager].phase else {
            return None;
        };

        let fence = &mut state.servers[server].fence;
        *fence = (*fence).max(Some(*high));

        *raised |= 1 << server;
        if raised.count_ones() >= MAJORITY {
            begin_section(state, manager);
        }
        Some(())
    }

    fn extend(&self, state: &mut QuorumState, manager: usize, server: usize) -> Option<()> {
        if !self.holds(state, manager, server) {
            return None;
        }
        let Phase::Holding { until, renewal: Some((requested, kept)), .. } =
            &mut state.managers[manager].phase
        else {
            return None;
        };

        let (_, end) = state.servers[server].record.as_mut()?;
        *end = (*end).max(state.now + self.callers[manager].extension);

        *kept |= 1 << server;
        if kept.count_ones() >= MAJORITY {
            *until = (*until).max(*requested);
        }
        Some(())
    }

    fn repair(&self, state: &mut QuorumState, manager: usize, server: usize) -> Option<()> {
        let extension = self.callers[manager].extension;
        let is_holder = matches!(state.managers[manager].phase, Phase::Holding { .. });
        if extension == 0 || !is_holder {
            return None;
        }

        let token = self.current_token(state, manager);
        state.servers[server].record.get_or_insert((token, state.now + extension));
        Some(())
    }

    fn release(&self, state: &mut QuorumState, manager: usize, server: usize) -> Option<()> {
        let Manager { ended, phase, .. } = state.managers[manager];
        let was_not_counted =
            matches!(phase, Phase::Holding { granted, .. } if granted & 1 << server == 0);
        let includes_current = was_not_counted && self.takes(Shortcut::EarlyTakeBack);
        let released = ended + u8::from(includes_current);

        let is_released =
            |holder| (0..released).any(|attempt| self.token(manager, attempt) == holder);
        state.servers[server].record.take_if(|(holder, _)| is_released(*holder))?;
        Some(())
    }
}

fn begin_section(state: &mut QuorumState, manager: usize) {
    let manager = &mut state.managers[manager];
    if let Phase::Raising { until, granted, low, high, .. } = manager.phase {
        manager.phase = Phase::Holding { until, granted, renewal: None };
        manager.has_held = true;

        state.has_fallen |= high > 0 && low <= state.highest;
        state.highest = state.highest.max(high);
    }
}

fn end_attempt(manager: &mut Manager) {
    manager.phase = Phase::Idle;
    manager.ended += 1;
}

impl Model for QuorumModel {
    type State = QuorumState;
    type Action = QuorumAction;

    fn init_states(&self) -> Vec<QuorumState> {
        vec![QuorumState::default()]
    }

    fn actions(&self, state: &QuorumState, actions: &mut Vec<QuorumAction>) {
        use QuorumAction::{End, Extend, Raise, Release, Repair, Restart, Send, Tick, Vote};

        if state.now < self.ticks {
            actions.push(Tick);
        }
        if state.restarts < self.restarts {
            actions.extend((0..SERVERS).map(Restart));
        }

        for (manager, Manager { phase, .. }) in state.managers.iter().enumerate() {
            actions.push(Send(manager));

            let admitted = (0..SERVERS).filter(|server| self.admits(state, manager, *server));
            actions.extend(admitted.clone().map(|server| Release(manager, server)));

            if *phase != Phase::Idle {
                actions.push(End(manager));
                for server in admitted {
                    actions.extend([Vote, Raise, Extend, Repair].map(|step| step(manager, server)));
                }
            }
        }
    }

    fn next_state(&self, last: &QuorumState, action: QuorumAction) -> Option<QuorumState> {
        let mut state = last.clone();

        match action {
            QuorumAction::Tick => self.tick(&mut state),
            QuorumAction::Restart(server) => {
                state.servers[server] =
                    Server { restarted_at: Some(state.now), ..Server::default() };
                state.restarts += 1;
            }
            QuorumAction::Send(manager) => self.send(&mut state, manager)?,
            QuorumAction::Vote(manager, server) => self.vote(&mut state, manager, server)?,
            QuorumAction::Raise(manager, server) => self.raise(&mut state, manager, server)?,
            QuorumAction::Extend(manager, server) => self.extend(&mut state, manager, server)?,
            QuorumAction::Repair(manager, server) => self.repair(&mut state, manager, server)?,
            QuorumAction::End(manager) => end_attempt(&mut state.managers[manager]),
            QuorumAction::Release(manager, server) => self.release(&mut state, manager, server)?,
        }

        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSION, |_, state: &QuorumState| {
                !state.managers.iter().all(|manager| matches!(manager.phase, Phase::Holding { .. }))
            }),
            Property::always(TOKENS_RISE, |_, state: &QuorumState| !state.has_fallen),
            Property::sometimes(BOTH_HOLD, |_, state: &QuorumState| {
                state.managers.iter().all(|manager| manager.has_held)
            }),
        ]
    }
}
