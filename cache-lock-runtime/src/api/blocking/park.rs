//! Polls a future on the current thread, and parks the thread between polls.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

pub(super) fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let parked = Arc::new(Parked { thread: thread::current(), woken: AtomicBool::new(false) });
    let waker = Waker::from(Arc::clone(&parked));
    let mut context = Context::from_waker(&waker);

    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return output;
        }
        while !parked.woken.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}

struct Parked {
    thread: Thread,
    /// A log subscriber that parks the thread during a poll consumes the `unpark` token, but not
    /// this flag.
    woken: AtomicBool,
}

impl Wake for Parked {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::*;

    #[test]
    fn wake_counts_though_the_poll_has_parked_the_thread() {
        let (sender, done) = mpsc::channel();
        thread::spawn(move || {
            let mut polls = 0;
            block_on(std::future::poll_fn(|context| {
                polls += 1;
                context.waker().wake_by_ref();
                thread::park();
                if polls == 2 { Poll::Ready(()) } else { Poll::Pending }
            }));
            sender.send(polls).expect("the test waits");
        });

        assert_eq!(done.recv_timeout(Duration::from_secs(30)), Ok(2));
    }
}
