//! A model of fleet groups, in which one process runs the items of calls from other processes.
//!
//! The first call opens a group on the server and leads it. Later calls add their items as parcels
//! and become members. The leader takes the parcels, runs them and writes a verdict, in which each
//! member reads its outcome.
//!
//! The model has no lock and no clock. A leader may run or time out at any step, so the properties
//! hold even if two leaders have the lock at once. It has no pushes either, because a push only
//! prompts a read, and a member may read at any step.

mod server;
mod state;

use stateright::{Model, Property};

pub use self::state::FleetState;
use self::{
    server::{Field, Id, Request},
    state::{Call, Outcome, Phase},
};

/// The property that a body receives each item at most once.
pub const AT_MOST_ONCE: &str = "no item runs twice";
/// The property that the item of a call that returns `Contended` never runs, not even later.
pub const REFUSED_NEVER_RUNS: &str = "no item of a refused call runs";
/// The property that a member receives only the outcome of its own item.
pub const OWN_RESULT: &str = "each result reaches its own caller";
/// The property that lost replies, late requests and stalls alone never make a member give up.
///
/// It does not concern the `GroupFailed` that reports a failed body.
pub const NO_NEEDLESS_FAILURE: &str = "no GroupFailed without a crash or data loss";
/// The property that some process can make progress until all calls have ended.
pub const CALLS_END: &str = "no call waits for ever";
/// A property that some state must have, which shows that the model is not stuck.
pub const MEMBER_GETS_RESULT: &str = "a member gets its result";

/// A deliberate deviation from the protocol, for which the checker must find a counterexample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortcut {
    /// A member that gets the lock removes its parcel from the open group and runs it.
    AnyHolderTakesParcels,
    /// A member that times out removes its parcel from the open group and returns `Contended`.
    MemberWithdraws,
    /// A `join` that gets no reply is sent again.
    JoinIsResent,
    /// A call whose `join` gets no reply treats its parcel as returned.
    NoReplyMeansReturned,
    /// A member that finds no record of its group treats its parcel as returned.
    MissingRecordMeansReturned,
    /// A process uses the same ID for each `join`.
    ReusedId,
    /// The verdict of a failed body is empty.
    FailedParcelsAreOmitted,
    /// `join` adds a parcel to a group that already has its verdict.
    FinishedGroupIsJoined,
    /// A call whose `join` gets no reply does not finish the group that the `join` may open.
    NoEmptyVerdict,
    /// `join` opens a group even if the new ID already has a record.
    JoinReopensGroup,
    /// A `finish` that gets no reply is not sent again.
    VerdictIsNotRetried,
    /// A member keeps waiting after the group's record has expired.
    MemberNeverGivesUp,
    /// A renewal does not restore a record that has expired.
    RecordIsNotRestored,
    /// A verdict expires as soon as the record of a silent leader.
    ShortVerdict,
    /// A member's read succeeds, and counts as the leader's silence, while the server refuses writes.
    ReadNeedsNoWrite,
}

/// The configuration.
#[derive(Clone, Copy, Debug)]
pub struct FleetModel {
    /// The number of calls. Each has one item and its own process.
    pub calls: usize,
    /// How many times each call may lead or join a group.
    ///
    /// The protocol posts a call once. A higher number also checks that a process's next `join` is
    /// not confused with its earlier ones.
    pub joins: u8,
    /// The maximum number of faults: lost replies, stalls, crashes, evictions and failovers.
    pub faults: u8,
    /// The shortcut to take.
    pub shortcut: Option<Shortcut>,
}

/// The result of the checks of size and time with which `join` admits a parcel to the open group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    /// The parcel passes all checks.
    Fits,
    /// The group is full, was not renewed recently, or has too late a deadline.
    DoesNotFit,
    /// The parcel does not fit, and its own group is too full to become the open one.
    LeavesPointer,
}

/// How a leader's run of its group ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body {
    /// Each item gets a result.
    Succeeds,
    /// The parcel at this position cannot be decoded and does not run. The others get results.
    Skips(usize),
    /// The body fails after it has received all items.
    Fails,
}

