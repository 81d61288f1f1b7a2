//! Lets a test hold a thread at a point in the link, as the operating system may do at any time.

use std::{
    cell::RefCell,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
        mpsc,
    },
};

thread_local! {
    static BREAKPOINTS: RefCell<Vec<(Before, Gate)>> = const { RefCell::new(Vec::new()) };
}

/// The step before which a thread stops.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Before {
    /// The supervisor has read the clock, and is about to lock the pipeline.
    Check,
    /// The thread has the outcome of a request, and holds no mutex.
    Completion,
    /// The thread has buffered its requests, and holds the pipeline.
    Flush,
    /// The reader has stored its waker, and holds no mutex.
    ReaderWrite,
    /// The thread has chosen the next reader, and holds no mutex.
    Spawn,
}

impl Before {
    /// Makes the current thread stop at `gate` when it next gets here. Several gates at one point
    /// are used in their order.
    pub(super) fn set(self, gate: Gate) {
        BREAKPOINTS.with_borrow_mut(|all| all.push((self, gate)));
    }

    pub(super) fn reach(self) {
        // A guard may be dropped by the destructor of another thread-local value.
        let found = BREAKPOINTS.try_with(|all| {
            let mut all = all.borrow_mut();
            let index = all.iter().position(|(point, _)| *point == self)?;
            Some(all.remove(index))
        });

        if let Ok(Some((_, gate))) = found {
            gate.wait();
        }
    }
}

/// Blocks a thread until its [`Stall`] is dropped.
pub(super) struct Gate {
    has_begun: Arc<AtomicBool>,
    end: mpsc::Receiver<()>,
}

impl Gate {
    pub(super) fn wait(self) {
        self.has_begun.store(true, SeqCst);
        let _ = self.end.recv();
    }
}

/// The test's side of a [`Gate`].
pub(super) struct Stall {
    has_begun: Arc<AtomicBool>,
    _end: mpsc::Sender<()>,
}

impl Stall {
    pub(super) fn new() -> (Self, Gate) {
        let has_begun = Arc::new(AtomicBool::new(false));
        let (sender, end) = mpsc::channel();
        (Self { has_begun: Arc::clone(&has_begun), _end: sender }, Gate { has_begun, end })
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(SeqCst)
    }

    pub(super) fn wait_until_begun(&self) {
        test_support::wait_until("the thread stalls", || self.has_begun());
    }
}
