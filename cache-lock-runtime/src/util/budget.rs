//! Keeps a loop of calls that never wait from starving the other tasks on its thread.

use std::{future::poll_fn, mem, task::Poll};

use tokio::task::coop;

/// Uses a unit of the task's budget, or yields once if none is left.
///
/// Tokio's `consume_budget` alone would wait for a new budget. That never comes if another
/// executor blocks inside the task, and neither does the wake-up of `yield_now`.
pub(crate) async fn share_thread() {
    if coop::has_budget_remaining() {
        return coop::consume_budget().await;
    }

    let mut has_yielded = false;
    poll_fn(|context| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }

        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
