//! Which server has a lock: the one in the URL, the primary that the sentinels name, or the node of
//! a cluster that owns its slot.

mod discovery;
mod job;
pub(super) mod nodes;
mod query;
pub(super) mod quorum_url;
pub(super) mod sentinel;
mod slot_map;
pub(super) mod target;
mod topology;
pub(super) mod url;
mod url_errors;
