//! When the lock of a body that was cut off is released.

/// When the lock is released if a body is cut off, because its call is dropped, it reaches
/// `max_hold`, or the manager shuts down.
///
/// The body is dropped at once in either case. To let it complete, use
/// [`finish_bodies`](crate::finish_bodies), or the attribute's `on_drop = "finish"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum OnDrop {
    /// The lock stays held for one more second, so that a write that the body has already sent
    /// arrives before the next holder starts.
    ///
    /// There is no delay for a reader, a permit or a single flight, or after a panic of the body. The
    /// server holds the delay, so the process may exit meanwhile if it calls `shutdown` first.
    #[default]
    Delay,
    /// The lock is released at once. Use it for a body that writes nothing, or whose only effect is
    /// one fenced write. [`finish_bodies`](crate::finish_bodies) does not cover such a body.
    Cancel,
}
