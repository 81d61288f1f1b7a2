//! Writes that are refused once a newer holder has written.

#[cfg(feature = "mongodb")]
mod collection;
mod error;
#[cfg(feature = "mongodb")]
mod fence;
#[cfg(feature = "mongodb")]
mod filter;
#[cfg(feature = "mongodb")]
mod session;
#[cfg(feature = "mongodb")]
mod topology;
#[cfg(feature = "mongodb")]
mod transaction;
#[cfg(feature = "mongodb")]
mod transient;
#[cfg(feature = "mongodb")]
mod write_lock;

pub use self::error::FenceError;
#[cfg(feature = "mongodb")]
pub use self::{collection::FencedCollection, session::FencedSession, transaction::Abort};
