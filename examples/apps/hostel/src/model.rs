//! The hostel's documents: one per room, per student and per payment.

use serde::{Deserialize, Serialize};

/// A document of the collection `rooms`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// The number on the door, unique.
    pub number: u32,
    /// The number of beds.
    pub capacity: u32,
    /// What a bed costs, in cents.
    pub price: i64,
    /// The students who have a bed here. This is a set of names rather than a count, so that adding
    /// and removing are idempotent.
    pub occupants: Vec<String>,
    /// The fencing token of the last holder of this room's lock.
    pub fence: i64,
}

impl Room {
    /// A room in which every bed is free.
    #[must_use]
    pub fn new(number: u32, capacity: u32, price: i64) -> Self {
        Self { number, capacity, price, occupants: Vec::new(), fence: 0 }
    }

    /// Whether every bed is taken.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.occupants.len() >= self.capacity as usize
    }
}

/// A document of the collection `students`. It is the source of truth for a student's bed and its
/// payment, and rooms and payments are brought into line with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Student {
    /// The student's name, unique.
    #[serde(rename = "_id")]
    pub id: String,
    /// The room, if the student has a bed.
    pub room: Option<u32>,
    /// The payment for that bed.
    pub payment: Option<String>,
    /// The fencing token of the last holder of this student's lock.
    pub fence: i64,
}

impl Student {
    /// A student without a bed.
    #[must_use]
    pub fn new(id: String) -> Self {
        Self { id, room: None, payment: None, fence: 0 }
    }

    /// The bed, if there is one.
    #[must_use]
    pub fn bed(&self) -> Option<Bed<'_>> {
        Some(Bed { room: self.room?, payment: self.payment.as_deref()? })
    }
}

/// A bed that is paid for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bed<'a> {
    /// Its room.
    pub room: u32,
    /// The idempotency key of its payment.
    pub payment: &'a str,
}

/// A document of the collection `payments`. It is inserted before the provider is called, so every
/// charge has a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payment {
    /// The idempotency key, which the caller chooses and the provider uses too.
    #[serde(rename = "_id")]
    pub key: String,
    /// The student who pays.
    pub student: String,
    /// The room of the bed that is paid for.
    pub room: u32,
    /// What it costs, in cents.
    pub price: i64,
    /// The payment's progress.
    pub state: PaymentState,
    /// Whether work may be left: the state, the room and the provider may disagree with the
    /// student's document. The next holder of the student's lock settles an open payment.
    pub open: bool,
    /// The fencing token of the last holder of the student's lock that wrote this payment.
    pub fence: i64,
}

/// The progress of a payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PaymentState {
    /// The payment is recorded, and its state at the provider is unknown.
    Requested,
    /// The provider holds the money. A bed may have been taken for it.
    Authorised,
    /// The student has the bed, and the hostel the money.
    Captured,
    /// The student has no bed for it, and pays nothing.
    Refunded,
}

impl PaymentState {
    /// The name that is stored in the document.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Requested => "requested",
            Self::Authorised => "authorised",
            Self::Captured => "captured",
            Self::Refunded => "refunded",
        }
    }
}
