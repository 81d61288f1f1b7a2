//! The records of fleet groups, and the scripts that change them.

use std::collections::BTreeMap;

use super::{Fit, FleetModel, Shortcut};

/// The ID of one `join`, which becomes the ID of its parcel or of its new group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) call: usize,
    pub(super) serial: u8,
}

/// What a group's record stores under a parcel's ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Field {
    /// The parcel's item, which the verdict replaces.
    Item,
    /// The result that the body computed for this call's item.
    ResultOf(usize),
    /// The item reached a body that failed.
    Failure,
}

/// The outcome of each parcel that reached the body.
pub(super) type Verdict = BTreeMap<Id, Field>;

/// A script that changes the records.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Request {
    Join { named: Option<Id>, new: Id },
    Take(Id),
    Finish(Id, Verdict),
}

pub(super) enum JoinReply {
    /// Nothing has changed. The caller may retry with the group that the pointer names.
    Try(Option<Id>),
    Joined(Id),
    Lead,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Group {
    is_finished: bool,
    /// A restored record takes no parcels.
    is_restored: bool,
    fields: BTreeMap<Id, Field>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Server {
    /// The ID of the open group.
    pub(super) pointer: Option<Id>,
    pub(super) groups: BTreeMap<Id, Group>,
}

impl Server {
    pub(super) fn join(
        &mut self,
        model: &FleetModel,
        named: Option<Id>,
        new: Id,
        fit: Fit,
    ) -> JoinReply {
        // A sender that reuses IDs has to overwrite the record of its own earlier group.
        let overwrites = model.takes(Shortcut::JoinReopensGroup) || model.takes(Shortcut::ReusedId);
        let is_taken_back = self.groups.contains_key(&new) && !overwrites;
        if is_taken_back || self.pointer.is_some() && self.pointer != named {
            return JoinReply::Try(self.pointer);
        }

        if let Some(open) = self.pointer
            && let Some(group) = self.groups.get_mut(&open)
            && fit == Fit::Fits
            && !group.is_restored
            && (!group.is_finished || model.takes(Shortcut::FinishedGroupIsJoined))
        {
            group.fields.insert(new, Field::Item);
            return JoinReply::Joined(open);
        }

        self.groups.insert(new, Group::default());
        if fit != Fit::LeavesPointer {
            self.pointer = Some(new);
        }
        JoinReply::Lead
    }

    pub(super) fn restore(&mut self, group: Id) {
        self.groups.insert(group, Group { is_restored: true, ..Group::default() });
    }

    pub(super) fn stall(&mut self, model: &FleetModel) {
        self.groups.retain(|_, group| group.is_finished && !model.takes(Shortcut::ShortVerdict));
    }

    /// Closes the group and returns its parcels, which stay in the record.
    pub(super) fn take(&mut self, group: Id) -> Vec<Id> {
        self.pointer.take_if(|open| *open == group);

        let unfinished = self.groups.get(&group).filter(|group| !group.is_finished);
        unfinished.map_or_else(Vec::new, |group| group.fields.keys().copied().collect())
    }

    /// Writes the whole verdict, even if the record is missing.
    pub(super) fn finish(&mut self, group: Id, verdict: Verdict) {
        self.groups.insert(group, Group { is_finished: true, is_restored: false, fields: verdict });
    }

    /// Returns the group's fields once it is finished.
    pub(super) fn read(&self, group: Id) -> Option<&Verdict> {
        self.groups.get(&group).filter(|group| group.is_finished).map(|group| &group.fields)
    }

    /// Removes a parcel from the open group. Only shortcuts have this script.
    pub(super) fn remove_parcel(&mut self, group: Id, parcel: Id) -> Option<()> {
        let is_open = self.pointer == Some(group);
        let group = self.groups.get_mut(&group).filter(|group| is_open && !group.is_finished)?;

        group.fields.remove(&parcel)?;
        Some(())
    }
}
