//! The hostel's document operations, on MongoDB or in memory.
//!
//! Each operation is atomic on one document only. Those with a `lock` parameter are fenced writes:
//! they fail with [`StoreError::Fence`] if a newer holder has written the document.

use std::future::Future;

use cache_lock::{FenceError, LockGuard};

use crate::model::{Bed, Payment, PaymentState, Room, Student};

mod local;
mod mongo;

pub use local::LocalStore;
pub use mongo::MongoStore;
pub(crate) use mongo::{all, is_duplicate_key};

/// Why an operation failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The database request failed, or its outcome is unknown.
    #[error("MongoDB: {}", example_support::reason(.0))]
    Database(#[from] mongodb::error::Error),
    /// The fence has refused the write.
    #[error(transparent)]
    Fence(FenceError),
    /// The document has been deleted since the holder claimed it.
    #[error("the room or payment has been deleted")]
    Deleted,
}

impl From<FenceError> for StoreError {
    fn from(error: FenceError) -> Self {
        match error {
            FenceError::MongoDb(error) => Self::Database(error),
            error => Self::Fence(error),
        }
    }
}

/// Shorthand for the outcome of an operation.
pub type Result<T> = std::result::Result<T, StoreError>;

/// Storage for rooms, students and payments.
pub trait Store: Clone + Send + Sync + 'static {
    /// Inserts rooms, skipping those whose number exists.
    fn add_rooms(&self, rooms: &[Room]) -> impl Future<Output = Result<()>> + Send;

    /// Inserts students, skipping those that exist.
    fn enrol(&self, students: &[Student]) -> impl Future<Output = Result<()>> + Send;

    /// Removes a student who has no bed. Returns whether the student was removed.
    fn expel(&self, student: &str) -> impl Future<Output = Result<bool>> + Send;

    /// Raises a room's fence and reads the room.
    fn claim_room(
        &self,
        lock: &LockGuard,
        number: u32,
    ) -> impl Future<Output = Result<Option<Room>>> + Send;

    /// Raises a student's fence and reads the student.
    fn claim_student(
        &self,
        lock: &LockGuard,
        id: &str,
    ) -> impl Future<Output = Result<Option<Student>>> + Send;

    /// Reads a student that this holder has claimed. Returns `None` if the student is missing, or
    /// has enrolled again since.
    fn confirm_student(
        &self,
        lock: &LockGuard,
        id: &str,
    ) -> impl Future<Output = Result<Option<Student>>> + Send;

    /// Raises a payment's fence and reads the payment.
    fn claim_payment(
        &self,
        lock: &LockGuard,
        key: &str,
    ) -> impl Future<Output = Result<Option<Payment>>> + Send;

    /// Adds an occupant to a room, unless the room already lists that student.
    fn add_occupant(
        &self,
        lock: &LockGuard,
        number: u32,
        student: &str,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Removes an occupant from a room.
    fn remove_occupant(
        &self,
        lock: &LockGuard,
        number: u32,
        student: &str,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Sets or clears the bed of a student that this holder has claimed. Returns `false` in the
    /// cases where [`confirm_student`](Self::confirm_student) returns `None`.
    fn assign(
        &self,
        lock: &LockGuard,
        student: &str,
        bed: Option<Bed<'_>>,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// Inserts a payment. Returns `false` if its key already exists.
    fn add_payment(&self, payment: &Payment) -> impl Future<Output = Result<bool>> + Send;

    /// Writes a payment's state and whether it is open.
    fn set_payment(
        &self,
        lock: &LockGuard,
        key: &str,
        state: PaymentState,
        open: bool,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Reads a room.
    fn room(&self, number: u32) -> impl Future<Output = Result<Option<Room>>> + Send;

    /// Reads a payment.
    fn payment(&self, key: &str) -> impl Future<Output = Result<Option<Payment>>> + Send;

    /// The open payments of `student`, or of all students for `None`.
    fn open_payments(
        &self,
        student: Option<&str>,
    ) -> impl Future<Output = Result<Vec<Payment>>> + Send;

    /// All rooms, by number.
    fn rooms(&self) -> impl Future<Output = Result<Vec<Room>>> + Send;

    /// All students.
    fn students(&self) -> impl Future<Output = Result<Vec<Student>>> + Send;

    /// All payments.
    fn payments(&self) -> impl Future<Output = Result<Vec<Payment>>> + Send;
}
