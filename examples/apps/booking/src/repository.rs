//! Storage for users and slots, in MongoDB or in memory.

mod local;
mod mongo;

use std::fmt;

use async_trait::async_trait;
use cache_lock::{FenceError, LockGuard};
use time::OffsetDateTime;

pub use self::local::LocalRepository;
pub use self::mongo::MongoRepository;
use crate::domain::{Booking, Day, Email, NetworkMark, Slot, SlotId, User, UserId};

/// Why an operation failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum RepositoryError {
    /// MongoDB failed, or was unreachable. A write may have happened.
    #[error("MongoDB: {}", example_support::reason(.0))]
    Mongo(#[from] mongodb::error::Error),
    /// The fence rejected the write, because a newer holder has written the slot.
    #[error(transparent)]
    Fence(FenceError),
    /// MongoDB did not respond in time: within 5 s, unless it builds an index. A write may have happened.
    #[error("MongoDB did not respond in time")]
    Silent,
    /// A document does not have the expected format.
    #[error("a document of `{collection}` cannot be read: {problem}")]
    Corrupt {
        /// The document's collection.
        collection: &'static str,
        /// What is wrong.
        problem: String,
    },
}

impl From<FenceError> for RepositoryError {
    fn from(error: FenceError) -> Self {
        match error {
            FenceError::MongoDb(error) => Self::Mongo(error),
            // No retry can succeed until the field is repaired.
            FenceError::Stale { problem: Some(problem), .. } => {
                Self::Corrupt { collection: "slots", problem: problem.into() }
            }
            error => Self::Fence(error),
        }
    }
}

/// The result of an operation.
pub type Result<T, E = RepositoryError> = std::result::Result<T, E>;

/// Which slots to list: those of one day or of all days, optionally after a position.
#[derive(Debug, Clone, Default)]
pub struct SlotQuery {
    /// Only the slots of this day.
    pub day: Option<Day>,
    /// After this position (see [`Slot::position`]).
    pub after: Option<(OffsetDateTime, SlotId)>,
    /// The number of slots to skip.
    pub skip: usize,
    /// The maximum number of slots.
    pub limit: usize,
}

/// Users and slots.
///
/// Each operation is atomic, and seen by all that begin after it has returned. One that is dropped,
/// or fails, may have happened.
#[async_trait]
pub trait Repository: Send + Sync + fmt::Debug {
    /// Checks that the repository is usable.
    async fn ping(&self) -> Result<()>;

    /// Adds a user. `false`: the address or the id is taken, and nothing was done.
    async fn insert_user(&self, user: &User) -> Result<bool>;

    /// Replaces the networks from which a user has logged in.
    async fn set_networks(&self, user: UserId, networks: &[NetworkMark]) -> Result<()>;

    /// The user with this address.
    async fn user_by_email(&self, email: &Email) -> Result<Option<User>>;

    /// The user.
    async fn user(&self, id: UserId) -> Result<Option<User>>;

    /// Those of these users that have an account, in any order.
    async fn users(&self, ids: &[UserId]) -> Result<Vec<User>>;

    /// Adds a slot. `false`: the id is taken, and nothing was done.
    async fn insert_slot(&self, slot: &Slot) -> Result<bool>;

    /// Adds slots. A slot whose id is taken is left as it is.
    async fn insert_slots(&self, slots: &[Slot]) -> Result<()>;

    /// The slot.
    async fn slot(&self, id: SlotId) -> Result<Option<Slot>>;

    /// Slots in the order of their [positions](Slot::position).
    async fn slots(&self, query: &SlotQuery) -> Result<Vec<Slot>>;

    /// How many slots of the slot's day stand before it.
    async fn slots_before(&self, slot: &Slot) -> Result<u64>;

    /// The first free slot that starts after a time.
    async fn next_free_slot(&self, after: OffsetDateTime) -> Result<Option<Slot>>;

    /// The slots that a user has booked and that have not ended at `now`, in the order of their
    /// positions, 200 at most.
    async fn slots_of(&self, user: UserId, now: OffsetDateTime) -> Result<Vec<Slot>>;

    /// How many slots of a day a user has booked.
    async fn count_bookings(&self, user: UserId, day: Day) -> Result<u64>;

    /// Raises the slot's fence and returns the slot. This must be a holder's first write.
    async fn claim_slot(&self, lock: &LockGuard, id: SlotId) -> Result<Option<Slot>>;

    /// Books the slot for `booking.user`, if it is free. Returns whether it is. A fenced write.
    async fn book_slot(&self, lock: &LockGuard, id: SlotId, booking: &Booking) -> Result<bool>;

    /// Gives this booking the token of `lock`, so that an earlier cancellation no longer matches it.
    /// Returns `false` if the slot no longer has the booking. A fenced write.
    ///
    /// The default is only safe for a repository whose writes cannot arrive late.
    async fn confirm_booking(&self, _: &LockGuard, _: SlotId, _: &Booking) -> Result<bool> {
        Ok(true)
    }

    /// Deletes the slot, if it is free. Returns whether it was. A fenced write.
    async fn delete_slot(&self, lock: &LockGuard, id: SlotId) -> Result<bool>;

    /// Cancels any booking of `user`. Returns `false` if that user has not booked the slot.
    ///
    /// If this write arrives late, it cancels a newer booking. Prefer
    /// [`cancel_booking`](Self::cancel_booking).
    async fn release_slot(&self, id: SlotId, user: UserId) -> Result<bool>;

    /// Cancels exactly this booking. Returns `false` if the slot no longer has it.
    ///
    /// The default is only safe for a repository whose writes cannot arrive late.
    async fn cancel_booking(&self, id: SlotId, booking: &Booking) -> Result<bool> {
        self.release_slot(id, booking.user).await
    }
}
