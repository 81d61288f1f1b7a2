//! Counts of the resources that a manager has in use.

/// See [`LockManager::in_hand`](super::LockManager::in_hand).
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InHand {
    /// Keys that are held, retained, waited for or being released.
    pub keys: usize,
    /// Leases that are held.
    pub leases: usize,
    /// Single flights, including those whose values are kept, and lists of calls that wait for a
    /// group.
    pub flights: usize,
    /// Tasks of the manager's thread, and acquisitions and releases that are under way.
    pub tasks: usize,
    /// Timers that are set.
    pub timers: usize,
    /// Connections that are open.
    pub connections: usize,
}
