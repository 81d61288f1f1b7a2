//! Counts the groups for which a list's calls are waiting.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use crate::util::signal::Signal;

pub(super) struct Unfinished {
    count: AtomicUsize,
    poster: Arc<Signal>,
}

/// Counts one group until it is dropped, and then wakes the poster.
pub(super) struct UnfinishedGroup(Arc<Unfinished>);

impl Unfinished {
    pub(super) fn new(poster: Arc<Signal>) -> Arc<Self> {
        Arc::new(Self { count: AtomicUsize::new(0), poster })
    }

    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    pub(super) fn add(self: &Arc<Self>) -> UnfinishedGroup {
        self.count.fetch_add(1, Ordering::SeqCst);
        UnfinishedGroup(Arc::clone(self))
    }
}

impl Drop for UnfinishedGroup {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::SeqCst);
        self.0.poster.notify();
    }
}
