//! The calls that a student makes. Each runs under the lock of that student.

use cache_lock::cache_lock;

use super::{Hold, Hostel, LOCK_OPTIONS, Receipt, Result, Step};
use crate::error::HostelError;
use crate::model::Student;
use crate::provider::Provider;
use crate::store::Store;

impl<S: Store, P: Provider> Hostel<S, P> {
    /// Pays for a bed in `room` and reserves it. `payment` is an idempotency key that the caller
    /// chooses for each intended payment: a call that got no response can be retried with the same
    /// key, without a second charge.
    ///
    /// # Errors
    /// See [`HostelError`]. If it [leaves the outcome open](HostelError::leaves_open), retry with
    /// the same key.
    ///
    /// # Cancel safety
    /// A dropped call may have taken effect, in part or in full. The next holder of the student's
    /// lock, or [`recover`](Self::recover), completes or undoes it.
    #[cache_lock(
        prefix = "hostel:student", key = "{self.name}:{student}",
        options = LOCK_OPTIONS, bind = lock, with = self.locks
    )]
    pub async fn reserve(&self, student: &str, room: u32, payment: &str) -> Result<Receipt> {
        let hold = Hold { student, lock };
        let found = self.begin(&hold).await?;
        if let Some(receipt) = self.replay(&hold, found.as_ref(), room, payment).await? {
            return Ok(receipt);
        }
        match found.as_ref().map(Student::bed) {
            Some(Some(bed)) => Err(HostelError::HasBed { room: bed.room }),
            // A missing student is detected only after the payment, which is then refunded.
            Some(None) | None => self.take(&hold, room, payment, None).await,
        }
    }

    /// Pays for a bed in `room` and takes it, and only then frees and refunds the current bed.
    /// `payment` is as for [`reserve`](Self::reserve).
    ///
    /// # Errors
    /// See [`HostelError`]. Unless it [leaves the outcome open](HostelError::leaves_open), the
    /// student keeps the current bed.
    ///
    /// # Cancel safety
    /// As for [`reserve`](Self::reserve).
    #[cache_lock(
        prefix = "hostel:student", key = "{self.name}:{student}",
        options = LOCK_OPTIONS, bind = lock, with = self.locks
    )]
    pub async fn move_room(&self, student: &str, room: u32, payment: &str) -> Result<Receipt> {
        let hold = Hold { student, lock };
        let found = self.begin(&hold).await?;
        if let Some(receipt) = self.replay(&hold, found.as_ref(), room, payment).await? {
            return Ok(receipt);
        }
        let found = found.ok_or_else(|| HostelError::NoSuchStudent(student.to_owned()))?;
        let bed = found.bed().ok_or(HostelError::NoBed)?;
        if bed.room == room {
            return Err(HostelError::HasBed { room });
        }
        self.take(&hold, room, payment, Some(bed)).await
    }

    /// Frees the student's bed and refunds its payment. Returns the room's number.
    ///
    /// # Errors
    /// See [`HostelError`].
    ///
    /// # Cancel safety
    /// As for [`reserve`](Self::reserve).
    #[cache_lock(
        prefix = "hostel:student", key = "{self.name}:{student}",
        options = LOCK_OPTIONS, bind = lock, with = self.locks
    )]
    pub async fn cancel(&self, student: &str) -> Result<u32> {
        let hold = Hold { student, lock };
        let found = self.begin(&hold).await?;
        let found = found.ok_or_else(|| HostelError::NoSuchStudent(student.to_owned()))?;
        let bed = found.bed().ok_or(HostelError::NoBed)?;
        self.reopen(&hold, bed.payment).await?;
        if !self.store.assign(lock, student, None).await? {
            return Err(HostelError::NoSuchStudent(student.to_owned()));
        }
        self.reached(&hold, Step::Unassigned).await;
        // The cancellation is committed. If a step fails now, the payment stays open for the next
        // holder to settle.
        let _ = self.settle_open(&hold).await;
        Ok(bed.room)
    }
}
