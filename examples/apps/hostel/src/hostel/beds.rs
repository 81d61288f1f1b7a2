//! Takes and frees a bed under the lock of its room, inside the lock of the student.

use cache_lock::cache_lock;

use super::{Hold, Hostel, LOCK_OPTIONS, Result, Step};
use crate::error::HostelError;
use crate::provider::Provider;
use crate::store::Store;

impl<S: Store, P: Provider> Hostel<S, P> {
    /// Adds the student to the room's occupants.
    ///
    /// This write happens under two locks, whose fencing tokens are not comparable. So the order of
    /// the steps matters: raise the room's fence (the inner lock), *then* confirm the student's
    /// token (the outer lock), *then* write. The successor of a stale holder of the student's lock
    /// raises the student's fence, and then always the room's ([`free_bed`](Self::free_bed)). If
    /// the stale holder raises the room's fence after that, its confirmation fails. If it does so
    /// before, its token for the room becomes stale: its write is either rejected, or early enough
    /// to be undone.
    #[cache_lock(
        prefix = "hostel:room", key = "{self.name}:{room}",
        options = LOCK_OPTIONS, bind = lock, with = self.locks
    )]
    pub(super) async fn take_bed(&self, hold: &Hold<'_>, room: u32) -> Result<()> {
        let found = self.store.claim_room(lock, room).await?;
        let found = found.ok_or(HostelError::NoSuchRoom(room))?;
        self.reached(hold, Step::RoomClaimed).await;
        if self.store.confirm_student(hold.lock, hold.student).await?.is_none() {
            return Err(HostelError::NoSuchStudent(hold.student.to_owned()));
        }
        self.reached(hold, Step::Confirmed).await;
        if found.is_full() {
            return Err(HostelError::RoomFull(room));
        }
        self.store.add_occupant(lock, room, hold.student).await?;
        Ok(())
    }

    /// Removes the student from the room's occupants, unless the student's document still points at
    /// this room. The room's fence is raised even if there is nothing to remove: see
    /// [`take_bed`](Self::take_bed).
    #[cache_lock(
        prefix = "hostel:room", key = "{self.name}:{room}",
        options = LOCK_OPTIONS, bind = lock, with = self.locks
    )]
    pub(crate) async fn free_bed(&self, hold: &Hold<'_>, room: u32) -> Result<()> {
        let Some(found) = self.store.claim_room(lock, room).await? else { return Ok(()) };
        self.reached(hold, Step::RoomClaimed).await;
        let student = self.store.confirm_student(hold.lock, hold.student).await?;
        self.reached(hold, Step::Confirmed).await;
        let has_bed_here = student.is_some_and(|student| student.room == Some(room));
        if has_bed_here || !found.occupants.iter().any(|occupant| occupant == hold.student) {
            return Ok(());
        }
        self.store.remove_occupant(lock, room, hold.student).await?;
        Ok(())
    }
}
