//! Which server has the locks: the one in the URL, or the primary that the sentinels name.

mod query;
pub(super) mod sentinel;
pub(super) mod url;
