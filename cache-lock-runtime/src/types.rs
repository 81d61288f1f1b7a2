//! The values that all layers share.

pub(crate) mod body_id;
#[cfg(any(feature = "redis", feature = "serde"))]
pub(crate) mod duration;
pub(crate) mod ending;
pub(crate) mod error;
pub(crate) mod fence;
pub(crate) mod inner_calls;
pub(crate) mod key;
pub(crate) mod kind;
pub(crate) mod label;
pub(crate) mod lease;
pub(crate) mod namespace;
pub(crate) mod options;
pub(crate) mod owner;
pub(crate) mod policy;
pub(crate) mod renewal_state;
pub(crate) mod section_state;
#[cfg(feature = "redis")]
pub(crate) mod shares;
pub(crate) mod turns;
pub(crate) mod waiter;