/// One step. Its number is the index of a call, unless the variant says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FleetAction {
    /// A call outside any group gets the lock and runs its item.
    RunLocally(usize),
    /// A call outside any group times out and returns `Contended`.
    Refuse(usize),
    /// A call sends `join` and gets the reply.
    Join(usize, Fit),
    /// A call sends `join` and gets no reply.
    JoinWithoutReply(usize),
    /// A leader renews a record that is missing.
    Restore(usize),
    /// A leader stops waiting for the lock, and prepares an empty verdict.
    TimeOut(usize),
    /// A leader gets the lock and takes the parcels.
    Take(usize),
    /// A leader gets the lock, sends `take` and gets no reply. It runs only its own item.
    TakeWithoutReply(usize),
    /// A leader runs the body and prepares the verdict.
    Run(usize, Body),
    /// The pending verdict at this position is written and confirmed.
    Finish(usize),
    /// The pending verdict at this position is sent and gets no reply.
    FinishWithoutReply(usize),
    /// A member reads its group's verdict.
    Read(usize),
    /// A member returns `GroupFailed`, because the record has expired without a verdict.
    GiveUp(usize),
    /// A member removes its parcel from the open group. Only shortcuts do so.
    RemoveParcel(usize),
    /// The server executes the late request at this position. Only `join` uses the [`Fit`].
    ExecuteLate(usize, Fit),
    /// The pointer to the open group expires.
    ExpirePointer,
    /// The server stalls until the records without a verdict have expired.
    Stall,
    /// The server refuses writes until those records have expired, and this member keeps reading.
    RefuseWrites(usize),
    /// The replica copies the server's data, and receives no later writes.
    Replicate,
    /// The server and the replica swap roles.
    FailOver,
    /// The server evicts the group at this position.
    Evict(usize),
    /// A call's process crashes.
    Crash(usize),
}

impl FleetAction {
    fn is_crash_or_data_loss(self) -> bool {
        matches!(self, Self::Crash(_) | Self::FailOver | Self::Evict(_))
    }

    fn is_fault(self) -> bool {
        self.is_crash_or_data_loss()
            || matches!(
                self,
                Self::Stall
                    | Self::RefuseWrites(_)
                    | Self::JoinWithoutReply(_)
                    | Self::TakeWithoutReply(_)
                    | Self::FinishWithoutReply(_)
            )
    }

    /// Whether a live process is certain to take this step or another such step.
    ///
    /// A run has finitely many of these steps, so all calls end unless a state has none.
    fn is_progress(self) -> bool {
        use FleetAction::{Finish, GiveUp, Join, Read, Refuse, Run, TimeOut};
        matches!(
            self,
            Refuse(_) | Join(..) | TimeOut(_) | Run(..) | Finish(_) | Read(_) | GiveUp(_)
        )
    }
}

impl FleetModel {
    fn takes(&self, shortcut: Shortcut) -> bool {
        self.shortcut == Some(shortcut)
    }

    fn call_actions(&self, state: &FleetState, call: usize, actions: &mut Vec<FleetAction>) {
        use FleetAction::{
            Crash, Join, JoinWithoutReply, Refuse, Run, RunLocally, Take, TakeWithoutReply, TimeOut,
        };

        let Call { phase, joins, .. } = &state.calls[call];
        let join = [
            Join(call, Fit::Fits),
            Join(call, Fit::DoesNotFit),
            Join(call, Fit::LeavesPointer),
            JoinWithoutReply(call),
        ];

        match phase {
            Phase::Unposted | Phase::Redirected(_) => {
                actions.extend([RunLocally(call), Refuse(call)]);
                // Even the shortcut reuses an ID only after its verdict has been confirmed.
                let id_is_in_use =
                    self.takes(Shortcut::ReusedId) && state.has_pending_verdict(call);
                if *joins < self.joins && !id_is_in_use {
                    actions.extend(join);
                }
            }
            Phase::Resending(_) => actions.extend(join),
            Phase::Leading(_) => {
                actions.extend([TimeOut(call), Take(call), TakeWithoutReply(call)])
            }
            Phase::Running { parcels, .. } => {
                actions.extend([Run(call, Body::Succeeds), Run(call, Body::Fails)]);
                actions.extend((0..parcels.len()).map(|parcel| Run(call, Body::Skips(parcel))));
            }
            Phase::Member { group, .. } => self.member_actions(state, call, *group, actions),
            Phase::Ended(_) => {}
        }

        if let Phase::Leading(group) | Phase::Running { group, .. } = phase
            && !state.server.groups.contains_key(group)
            && !self.takes(Shortcut::RecordIsNotRestored)
        {
            actions.push(FleetAction::Restore(call));
        }

        // The crash of any other process looks like a refusal to the rest of the fleet.
        if matches!(phase, Phase::Leading(_) | Phase::Running { .. } | Phase::Member { .. })
            || state.has_pending_verdict(call)
        {
            actions.push(Crash(call));
        }
    }

