//! Which node of a cluster owns each slot, as far as the manager knows.
//!
//! Correctness rests on the nodes' redirects, so a stale or partial map only costs a round trip.

use std::{future::ready, sync::Arc};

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
    /// The nodes that own or import slots, with gaps where nodes were retired. A link without
    /// requests opens no connection.
    primaries: Vec<Option<(Arc<Role>, Arc<Link>)>>,
    /// For each slot, the position of its owner in `primaries`. Empty until the first owner is
    /// known.
    owners: Vec<Option<u16>>,
}

impl SlotMap {
    pub(super) fn owner(&self, slot: usize) -> Option<&Arc<Link>> {
        let position = self.owners.get(slot).copied().flatten()?;
        let (_, link) = self.primaries[usize::from(position)].as_ref()?;
        Some(link)
    }

    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        self.primaries.iter().flatten().map(|(_, link)| Arc::clone(link)).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// Returns the link to a primary, and makes it the owner of these slots.
    pub(super) fn assign(
        &mut self,
        address: Address,
        slots: impl Iterator<Item = usize>,
        new_link: NewLink<'_>,
    ) -> Arc<Link> {
        let first_gap = || self.primaries.iter().position(Option::is_none);
        let position = self.position(&address).or_else(first_gap).unwrap_or(self.primaries.len());
        if position == self.primaries.len() {
            self.primaries.push(None);
        }

        for slot in slots {
            self.owners.resize(SLOTS, None);
            self.owners[slot] = u16::try_from(position).ok();
        }

        let (_, link) = self.primaries[position].get_or_insert_with(|| {
            let role =
                Arc::new(Role { address: address.clone(), is_primary: watch::Sender::new(true) });
            (Arc::clone(&role), new_link(address, role))
        });
        Arc::clone(link)
    }

    /// Applies a change, and retires the nodes that lose all of their slots by it. Their replies no
    /// longer count, since a primary that was paused may resume as if it had not been replaced.
    pub(super) fn change<R>(&mut self, change: impl FnOnce(&mut Self) -> R) -> (R, Retired) {
        let before = self.has_slots();
        let result = change(self);
        let after = self.has_slots();

        let retired =
            self.retire(|position| before.get(position) == Some(&true) && !after[position]);
        (result, retired)
    }

    /// Retires all nodes.
    pub(super) fn clear(&mut self) -> Retired {
        self.owners.clear();
        self.retire(|_| true)
    }

    /// Retires one node, and leaves its slots without an owner.
    pub(super) fn remove(&mut self, address: &Address) -> Retired {
        let removed = self.position(address);
        for owner in &mut self.owners {
            if owner.map(usize::from) == removed {
                *owner = None;
            }
        }

        self.retire(|position| removed == Some(position))
    }

    /// Retires the nodes that were importing a slot and have none.
    pub(super) fn remove_unused(&mut self) -> Retired {
        let has_slots = self.has_slots();
        self.retire(|position| !has_slots[position])
    }

    fn position(&self, address: &Address) -> Option<usize> {
        let is_there = |(role, _): &(Arc<Role>, _)| role.address == *address;
        self.primaries.iter().position(|primary| primary.as_ref().is_some_and(is_there))
    }

    fn retire(&mut self, is_retired: impl Fn(usize) -> bool) -> Retired {
        let mut links = Vec::new();
        for (position, primary) in self.primaries.iter_mut().enumerate() {
            if is_retired(position)
                && let Some((role, link)) = primary.take()
            {
                role.is_primary.send_replace(false);
                links.push(link);
            }
        }

        Retired(links)
    }

    fn has_slots(&self) -> Vec<bool> {
        let mut has_slots = vec![false; self.primaries.len()];
        for position in self.owners.iter().flatten() {
            has_slots[usize::from(*position)] = true;
        }
        has_slots
    }
}

/// The links of former primaries. Each ends its tasks, and is freed with its last request.
#[must_use]
pub(super) struct Retired(Vec<Arc<Link>>);

impl Retired {
    /// Runs the user's log subscriber, so the map must not be locked.
    pub(super) fn report(self) {
        for link in &self.0 {
            log::warn!(server = link.server.name(), "the node no longer has any slots");
        }
        self.wake_retries();
    }

    pub(super) fn wake_retries(self) {
        for link in &self.0 {
            link.wake_retries();
        }
    }
}

/// Whether a node is still a primary. If it becomes one again, it gets a new role and a new link.
struct Role {
    address: Address,
    is_primary: watch::Sender<bool>,
}

impl Failover for Role {
    fn primary(&self) -> Response<'_, Address> {
        let primary = if *self.is_primary.borrow() {
            Ok(self.address.clone())
        } else {
            Err(BackendError::new(BackendErrorKind::Unreachable, "the node is no longer a primary"))
        };
        Box::pin(ready(primary))
    }

    fn moved<'a>(&'a self, _: &'a Address) -> BoxFuture<'a, ()> {
        Box::pin(async {
            drop(self.is_primary.subscribe().wait_for(|is_primary| !is_primary).await)
        })
    }

    fn has_moved(&self, _: &Address) -> bool {
        !*self.is_primary.borrow()
    }
}
