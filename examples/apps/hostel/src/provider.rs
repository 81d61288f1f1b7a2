//! The payment provider: another service, with books of its own.
//!
//! It works like a hotel's card terminal: an amount is *authorised* (held on the card), then
//! *captured* (paid) or *refunded* (released, or paid back). Each payment has an idempotency key,
//! so a call whose response was lost can be retried.

use std::future::Future;

use serde::{Deserialize, Serialize};

mod faulty;
mod local;
mod mongo;

pub use faulty::{Faults, FaultyProvider};
pub use local::LocalProvider;
pub use mongo::MongoProvider;

/// Why a call to the provider failed, or may have failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ProviderError {
    /// The bank declined the payment. Nothing was charged, or ever will be under this key.
    #[error("the payment was declined")]
    Declined,
    /// No response arrived. The call may still have been executed.
    #[error("the payment provider did not respond in time")]
    TimedOut,
    /// The payment was refunded, or never authorised, so it cannot be authorised or captured.
    #[error("the payment provider has closed this payment")]
    Closed,
    /// The provider's books cannot be read or written.
    #[error("the payment provider failed: {}", example_support::reason(.0))]
    Books(#[from] mongodb::error::Error),
}

/// Shorthand for the outcome of a call.
pub type Result<T> = std::result::Result<T, ProviderError>;

/// A line in the provider's books.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The idempotency key.
    #[serde(rename = "_id")]
    pub key: String,
    /// The amount in cents, or zero if the payment was refunded before it was authorised.
    #[serde(default)]
    pub amount: i64,
    /// Where the money is.
    pub state: Held,
}

/// Where the money of a payment is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Held {
    /// The amount is held on the student's card.
    Authorised,
    /// The amount was paid to the hostel.
    Captured,
    /// The amount was returned to the student. This state is final.
    Refunded,
}

/// Charges and refunds payments.
///
/// Every call is idempotent.
pub trait Provider: Clone + Send + Sync + 'static {
    /// Holds an amount on the student's card.
    fn authorise(&self, key: &str, amount: i64) -> impl Future<Output = Result<()>> + Send;

    /// Charges the authorised amount.
    fn capture(&self, key: &str) -> impl Future<Output = Result<()>> + Send;

    /// Releases an authorised amount, or pays back a captured one.
    ///
    /// Refunding an unknown key closes that key, so a delayed authorisation is rejected. Otherwise
    /// the caller could not be sure that nothing will be charged.
    fn refund(&self, key: &str) -> impl Future<Output = Result<()>> + Send;

    /// Reads all entries of the books.
    fn books(&self) -> impl Future<Output = Result<Vec<Entry>>> + Send;
}