    fn member_actions(
        &self,
        state: &FleetState,
        call: usize,
        group: Id,
        actions: &mut Vec<FleetAction>,
    ) {
        let is_missing = !state.server.groups.contains_key(&group);
        if state.server.read(group).is_some()
            || is_missing && self.takes(Shortcut::MissingRecordMeansReturned)
        {
            actions.push(FleetAction::Read(call));
            return;
        }

        actions.push(FleetAction::RefuseWrites(call));

        // The model assumes that a live leader reaches the server in time if its members do.
        let stays_missing = is_missing && self.takes(Shortcut::RecordIsNotRestored);
        let expires = stays_missing || !state.expects_verdict(group);
        if expires && !self.takes(Shortcut::MemberNeverGivesUp) {
            actions.push(FleetAction::GiveUp(call));
        }

        if self.takes(Shortcut::AnyHolderTakesParcels) || self.takes(Shortcut::MemberWithdraws) {
            actions.push(FleetAction::RemoveParcel(call));
        }
    }

    fn can_progress(&self, state: &FleetState) -> bool {
        let mut actions = Vec::new();
        self.actions(state, &mut actions);
        actions.into_iter().any(FleetAction::is_progress)
    }
}

impl Model for FleetModel {
    type State = FleetState;
    type Action = FleetAction;

    fn init_states(&self) -> Vec<FleetState> {
        let calls = vec![Call::default(); self.calls];
        vec![FleetState { calls, faults_left: self.faults, ..FleetState::default() }]
    }

    fn actions(&self, state: &FleetState, actions: &mut Vec<FleetAction>) {
        use FleetAction::{
            Evict, ExecuteLate, ExpirePointer, FailOver, Finish, FinishWithoutReply, Replicate,
        };

        // Calls that have not started are interchangeable, so only the first of them may start.
        let is_new = |call: &usize| state.calls[*call] == Call::default();
        let first_new = (0..self.calls).find(is_new);
        for call in (0..self.calls).filter(|call| !is_new(call)).chain(first_new) {
            self.call_actions(state, call, actions);
        }

        for position in 0..state.pending.len() {
            actions.extend([Finish(position), FinishWithoutReply(position)]);
        }

        for (position, request) in state.late.iter().enumerate() {
            actions.push(ExecuteLate(position, Fit::Fits));
            if matches!(request, Request::Join { .. }) {
                actions.push(ExecuteLate(position, Fit::DoesNotFit));
                actions.push(ExecuteLate(position, Fit::LeavesPointer));
            }
        }

        if state.server.pointer.is_some() {
            actions.push(ExpirePointer);
        }

        if state.faults_left == 0 {
            actions.retain(|action| !action.is_fault());
            return;
        }

        actions.push(FleetAction::Stall);
        actions.extend((0..state.server.groups.len()).map(Evict));
        match &state.replica {
            None => actions.push(Replicate),
            Some(replica) if *replica != state.server => actions.push(FailOver),
            Some(_) => {}
        }
    }

    fn next_state(&self, last: &FleetState, action: FleetAction) -> Option<FleetState> {
        let mut state = last.clone();
        state.apply(self, action)?;
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        /// The index, the outcome and the number of runs of each call that has ended.
        fn ended(state: &FleetState) -> impl Iterator<Item = (usize, Outcome, u8)> {
            state.calls.iter().enumerate().filter_map(|(index, call)| match call.phase {
                Phase::Ended(outcome) => Some((index, outcome, call.runs)),
                _ => None,
            })
        }

        vec![
            Property::always(AT_MOST_ONCE, |_, state: &FleetState| {
                state.calls.iter().all(|call| call.runs <= 1)
            }),
            Property::always(REFUSED_NEVER_RUNS, |_, state| {
                ended(state).all(|(_, outcome, runs)| outcome != Outcome::Refused || runs == 0)
            }),
            Property::always(OWN_RESULT, |_, state| {
                ended(state).all(|(call, outcome, runs)| match outcome {
                    Outcome::Received(Field::Item) => false,
                    Outcome::Received(Field::ResultOf(owner)) => owner == call && runs > 0,
                    Outcome::Received(Field::Failure) => runs > 0,
                    _ => true,
                })
            }),
            Property::always(NO_NEEDLESS_FAILURE, |_, state: &FleetState| {
                state.has_crashed_or_lost_data
                    || ended(state).all(|(_, outcome, _)| outcome != Outcome::GaveUp)
            }),
            Property::always(CALLS_END, |model: &Self, state| {
                ended(state).count() == model.calls || model.can_progress(state)
            }),
            Property::sometimes(MEMBER_GETS_RESULT, |_, state| {
                ended(state)
                    .any(|(call, outcome, _)| outcome == Outcome::Received(Field::ResultOf(call)))
            }),
        ]
    }
}
