//! The locks under which a body runs: one guard of any kind, or a set.

use std::{pin::Pin, sync::Arc};

use super::guard::{LockGuard, UnfencedGuard};
use crate::types::{error::LockError, lease::Lease};

/// The locks that a body runs under. They have the same settings, and only a single lock can be
/// reentrant.
///
/// No method is async, since rustc cannot always prove that a caller's future is `Send` through an
/// async trait method.
pub trait Guards {
    /// Returns the lock at this position, or `None` after the last one.
    fn lock_at(&self, position: usize) -> Option<&UnfencedGuard>;

    /// Releases the locks after their body has ended.
    fn begin_finish(self) -> Finish;

    /// Prepares the locks for a body that may outlive its caller.
    fn detach(&mut self) {}
}

/// A release after a body. Its result is the loss that the manager has counted by then, if any.
#[expect(missing_debug_implementations, reason = "only the runtime sees it")]
pub enum Finish {
    Done(Option<LockError>),
    /// The release waits for the server. It is boxed, so that the user's future stays small.
    Pending(Pin<Box<dyn Future<Output = Option<LockError>> + Send + Sync>>),
}

impl Guards for UnfencedGuard {
    fn detach(&mut self) {
        self.detach_reentry();
    }

    fn lock_at(&self, position: usize) -> Option<&UnfencedGuard> {
        (position == 0).then_some(self)
    }

    fn begin_finish(mut self) -> Finish {
        let is_finished = self.finish_at_once();
        if is_finished {
            return Finish::Done(self.lease().counted_loss());
        }

        Finish::Pending(Box::pin(async {
            let lease = Arc::clone(self.lease());
            drop(self.release().await);
            lease.counted_loss()
        }))
    }
}

impl Guards for LockGuard {
    fn detach(&mut self) {
        self.guard.detach();
    }

    fn lock_at(&self, position: usize) -> Option<&UnfencedGuard> {
        UnfencedGuard::lock_at(self, position)
    }

    fn begin_finish(self) -> Finish {
        UnfencedGuard::from(self).begin_finish()
    }
}

pub(crate) fn leases(guards: &impl Guards) -> impl Iterator<Item = &Arc<Lease>> {
    (0..).map_while(|position| guards.lock_at(position)).map(UnfencedGuard::lease)
}
