//! The implementation of stateright's `Model` for the waiting protocol.

use stateright::{Model, Property};

use crate::{
    action::{self, Action},
    canonical::State,
    config::Config,
    message::Token,
    properties,
    state::{Budget, Claim, Ghost, Health, Inbox, Manager, Phase, Record, Server, World},
    step,
};

/// A model of one server and of several managers whose waiters contend for one key.
#[derive(Clone, Debug)]
pub struct LockModel {
    pub(crate) config: Config,
}

impl LockModel {
    /// Creates the model for `config`.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self { config }
    }

    /// The initial state.
    pub(crate) fn initial(config: &Config) -> World {
        let foreign = Record {
            kept_for: None,
            token: Token::FOREIGN,
            ttl: config.times.cap,
            claim: Claim::Requested,
            marked: false,
        };
        let server = Server {
            lock: config.foreign.then_some(foreign),
            fence: None,
            waiting: Vec::new(),
            waiting_ttl: 0,
            first_is_unclaimed: false,
            next_is_oldest: false,
            time: 10,
            epoch: 0,
        };

        let manager = Manager {
            health: Health::Up,
            connected: true,
            stalled: false,
            inbox: Inbox::Live,
            to_come: config.waiters,
            queue: 0,
            phase: Phase::Idle,
            others: false,
            serial: 0,
            flights: Vec::new(),
            late: Vec::new(),
            unsent: Vec::new(),
            strays: Vec::new(),
            pushes: Vec::new(),
        };
        let managers = vec![manager; usize::from(config.managers)];

        let budget = Budget {
            faults: config.faults,
            cancels: config.cancels,
            renewals: config.renewals,
            yields: config.yields,
            retains: config.retains,
            early_tries: config.early_tries,
            lags: u8::from(config.kinds.lag),
        };

        let ghost = Ghost {
            top: 0,
            used: 0,
            reserved_again: false,
            ahead: false,
            missing: false,
            disordered: false,
            lapsed: false,
            hoarded: false,
            kept: 0,
            kept_too_short: false,
            idle: 0,
        };

        World { server, managers, ghost, budget }
    }

    /// Returns the gap between fencing tokens beyond which all gaps are equivalent.
    pub(crate) fn gap(&self) -> u16 {
        self.config.block + 1
    }
}

impl Model for LockModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { world: Self::initial(&self.config), gap: self.gap() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        action::collect(&self.config, &state.world, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        step::apply(&self.config, &mut state.world, action);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }
}
