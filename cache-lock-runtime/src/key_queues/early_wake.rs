//! The early wake-up: the driver wakes the leader before it makes the leader's lease.
//!
//! A sleeping thread takes longer to wake than the driver takes to read a response and lend the lease, so the two
//! overlap. A leader that is polled too soon leaves its waker again, and the lease wakes it a second time. That wasted
//! poll is the reason why only a claim and a transfer wake early: other responses often say that the lock is taken.

use std::{future::poll_fn, sync::Arc};

use super::KeyEntry;
use crate::{protocol::waiter::ResponseFuture, signal::wake_all};

/// Wakes the leader of a key, unless an echo is about to.
pub(super) fn wake_leader(entry: &KeyEntry) {
    let waker = entry.lock().queue.take_leader_waker();
    // Outside of the key's lock: a waker is the caller's code.
    wake_all(waker);
}

/// Wakes the leader at the second poll of `response`. The first poll sends the request, so the response usually causes the
/// second. After another cause, such as a new connection, the leader is merely polled too soon.
pub(super) fn at_response(entry: Arc<KeyEntry>, mut response: ResponseFuture) -> ResponseFuture {
    let mut polls = 0_u8;
    Box::pin(poll_fn(move |context| {
        polls = polls.saturating_add(1);
        if polls == 2 {
            wake_leader(&entry);
        }
        response.as_mut().poll(context)
    }))
}
