//! The calls for fleet groups.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use super::{Call, milliseconds, script};
use crate::{
    store::groups::{ByParcel, Fleet, Parcel},
    util::clock::Instant,
};

/// The records lie in the lock's slot, and end in `:result`, as no lock's key may.
fn record(fleet: &Fleet, name: &str, kind: &str) -> String {
    fleet.key.result_key_with(format_args!("{name}.{kind}"))
}

fn pointer(fleet: &Fleet) -> String {
    let function = BuildHasherDefault::<DefaultHasher>::new().hash_one(fleet.function);
    record(fleet, &format!("{}.{function:016x}", fleet.name), "open")
}

fn group(fleet: &Fleet, id: &str) -> String {
    record(fleet, id, "group")
}

impl Call {
    pub(crate) fn join_group(fleet: &Fleet, open: Option<&str>, parcel: Parcel<'_>) -> Self {
        let Parcel { id, json, items, most_items, deadline } = parcel;
        let most_items = most_items.min(u32::MAX as usize);

        let mut call = Self::new(&script::GROUP_JOIN, 3);
        call.arg(pointer(fleet)).arg(group(fleet, open.unwrap_or(id))).arg(group(fleet, id));
        call.arg(open.unwrap_or_default()).arg(id).arg(items).arg(most_items);
        call.arg(milliseconds(deadline - Instant::now()).max(1)).arg(json);
        call
    }

    pub(crate) fn renew_group(fleet: &Fleet, id: &str) -> Self {
        let mut call = Self::new(&script::GROUP_RENEW, 1);
        call.arg(group(fleet, id));
        call
    }

    pub(crate) fn take_group(fleet: &Fleet, id: &str) -> Self {
        let mut call = Self::new(&script::GROUP_TAKE, 2);
        call.arg(pointer(fleet)).arg(group(fleet, id)).arg(id);
        call
    }

    pub(crate) fn finish_group(fleet: &Fleet, id: &str, verdict: &ByParcel) -> Self {
        let mut call = Self::new(&script::GROUP_FINISH, 1);
        call.arg(group(fleet, id)).arg(format!("done {id} {}", fleet.key.as_str()));
        for (parcel, outcome) in verdict {
            call.arg(parcel).arg(&outcome[..]);
        }
        call
    }

    pub(crate) fn read_group(
        fleet: &Fleet,
        id: &str,
        parcels: &[String],
        most_bytes: usize,
    ) -> Self {
        let mut call = Self::new(&script::GROUP_READ, 1);
        call.arg(group(fleet, id)).arg(most_bytes).arg(parcels);
        call
    }
}
