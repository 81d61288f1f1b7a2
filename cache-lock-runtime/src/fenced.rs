//! Writes that are refused once a newer holder has written.

#[cfg(feature = "mongodb")]
mod collection;
#[cfg(feature = "mongodb")]
mod debug_field;
mod error;
#[cfg(feature = "mongodb")]
mod fence;
#[cfg(feature = "mongodb")]
mod filter;
#[cfg(feature = "mongodb")]
mod observed;
#[cfg(feature = "mongodb")]
mod outage;
#[cfg(feature = "mongodb")]
mod own_session;
#[cfg(feature = "mongodb")]
mod path;
#[cfg(feature = "mongodb")]
mod session;
#[cfg(feature = "mongodb")]
mod shard_key;
#[cfg(feature = "mongodb")]
mod topology;
#[cfg(feature = "mongodb")]
mod transaction;
#[cfg(feature = "mongodb")]
mod write_concern;
#[cfg(feature = "mongodb")]
mod write_lock;

pub use self::error::FenceError;
#[cfg(feature = "mongodb")]
pub use self::{collection::FencedCollection, session::FencedSession, transaction::Abort};
