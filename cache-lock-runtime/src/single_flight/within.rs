//! Tracks the flights without a lock whose computations enclose the running code.
//!
//! A flight under a lock is tracked by its lease instead; see [`scope`].

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use crate::{
    engine::{flights::FlightId, scope},
    types::body_id::BodyId,
    util::task_stack::{self, TaskStack},
};

thread_local! {
    static WITHIN: TaskStack<(u64, FlightId)> = const { TaskStack::new() };
}

/// Polls a computation inside of its flight.
pub(super) fn poll_in<F: Future>(
    manager: u64,
    id: &FlightId,
    body: BodyId,
    computation: Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<F::Output> {
    let _pushed = task_stack::push(&WITHIN, [(manager, id.clone())]);
    scope::poll_in_local_flight(manager, &id.key, body, computation, context)
}

/// Whether the running code is inside this flight, and so would wait for itself.
pub(super) fn is_nested(manager: u64, id: &FlightId) -> bool {
    let is_this = |(of, within): &(u64, FlightId)| *of == manager && within == id;
    task_stack::read(&WITHIN, |mut flights| Iterator::any(&mut flights, is_this))
}
