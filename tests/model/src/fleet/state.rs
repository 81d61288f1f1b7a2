//! The state of the fleet model, and how each action changes it.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Body, Fit, FleetAction, FleetModel, Shortcut,
    server::{Field, Id, JoinReply, Request, Server, Verdict},
};

/// The server, the calls and the requests between them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FleetState {
    pub(super) server: Server,
    /// The data that a failover switches to.
    pub(super) replica: Option<Server>,
    pub(super) calls: Vec<Call>,
    /// The verdicts that their processes will send until the server confirms them, by group.
    pub(super) pending: BTreeMap<Id, Verdict>,
    /// The requests that got no reply, and that the server may still execute.
    pub(super) late: BTreeSet<Request>,
    pub(super) faults_left: u8,
    pub(super) has_crashed_or_lost_data: bool,
}

/// One call with one item, in a process of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Call {
    pub(super) phase: Phase,
    /// How many IDs it has used.
    pub(super) joins: u8,
    /// How many times a body has received its item.
    pub(super) runs: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    /// The call is in no group, and knows of none.
    #[default]
    Unposted,
    /// A *try* reply has named this group.
    Redirected(Id),
    /// The call is about to repeat a `join` that got no reply. Only a shortcut does so.
    Resending(Option<Id>),
    /// The leader of this group waits for the lock.
    Leading(Id),
    /// The leader has the lock, and has taken these parcels.
    Running {
        group: Id,
        parcels: Vec<Id>,
    },
    /// A member waits for the group's verdict.
    Member {
        group: Id,
        parcel: Id,
    },
    Ended(Outcome),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    /// The call's own process ran the item, and the body succeeded or failed.
    RanHere,
    /// The member read this field in a verdict. A failure makes it return `GroupFailed`.
    Received(Field),
    /// The call returned `Contended`, which promises that its item never runs.
    Refused,
    /// The member saw no verdict before the record expired, and returned `GroupFailed`.
    GaveUp,
    Crashed,
}

impl FleetState {
    /// Whether the group's leader is still at work, or a process is about to write its verdict.
    pub(super) fn expects_verdict(&self, group: Id) -> bool {
        self.pending.contains_key(&group)
            || matches!(
                self.calls[group.call].phase,
                Phase::Leading(led) | Phase::Running { group: led, .. } if led == group
            )
    }

    pub(super) fn has_pending_verdict(&self, call: usize) -> bool {
        self.pending.keys().any(|group| group.call == call)
    }

    /// Returns `None` if the action is impossible in this state.
    pub(super) fn apply(&mut self, model: &FleetModel, action: FleetAction) -> Option<()> {
        match action {
            FleetAction::RunLocally(call) => self.run_here(call),
            FleetAction::Refuse(call) => self.end(call, Outcome::Refused),
            FleetAction::Join(call, fit) => self.join(model, call, fit),
            FleetAction::JoinWithoutReply(call) => self.join_without_reply(model, call),
            FleetAction::Restore(call) => {
                let group = self.led_group(call)?;
                self.server.restore(group);
            }
            FleetAction::Stall => self.server.stall(model),
            FleetAction::RefuseWrites(member) => {
                self.server.stall(model);
                if model.takes(Shortcut::ReadNeedsNoWrite) {
                    self.calls[member].phase = Phase::Ended(Outcome::GaveUp);
                }
            }
            FleetAction::TimeOut(call) => {
                let group = self.led_group(call)?;
                self.pending.insert(group, Verdict::new());
                self.calls[call].phase = Phase::Unposted;
            }
            FleetAction::Take(call) => {
                let group = self.led_group(call)?;
                let parcels = self.server.take(group);
                self.calls[call].phase = Phase::Running { group, parcels };
            }
            FleetAction::TakeWithoutReply(call) => {
                let group = self.led_group(call)?;
                self.late.insert(Request::Take(group));
                self.calls[call].phase = Phase::Running { group, parcels: Vec::new() };
            }
            FleetAction::Run(call, body) => self.run_group(model, call, body)?,
            FleetAction::Finish(position) => {
                let group = *self.pending.keys().nth(position)?;
                let verdict = self.pending.remove(&group)?;
                self.server.finish(group, verdict);
            }
            FleetAction::FinishWithoutReply(position) => {
                let (&group, verdict) = self.pending.iter().nth(position)?;
                self.late.insert(Request::Finish(group, verdict.clone()));
                if model.takes(Shortcut::VerdictIsNotRetried) {
                    self.pending.remove(&group);
                }
            }
            FleetAction::Read(call) => self.read(call)?,
            FleetAction::GiveUp(call) => self.end(call, Outcome::GaveUp),
            FleetAction::RemoveParcel(call) => self.remove_parcel(model, call)?,
            FleetAction::ExecuteLate(position, fit) => self.execute_late(model, position, fit)?,
            FleetAction::ExpirePointer => self.server.pointer = None,
            FleetAction::Replicate => self.replica = Some(self.server.clone()),
            FleetAction::FailOver => std::mem::swap(&mut self.server, self.replica.as_mut()?),
            FleetAction::Evict(position) => {
                let group = *self.server.groups.keys().nth(position)?;
                self.server.groups.remove(&group);
            }
            FleetAction::Crash(call) => {
                self.pending.retain(|group, _| group.call != call);
                if !matches!(self.calls[call].phase, Phase::Ended(_)) {
                    self.end(call, Outcome::Crashed);
                }
            }
        }

        self.has_crashed_or_lost_data |= action.is_crash_or_data_loss();
        if action.is_fault() {
            self.faults_left -= 1;
        }
        if self.faults_left == 0 {
            // No failover can follow, so states that differ only in the replica are equivalent.
            self.replica = None;
        }

        Some(())
    }

