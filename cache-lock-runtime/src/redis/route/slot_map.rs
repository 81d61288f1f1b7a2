//! Which node of a cluster owns each slot, as far as the manager knows.
//!
//! Correctness rests on the nodes' redirects, so a stale or partial map only costs a round trip.

use std::{future::ready, mem, sync::Arc};

use tokio::sync::watch;

use crate::{
    redis::{
        node::{address::Address, link::Link, server::Failover},
        wire::cluster::SLOTS,
    },
    store::{BoxFuture, Response},
    types::error::{BackendError, BackendErrorKind},
    util::log,
};

/// Opens the link to a node.
pub(super) type NewLink<'a> = &'a dyn Fn(Address, Arc<dyn Failover>) -> Arc<Link>;

#[derive(Default)]
pub(super) struct SlotMap {
    /// Every node that has been a primary. A link without requests opens no connection.
    primaries: Vec<(Arc<Role>, Arc<Link>)>,
    /// For each slot, the position of its owner in `primaries`. Empty until the first owner is known.
    owners: Vec<Option<u16>>,
}

impl SlotMap {
    pub(super) fn owner(&self, slot: usize) -> Option<&Arc<Link>> {
        Some(&self.primaries[usize::from((*self.owners.get(slot)?)?)].1)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.owners.clear();
    }

    /// Returns the link to a primary, and makes it the owner of these slots.
    pub(super) fn assign(
        &mut self,
        address: Address,
        slots: impl Iterator<Item = usize>,
        new_link: NewLink<'_>,
    ) -> Arc<Link> {
        let known = self.primaries.iter().position(|(role, _)| role.address.is_same(&address));
        let position = known.unwrap_or_else(|| {
            let role =
                Arc::new(Role { address: address.clone(), is_primary: watch::Sender::new(true) });
            self.primaries.push((Arc::clone(&role), new_link(address, role)));
            self.primaries.len() - 1
        });
        for slot in slots {
            self.owners.resize(SLOTS, None);
            self.owners[slot] = u16::try_from(position).ok();
        }
        let (role, link) = &self.primaries[position];
        role.is_primary.send_if_modified(|is_primary| !mem::replace(is_primary, true));
        Arc::clone(link)
    }

    /// Applies a change, and retires the nodes that have lost all of their slots by it. Their replies no longer count, since a
    /// primary that was stopped may go on as if it had not been replaced.
    pub(super) fn change<R>(&mut self, change: impl FnOnce(&mut Self) -> R) -> (R, Retired) {
        let before = self.has_slots();
        let result = change(self);
        let after = self.has_slots();
        let retired = (0..before.len()).filter(|position| before[*position] && !after[*position]);
        let retire = |position: usize| {
            let (role, link) = &self.primaries[position];
            role.is_primary.send_replace(false);
            Arc::clone(link)
        };
        (result, Retired(retired.map(retire).collect()))
    }

    fn has_slots(&self) -> Vec<bool> {
        let mut has_slots = vec![false; self.primaries.len()];
        self.owners.iter().flatten().for_each(|position| has_slots[usize::from(*position)] = true);
        has_slots
    }
}

/// The links of former primaries.
#[must_use]
pub(super) struct Retired(Vec<Arc<Link>>);

impl Retired {
    /// Runs the user's log subscriber, so the map must not be locked.
    pub(super) fn report(self) {
        for link in self.0 {
            log::warn!(server = link.server.name(), "the node no longer has any slots");
            link.wake_retries();
        }
    }
}

/// Whether a node is a primary.
struct Role {
    address: Address,
    is_primary: watch::Sender<bool>,
}

impl Failover for Role {
    fn primary(&self) -> Response<'_, Address> {
        let retired =
            || BackendError::new(BackendErrorKind::Unreachable, "the node is no longer a primary");
        Box::pin(ready(self.is_primary.borrow().then(|| self.address.clone()).ok_or_else(retired)))
    }

    fn moved<'a>(&'a self, _: &'a Address) -> BoxFuture<'a, ()> {
        Box::pin(async {
            drop(self.is_primary.subscribe().wait_for(|is_primary| !is_primary).await)
        })
    }

    fn has_moved(&self, _: &Address) -> bool {
        !*self.is_primary.borrow()
    }

    fn why_unknown(&self) -> Option<BackendError> {
        None
    }
}
