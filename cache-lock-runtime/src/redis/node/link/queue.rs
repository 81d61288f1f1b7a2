//! The requests that have not been sent yet.

use std::{collections::VecDeque, iter, mem};

use super::request::{ReleaseForm, Request};
use crate::{redis::node::server::Server, telemetry::metrics::Counted, util::clock::Instant};

/// A queue shrinks to this capacity after a burst.
const CAPACITY: usize = 1024;

pub(super) struct Queued {
    pub(super) request: Request,
    connect_by: Option<Instant>,
    _gauge: Counted,
}

impl Queued {
    pub(super) fn new(request: Request, server: &Server) -> Self {
        Self { request, connect_by: None, _gauge: server.metrics.request_in_backlog() }
    }

    /// When the request fails if there is still no connection. That is shortly before its caller gives up, so that the caller
    /// learns why. It counts from the first call.
    pub(super) fn connect_by(&mut self, now: Instant, server: &Server) -> Instant {
        *self
            .connect_by
            .get_or_insert_with(|| now + self.request.timeout(server.settings.attempt) / 10 * 9)
    }
}

#[derive(Default)]
pub(super) struct Queue([VecDeque<Queued>; 3]);

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(VecDeque::is_empty)
    }

    pub(super) fn push(&mut self, queued: Queued) {
        self.0[queued.request.priority() as usize].push_back(queued);
    }

    /// Returns the next request. Releases that have queued behind each other become one request of at most `batch` locks.
    pub(super) fn pop(&mut self, has_room: bool, batch: usize) -> Option<Queued> {
        let priorities = if has_room { self.0.len() } else { 1 };
        let queue = self.0[..priorities].iter_mut().find(|queue| !queue.is_empty())?;
        let mut next = queue.pop_front()?;
        if let Some(first) = next.request.batchable_release() {
            let behind =
                queue.iter().take(batch - 1).map_while(|queued| queued.request.batchable_release());
            let count = behind.clone().count();
            if count > 0 {
                let releases = iter::once(first).chain(behind).cloned().collect();
                next.request = Request::ReleaseSet(releases, ReleaseForm::Short);
                queue.drain(..count);
            }
        }
        if queue.is_empty() {
            queue.shrink_to(CAPACITY);
        }
        Some(next)
    }

    pub(super) fn take_all(&mut self) -> Vec<Queued> {
        mem::take(&mut self.0).into_iter().flatten().collect()
    }

    /// Removes the requests that needed a connection by `now`. Also returns when the next one does.
    pub(super) fn take_overdue(&mut self, now: Instant, server: &Server) -> (Vec<Queued>, Instant) {
        let (mut overdue, mut next) = (Vec::new(), Instant::FAR);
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
