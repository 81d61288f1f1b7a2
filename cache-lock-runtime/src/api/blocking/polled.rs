//! Detects whether this thread is polling a tokio task, in which case it must not block.

use std::task::{Context, Poll, Waker};

use tokio::{runtime::Handle, task::coop::poll_proceed};

/// More than a task can have: tokio keeps the budget in a `u8`.
const BEYOND_BUDGET: usize = 256;

/// tokio reveals this only by panicking, as in `blocking_lock`; `Handle::try_current` and
/// `task::try_id` return the same in a task and in `spawn_blocking`. But each poll of a task has a
/// budget, and a thread that may block has none. So if the budget can be exhausted, a task is being
/// polled.
pub(super) fn is_polled() -> bool {
    if Handle::try_current().is_err() {
        return false;
    }

    let mut context = Context::from_waker(Waker::noop());
    // Gives the task its budget back when it is dropped.
    let Poll::Ready(_budget) = poll_proceed(&mut context) else { return true };

    for _ in 0..BEYOND_BUDGET {
        let Poll::Ready(unit) = poll_proceed(&mut context) else { return true };
        unit.made_progress();
    }
    false
}
