//! Random walks through the model, for testing the implementation of the protocol.
//!
//! A replay test applies each step's action to the real code, and compares the result with the
//! step's recorded effects.

use rand::{SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use stateright::{Expectation, Model};

use crate::{
    action::Action,
    canonical::State,
    config::Config,
    message::{Push, Request},
    model::LockModel,
    state::{Manager, World},
    step,
    view::{ServedView, View},
};

/// One step of a walk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The action, which also names the affected manager.
    pub action: Action,
    /// The push that was read or lost.
    pub push: Option<Push>,
    /// The requests that the manager sent in this step, in order.
    pub sent: Vec<Request>,
    /// The releases and forgets that the manager queued for its next connection.
    pub kept: Vec<Request>,
    /// The request whose reply was read.
    pub completed: Option<Request>,
    /// The request that the server executed. Its reply is read in a later step, in the order of the
    /// connection, or is lost.
    pub served: Option<ServedView>,
    /// The section that began.
    pub began: Option<SectionView>,
    /// The whole state after the step.
    pub after: View,
}

/// A section that began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SectionView {
    /// The index of the manager that runs the section.
    pub manager: u8,
    /// The section's fencing token, on the model's scale, if it needs one.
    pub fencing_token: Option<u16>,
}

/// An iterator over the steps of a random walk.
///
/// It ends after the requested number of steps, or earlier if no action is enabled. That can happen
/// because the [`Config`] bounds the sections and faults.
#[derive(Clone, Debug)]
pub struct Trace {
    model: LockModel,
    world: World,
    random: ChaCha8Rng,
    left: usize,
}

/// Returns a random walk of at most `steps` steps. The same `seed` always gives the same walk.
///
/// Ordinary steps are much more likely than faults. Walks are longest if `config` has many waiters.
///
/// ```
/// use lock_model::{Config, trace};
///
/// let config = Config { waiters: 10, faults: 0, ..Config::default() };
/// let mut walk = trace(config, 7, 200);
/// assert!(walk.view().waiting.is_empty());
/// for step in walk.by_ref() {
///     println!("{:?}: sends {:?}", step.action, step.sent);
/// }
/// assert!(walk.violated().is_empty());
/// ```
#[must_use]
pub fn trace(config: Config, seed: u64, steps: usize) -> Trace {
    let world = LockModel::initial(&config);
    Trace {
        model: LockModel::new(config),
        world,
        random: ChaCha8Rng::seed_from_u64(seed),
        left: steps,
    }
}

impl Trace {
    /// Returns the current state.
    #[must_use]
    pub fn view(&self) -> View {
        View::from(&self.world)
    }

    /// Returns the names of the properties that the current state violates.
    #[must_use]
    pub fn violated(&self) -> Vec<&'static str> {
        let state = State { world: self.world.clone(), gap: self.model.gap() };
        let properties = self.model.properties().into_iter();
        properties
            .filter(|property| property.expectation == Expectation::Always)
            .filter(|property| !(property.condition)(&self.model, &state))
            .map(|property| property.name)
            .collect()
    }
}

impl Iterator for Trace {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        self.left = self.left.checked_sub(1)?;

        let mut actions = Vec::new();
        crate::action::collect(&self.model.config, &self.world, &mut actions);
        let action = *actions.choose_weighted(&mut self.random, weight).ok()?;

        let before = self.world.clone();
        let effects = step::apply(&self.model.config, &mut self.world, action);

        let mut step = Step {
            action,
            push: None,
            sent: Vec::new(),
            kept: Vec::new(),
            completed: None,
            served: effects.served.map(|served| ServedView::new(served, &self.world)),
            began: None,
            after: View::from(&self.world),
        };

        if let Some(manager) = action.manager() {
            let of = |world: &World| world.managers[usize::from(manager)].clone();
            record_manager(&mut step, &of(&before), &of(&self.world));
            step.began = effects
                .section
                .map(|section| SectionView { manager, fencing_token: section.fencing_token });
        }

        Some(step)
    }
}

/// Records what the manager read and sent in the step.
fn record_manager(step: &mut Step, before: &Manager, after: &Manager) {
    let mut known = before.flights.len();
    match step.action {
        Action::Reply(_) => {
            step.completed = before.flights.first().map(|flight| flight.request);
            known -= 1;
        }
        Action::Push(_, push) | Action::LosePush(_, push) => {
            step.push = before.pushes.get(push).copied();
        }
        _ => {}
    }

    step.sent = after.flights.iter().skip(known).map(|flight| flight.request).collect();
    step.kept = after.unsent.iter().skip(before.unsent.len()).copied().collect();
}

/// Returns the action's probability, relative to the other enabled actions.
fn weight(action: &Action) -> u32 {
    match action {
        Action::Serve(_) | Action::Reply(_) | Action::Push(..) | Action::Timer(_) => 40,
        Action::Tick | Action::Lose(_) => 40,
        Action::HandOver(_) | Action::End(_) | Action::Retain(_) => 20,
        Action::Reconnect(_) | Action::Resume(_) | Action::Flow(_) | Action::Overtake(_) => 20,
        Action::ServeLate(_) | Action::ForgetAgain(_) | Action::DropInbox(_) => 10,
        Action::Arrive(_) => 8,
        Action::Yield(_) | Action::Renew(_) => 6,
        Action::SlowTick | Action::LagTick(_) => 4,
        Action::Age => 20,
        Action::Cancel(_) | Action::TryEarly(_) | Action::ForeignEnds | Action::LosePush(..) => 3,
        Action::Cut(..) | Action::Pause(_) | Action::Stall(_) | Action::Flush => 2,
        Action::Crash(..) => 1,
    }
}
