//! Keeps the reply of a dropped request away from later requests in load-balanced mode.
//!
//! The driver's pool closes a connection that returns in the middle of a request. But an abort
//! reuses the transaction's pinned connection without that check. It reads the dropped request's
//! reply, and the connection returns to the pool one reply behind. So the session must give up the
//! connection without using it again.

use std::sync::Once;

use futures_util::FutureExt as _;
use mongodb::ClientSession;
use tokio::task::{coop, yield_now};

use crate::{fenced::topology::Topology, util::log};

/// Ends the transaction in the driver and unpins its connection, without a request.
///
/// It must run in a task of its own, since `coop::unconstrained` would make the budget endless.
pub(super) async fn unpin(session: &mut ClientSession) {
    // Once the task has no budget, tokio's mutexes and sockets all return `Pending`.
    while coop::has_budget_remaining() {
        coop::consume_budget().await;
    }

    // The first poll takes the connection from the session, and the drop returns it to the pool.
    let _ = session.abort_transaction().into_future().now_or_never();
    yield_now().await;
}

/// Reports once per process what [`unpin`] cannot prevent.
pub(super) fn report_limits(session: &ClientSession) {
    static REPORT: Once = Once::new();

    if REPORT.is_completed() || Topology::of_session(session) != Topology::LoadBalanced {
        return;
    }

    REPORT.call_once(|| {
        log::error!(
            "with `loadBalanced=true`, the MongoDB driver can give later queries the wrong reply if \
             a transaction's body cancels a request itself, or is dropped while a cursor is open; \
             connect without that option, or see \"A load balancer\" in docs/fencing.md"
        );
    });
}
