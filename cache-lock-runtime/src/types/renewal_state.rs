//! What the renewer remembers about a lease. The lease stores it, so that a release finds its timer
//! without a lookup.

use crate::util::{clock::Instant, timer_queue::TimerId};

#[derive(Debug, Default)]
pub(crate) struct RenewalState {
    /// The lease's timer, unless it has just fired.
    pub(crate) timer: Option<TimerId>,
    /// The holder has released the lease, so no timer may be set again.
    pub(crate) is_unregistered: bool,
    /// When a connection last changed, unless a request that was sent since then has found the
    /// record. The server may have lost it.
    pub(crate) unchecked_since: Option<Instant>,
    /// A request that checks the record is under way, and not overdue.
    pub(crate) is_being_checked: bool,
    /// The last renewal has failed, which was logged.
    pub(crate) is_failing: bool,
    /// How many warnings about a long hold were due so far.
    pub(crate) long_holds: u32,
}