    fn end(&mut self, call: usize, outcome: Outcome) {
        self.calls[call].phase = Phase::Ended(outcome);
    }

    fn run_here(&mut self, call: usize) {
        self.calls[call].runs += 1;
        self.end(call, Outcome::RanHere);
    }

    fn led_group(&self, call: usize) -> Option<Id> {
        match self.calls[call].phase {
            Phase::Leading(group) | Phase::Running { group, .. } => Some(group),
            _ => None,
        }
    }

    /// Returns the group that the call's next `join` names, and the new ID of that `join`.
    fn join_arguments(&self, model: &FleetModel, call: usize) -> (Option<Id>, Id) {
        let named = match self.calls[call].phase {
            Phase::Redirected(group) => Some(group),
            Phase::Resending(named) => named,
            _ => None,
        };
        let serial = if model.takes(Shortcut::ReusedId) { 0 } else { self.calls[call].joins };
        (named, Id { call, serial })
    }

    fn join(&mut self, model: &FleetModel, call: usize, fit: Fit) {
        let (named, new) = self.join_arguments(model, call);
        let reply = self.server.join(model, named, new, fit);

        let call = &mut self.calls[call];
        // A *try* does not store its ID, so the model need not count that ID as used.
        if !matches!(reply, JoinReply::Try(_)) {
            call.joins += 1;
        }
        call.phase = match reply {
            JoinReply::Try(open) => open.map_or(Phase::Unposted, Phase::Redirected),
            JoinReply::Joined(group) => Phase::Member { group, parcel: new },
            JoinReply::Lead => Phase::Leading(new),
        };
    }

    /// The `join` may add a parcel or open a group at any later time, so the call allows for both.
    fn join_without_reply(&mut self, model: &FleetModel, call: usize) {
        let (named, new) = self.join_arguments(model, call);
        self.late.insert(Request::Join { named, new });

        let call = &mut self.calls[call];
        if model.takes(Shortcut::JoinIsResent) {
            call.phase = Phase::Resending(named);
            return;
        }

        call.joins += 1;
        call.phase = match named {
            Some(group) if !model.takes(Shortcut::NoReplyMeansReturned) => {
                Phase::Member { group, parcel: new }
            }
            _ => Phase::Unposted,
        };

        if !model.takes(Shortcut::NoEmptyVerdict) {
            self.pending.insert(new, Verdict::new());
        }
    }

    fn run_group(&mut self, model: &FleetModel, leader: usize, body: Body) -> Option<()> {
        let Phase::Running { group, mut parcels } = self.calls[leader].phase.clone() else {
            return None;
        };
        if let Body::Skips(position) = body {
            parcels.remove(position);
        }

        self.run_here(leader);
        let mut verdict = Verdict::new();
        for parcel in parcels {
            self.calls[parcel.call].runs += 1;
            if body != Body::Fails {
                verdict.insert(parcel, Field::ResultOf(parcel.call));
            } else if !model.takes(Shortcut::FailedParcelsAreOmitted) {
                verdict.insert(parcel, Field::Failure);
            }
        }

        self.pending.insert(group, verdict);
        Some(())
    }

    /// A parcel without an outcome is returned, and its call is free to go local.
    fn read(&mut self, call: usize) -> Option<()> {
        let Phase::Member { group, parcel } = self.calls[call].phase else { return None };
        let field = self.server.read(group).and_then(|verdict| verdict.get(&parcel));

        self.calls[call].phase = match field {
            Some(field) => Phase::Ended(Outcome::Received(*field)),
            None => Phase::Unposted,
        };
        Some(())
    }

    fn remove_parcel(&mut self, model: &FleetModel, call: usize) -> Option<()> {
        let Phase::Member { group, parcel } = self.calls[call].phase else { return None };
        self.server.remove_parcel(group, parcel)?;

        if model.takes(Shortcut::AnyHolderTakesParcels) {
            self.run_here(call);
        } else {
            self.end(call, Outcome::Refused);
        }
        Some(())
    }

    /// The link resends `take` and `finish`, so they stay in `late`. A `join` is executed only
    /// once.
    fn execute_late(&mut self, model: &FleetModel, position: usize, fit: Fit) -> Option<()> {
        let request = self.late.iter().nth(position)?.clone();
        match request {
            Request::Join { named, new } => {
                self.late.remove(&request);
                self.server.join(model, named, new, fit);
            }
            Request::Take(group) => {
                self.server.take(group);
            }
            Request::Finish(group, verdict) => self.server.finish(group, verdict),
        }

        Some(())
    }
}
