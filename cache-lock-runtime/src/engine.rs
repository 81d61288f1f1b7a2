//! Executes the protocol's decisions, and keeps leases alive. It sends its requests to a
//! [`Store`](crate::store::Store).

mod call_errors;
pub(crate) mod call_lists;
#[cfg(feature = "serde")]
pub(crate) mod fleets;
pub(crate) mod flights;
pub(crate) mod key_queues;
pub(crate) mod lock_order;
pub(crate) mod manager_core;
pub(crate) mod minimum_holds;
pub(crate) mod protection;
pub(crate) mod reentry;
pub(crate) mod renewer;
pub(crate) mod scope;
pub(crate) mod sections;
pub(crate) mod waiting_calls;
