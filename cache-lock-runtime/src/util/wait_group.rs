//! A count of running work whose end can be awaited.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use super::signal::Signal;

#[derive(Debug, Default)]
pub(crate) struct WaitGroup {
    running: AtomicUsize,
    /// Until this is set, the end of the work need not lock the signal.
    is_awaited: AtomicBool,
    last_ended: Signal,
}

impl WaitGroup {
    pub(crate) fn begin(&self) {
        self.running.fetch_add(1, SeqCst);
    }

    pub(crate) fn end(&self) {
        let was_last = self.running.fetch_sub(1, SeqCst) == 1;
        if was_last && self.is_awaited.load(SeqCst) {
            self.last_ended.notify();
        }
    }

    pub(crate) fn running(&self) -> usize {
        self.running.load(SeqCst)
    }

    pub(crate) async fn all_ended(&self) {
        // Written before the count is read, because `end` reads this flag after it has changed the
        // count.
        self.is_awaited.store(true, SeqCst);

        loop {
            let ended = self.last_ended.notified();
            if self.running() == 0 {
                return;
            }
            ended.await;
        }
    }
}
