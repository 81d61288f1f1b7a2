//! The errors of a student's calls.

use cache_lock::LockError;

use crate::provider::ProviderError;
use crate::store::StoreError;

/// Why a reservation, a move or a cancellation failed. Unless [`leaves_open`](Self::leaves_open) is
/// true, this call has changed no bed, and its payment is refunded, at the latest by the next
/// recovery. An error says nothing about an earlier call with the same key.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum HostelError {
    /// There is no such room.
    #[error("there is no room {0}")]
    NoSuchRoom(u32),
    /// There is no such student.
    #[error("there is no student {0:?}")]
    NoSuchStudent(String),
    /// Every bed of the room is taken.
    #[error("room {0} is full")]
    RoomFull(u32),
    /// The student already has a bed.
    #[error("the student has a bed in room {room}")]
    HasBed {
        /// The room of that bed.
        room: u32,
    },
    /// The student has no bed to cancel or move from.
    #[error("the student has no bed")]
    NoBed,
    /// The payment of this key was refunded; another attempt needs another key.
    #[error("payment {0:?} was refunded; use a new key to try again")]
    Refunded(String),
    /// The key was already used for a payment of another student or another room.
    #[error("payment key {0:?} was used for something else; use a new key")]
    KeyUsed(String),
    /// The provider declined the payment, or did not respond.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// A lock was not acquired, or was lost during the call.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The payment of an earlier call could not be settled, so that call's outcome is still unknown.
    #[error("an earlier payment is still open: {0}")]
    Unsettled(Box<Self>),
}

impl HostelError {
    /// Whether the call's outcome is unknown. The call may have taken full effect. The next holder
    /// or [`recover`](crate::hostel::Hostel::recover) settles anything that it left half done.
    #[must_use]
    pub fn leaves_open(&self) -> bool {
        match self {
            Self::Lock(error) => error.is_lost(),
            Self::Provider(ProviderError::TimedOut | ProviderError::Books(_)) => true,
            Self::Store(_) | Self::Unsettled(_) => true,
            _ => false,
        }
    }

    /// Describes the error without the student, so that equal failures can be counted together.
    #[must_use]
    pub fn label(&self) -> String {
        match self {
            Self::NoSuchRoom(_) => "room missing".to_owned(),
            Self::NoSuchStudent(_) => "student missing".to_owned(),
            Self::RoomFull(_) => "room full".to_owned(),
            Self::HasBed { .. } => "has a bed already".to_owned(),
            Self::NoBed => "has no bed".to_owned(),
            Self::Refunded(_) => "key was refunded before".to_owned(),
            Self::KeyUsed(_) => "key was used before".to_owned(),
            Self::Provider(ProviderError::Declined) => "payment declined".to_owned(),
            Self::Provider(ProviderError::TimedOut) => "payment timed out".to_owned(),
            Self::Provider(error) => error.to_string(),
            Self::Lock(LockError::Contended { .. }) => "lock busy".to_owned(),
            Self::Lock(LockError::Lost { reason, .. }) => format!("lock lost: {reason}"),
            Self::Lock(LockError::Backend { source, .. }) => format!("no lock: {source}"),
            Self::Lock(error) => error.to_string(),
            Self::Store(StoreError::Fence(_)) => "refused by the fence".to_owned(),
            Self::Store(error) => error.to_string(),
            Self::Unsettled(error) => format!("not settled: {}", error.label()),
        }
    }
}
