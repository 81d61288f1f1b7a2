//! The requests that have not been sent yet.
//!
//! They are sent by priority, so that a burst of new callers cannot make a holder lose its lease.
//! Renewals and take-backs go first, then releases and the requests of a hand-off, then first
//! acquisitions, and last the values of single flights.
//!
//! A queued acquisition is withdrawn when its last waiter leaves, and is then never sent. A caller
//! whose time runs out while its request is queued on a connected link gets `Overloaded`.

use std::{collections::VecDeque, mem};

use super::{
    batch::{self, Shape},
    request::{Detour, Priority, Request},
};
use crate::{
    redis::node::server::Server, store::Batches, telemetry::metrics::Counted, util::clock::Instant,
};

/// A queue shrinks to this capacity after a burst.
const CAPACITY: usize = 1024;

pub(super) struct Queued {
    pub(super) request: Request,
    /// How many requests were joined into it.
    pub(super) joined: u32,
    pub(super) detour: Detour,
    shape: Option<Shape>,
    connect_by: Option<Instant>,
    _gauge: Counted,
}

impl Queued {
    pub(super) fn new(request: Request, server: &Server) -> Self {
        Self {
            shape: Shape::of(&request),
            request,
            joined: 1,
            detour: Detour::default(),
            connect_by: None,
            _gauge: server.metrics.request_in_backlog(),
        }
    }

    /// A request that another node has refused. It joins no batch.
    pub(super) fn redirected(request: Request, detour: Detour, server: &Server) -> Self {
        Self { detour, shape: None, ..Self::new(request, server) }
    }

    /// When the request fails if there is still no connection. That is shortly before its caller
    /// gives up, so that the caller learns why. The first call of this method fixes the deadline.
    pub(super) fn connect_by(&mut self, now: Instant, server: &Server) -> Instant {
        *self.connect_by.get_or_insert_with(|| {
            let timeout = self.request.timeout(server.settings.attempt);
            // A larger part might not reach the caller in time, and a smaller one fails requests
            // that a slow connection could still serve.
            now + timeout / 10 * 9
        })
    }
}

#[derive(Default)]
pub(super) struct Queue {
    by_priority: [VecDeque<Queued>; Priority::Bulk as usize + 1],
    pub(super) batches: Batches,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.by_priority.iter().all(VecDeque::is_empty)
    }

    pub(super) fn len(&self) -> usize {
        self.by_priority.iter().map(VecDeque::len).sum()
    }

    pub(super) fn has_upkeep(&self) -> bool {
        self.by_priority[Priority::Urgent as usize].iter().any(|queued| queued.request.is_upkeep())
    }

    pub(super) fn push(&mut self, queued: Queued) {
        self.by_priority[queued.request.priority() as usize].push_back(queued);
    }

    /// Returns the next request of at least the `lowest` priority, joined with all of its shape
    /// among the first `largest_batch` requests.
    pub(super) fn pop(&mut self, lowest: Priority, largest_batch: usize) -> Option<Queued> {
        let queue =
            self.by_priority[..=lowest as usize].iter_mut().find(|queue| !queue.is_empty())?;
        let mut next = queue.pop_front()?;

        if next.shape.is_some() {
            let mut skipped = 0;
            for _ in 1..largest_batch.min(queue.len() + 1) {
                if queue[skipped].shape != next.shape {
                    skipped += 1;
                } else if let Some(same) = queue.remove(skipped) {
                    batch::join(&mut next.request, same.request);
                    next.joined += 1;
                }
            }

            if next.joined > 1 {
                self.batches.scripts += 1;
                self.batches.requests += u64::from(next.joined);
            }
        }

        if queue.is_empty() {
            queue.shrink_to(CAPACITY);
        }

        Some(next)
    }

    pub(super) fn take_all(&mut self) -> Vec<Queued> {
        mem::take(&mut self.by_priority).into_iter().flatten().collect()
    }

    /// Removes the requests that needed a connection by `now`. Also returns the next such deadline.
    pub(super) fn take_overdue(&mut self, now: Instant, server: &Server) -> (Vec<Queued>, Instant) {
        let mut overdue = Vec::new();
        let mut next = Instant::FAR;
        for mut queued in self.take_all() {
            let connect_by = queued.connect_by(now, server);
            if connect_by <= now {
                overdue.push(queued);
            } else {
                next = next.min(connect_by);
                self.push(queued);
            }
        }

        (overdue, next)
    }
}
