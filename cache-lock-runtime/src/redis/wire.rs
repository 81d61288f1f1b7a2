//! What a manager and Redis exchange: scripts, their arguments, and their replies.
//!
//! Processes of different releases share the records, so their format is frozen: see
//! `docs/internals/protocol.md#records`.

pub(crate) mod call;
pub(crate) mod cluster;
pub(crate) mod reply;
mod script;
#[cfg(test)]
mod tests;
