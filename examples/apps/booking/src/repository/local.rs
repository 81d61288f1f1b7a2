use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use cache_lock::{FenceError, LockGuard};
use time::OffsetDateTime;
use uuid::Uuid;

use super::{Repository, Result, SlotQuery};
use crate::domain::{Booking, Day, Email, NetworkMark, Slot, SlotId, User, UserId};

/// Users and slots in the memory of this process; gone with it.
#[derive(Debug, Default)]
pub struct LocalRepository(Mutex<Collections>);

#[derive(Debug, Default)]
struct Collections {
    users: HashMap<UserId, User>,
    ids: HashMap<Email, UserId>,
    slots: HashMap<SlotId, Fenced>,
    order: BTreeSet<(OffsetDateTime, SlotId)>,
}

#[derive(Debug)]
struct Fenced {
    slot: Slot,
    fence: i64,
}

impl LocalRepository {
    /// Creates an empty repository.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn collections(&self) -> MutexGuard<'_, Collections> {
        // Poisoning can be ignored, since no operation leaves a partial update.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Collections {
    /// Raises the slot's fence to the token of `lock` and returns the slot. Fails if the token is
    /// stale.
    fn fenced(&mut self, lock: &LockGuard, id: SlotId) -> Result<Option<&mut Slot>> {
        let Some(fenced) = self.slots.get_mut(&id) else { return Ok(None) };
        let token = lock.token().as_i64();
        if fenced.fence > token {
            return Err(FenceError::stale(lock).into());
        }
        fenced.fence = token;
        Ok(Some(&mut fenced.slot))
    }

    /// Inserts a slot. Returns false if its id is taken.
    fn insert(&mut self, slot: &Slot) -> bool {
        let free = !self.slots.contains_key(&slot.id);
        if free {
            self.order.insert(slot.position());
            self.slots.insert(slot.id, Fenced { slot: slot.clone(), fence: 0 });
        }
        free
    }

    fn in_order(&self) -> impl Iterator<Item = &Slot> {
        self.order.iter().filter_map(|(_, id)| self.slots.get(id)).map(|fenced| &fenced.slot)
    }
}

#[async_trait]
impl Repository for LocalRepository {
    async fn ping(&self) -> Result<()> {
        Ok(())
    }

    async fn insert_user(&self, user: &User) -> Result<bool> {
        let mut all = self.collections();
        if all.ids.contains_key(&user.email) || all.users.contains_key(&user.id) {
            return Ok(false);
        }
        all.ids.insert(user.email.clone(), user.id);
        all.users.insert(user.id, user.clone());
        Ok(true)
    }

    async fn user_by_email(&self, email: &Email) -> Result<Option<User>> {
        let all = self.collections();
        Ok(all.ids.get(email).and_then(|id| all.users.get(id)).cloned())
    }

    async fn user(&self, id: UserId) -> Result<Option<User>> {
        Ok(self.collections().users.get(&id).cloned())
    }

    async fn users(&self, ids: &[UserId]) -> Result<Vec<User>> {
        let all = self.collections();
        Ok(ids.iter().filter_map(|id| all.users.get(id)).cloned().collect())
    }

    async fn set_networks(&self, user: UserId, networks: &[NetworkMark]) -> Result<()> {
        if let Some(user) = self.collections().users.get_mut(&user) {
            user.networks = networks.to_vec();
        }
        Ok(())
    }

    async fn insert_slot(&self, slot: &Slot) -> Result<bool> {
        Ok(self.collections().insert(slot))
    }

    async fn insert_slots(&self, slots: &[Slot]) -> Result<()> {
        let mut all = self.collections();
        for slot in slots {
            all.insert(slot);
        }
        Ok(())
    }

    async fn slot(&self, id: SlotId) -> Result<Option<Slot>> {
        Ok(self.collections().slots.get(&id).map(|fenced| fenced.slot.clone()))
    }

    async fn slots(&self, query: &SlotQuery) -> Result<Vec<Slot>> {
        let all = self.collections();
        let wanted = |slot: &&Slot| {
            query.day.is_none_or(|day| slot.day == day)
                && query.after.is_none_or(|after| slot.position() > after)
        };
        Ok(all.in_order().filter(wanted).skip(query.skip).take(query.limit).cloned().collect())
    }

    async fn slots_before(&self, slot: &Slot) -> Result<u64> {
        let all = self.collections();
        let before = |other: &&Slot| other.day == slot.day && other.position() < slot.position();
        Ok(all.in_order().filter(before).count() as u64)
    }

    async fn next_free_slot(&self, after: OffsetDateTime) -> Result<Option<Slot>> {
        let all = self.collections();
        let later = (Bound::Excluded((after, SlotId(Uuid::max()))), Bound::Unbounded);
        let later = all.order.range(later).filter_map(|(_, id)| all.slots.get(id));
        Ok(later.map(|fenced| &fenced.slot).find(|slot| slot.booking.is_none()).cloned())
    }

    async fn slots_of(&self, user: UserId, now: OffsetDateTime) -> Result<Vec<Slot>> {
        let all = self.collections();
        let his = |slot: &&Slot| slot.is_booked_by(user) && slot.ends > now;
        Ok(all.in_order().filter(his).take(200).cloned().collect())
    }

    async fn count_bookings(&self, user: UserId, day: Day) -> Result<u64> {
        let all = self.collections();
        let his = |slot: &&Slot| slot.day == day && slot.is_booked_by(user);
        Ok(all.in_order().filter(his).count() as u64)
    }

    async fn claim_slot(&self, lock: &LockGuard, id: SlotId) -> Result<Option<Slot>> {
        Ok(self.collections().fenced(lock, id)?.cloned())
    }

    async fn book_slot(&self, lock: &LockGuard, id: SlotId, booking: &Booking) -> Result<bool> {
        let mut all = self.collections();
        let free = all.fenced(lock, id)?.filter(|slot| slot.booking.is_none());
        Ok(free.map(|slot| slot.booking = Some(booking.clone())).is_some())
    }

    async fn confirm_booking(
        &self,
        lock: &LockGuard,
        id: SlotId,
        booking: &Booking,
    ) -> Result<bool> {
        let mut all = self.collections();
        let stored = all.fenced(lock, id)?.and_then(|slot| slot.booking.as_mut());

        match stored {
            Some(stored) if stored.user == booking.user && stored.token == booking.token => {
                stored.token = lock.token().as_i64();
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    async fn delete_slot(&self, lock: &LockGuard, id: SlotId) -> Result<bool> {
        let mut all = self.collections();
        let free = all.fenced(lock, id)?.filter(|slot| slot.booking.is_none());
        let Some(position) = free.map(|slot| slot.position()) else { return Ok(false) };
        all.order.remove(&position);
        all.slots.remove(&id);
        Ok(true)
    }

    async fn release_slot(&self, id: SlotId, user: UserId) -> Result<bool> {
        let mut all = self.collections();
        let booked = all.slots.get_mut(&id).filter(|fenced| fenced.slot.is_booked_by(user));
        Ok(booked.and_then(|fenced| fenced.slot.booking.take()).is_some())
    }

    async fn cancel_booking(&self, id: SlotId, booking: &Booking) -> Result<bool> {
        let mut all = self.collections();
        let Some(fenced) = all.slots.get_mut(&id) else { return Ok(false) };

        let is_same =
            |found: &mut Booking| found.user == booking.user && found.token == booking.token;
        Ok(fenced.slot.booking.take_if(is_same).is_some())
    }
}
