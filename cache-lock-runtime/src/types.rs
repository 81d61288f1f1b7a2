//! The values that all layers share.

pub(crate) mod error;
pub(crate) mod fence;
pub(crate) mod key;
pub(crate) mod lease;
pub(crate) mod options;
pub(crate) mod owner;
pub(crate) mod waiter;
