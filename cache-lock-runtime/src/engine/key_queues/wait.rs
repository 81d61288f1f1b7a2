//! The wait for a lock, as a future. It only watches its waiter and the waiter's timeout: the store
//! drives the request.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use super::{Acquired, KeyEntry, KeyQueues};
use crate::{
    driver::Sleep,
    types::waiter::{Refusal, Waiter},
    util::{catch_panic::catch_panic, clock::Instant},
};

/// A wait for a lock.
#[must_use]
pub(crate) struct Wait<'a> {
    queues: &'a Arc<KeyQueues>,
    entry: Arc<KeyEntry>,
    /// `None` once the outcome is known.
    waiter: Option<Arc<Waiter>>,
    sleep: Option<(Sleep<'a>, Instant)>,
    /// The first poll is pending even if another thread has resolved the waiter by then. A loop of
    /// calls to a fast server thus leaves its thread to other tasks.
    must_yield: bool,
}

impl<'a> Wait<'a> {
    pub(super) fn new(
        queues: &'a Arc<KeyQueues>,
        entry: Arc<KeyEntry>,
        waiter: Arc<Waiter>,
        must_yield: bool,
    ) -> Self {
        Self { queues, entry, waiter: Some(waiter), sleep: None, must_yield }
    }

    /// Returns the lock if the caller got it without waiting.
    #[inline]
    pub(crate) fn at_once(&mut self) -> Option<Acquired> {
        if self.must_yield {
            return None;
        }

        let lease = self.waiter.as_ref()?.take_handed()?;
        self.waiter = None;
        Some(Acquired { lease, entry: Arc::clone(&self.entry) })
    }
}

impl Future for Wait<'_> {
    type Output = Result<Acquired, Refusal>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<Acquired, Refusal>> {
        let Self { queues, entry, waiter, sleep, must_yield } = self.get_mut();
        let Some(waiting) = waiter.as_ref() else { return Poll::Pending };

        let yields = mem::take(must_yield);
        let polled = if yields {
            waiting.wake_when_resolved(context);
            Poll::Pending
        } else {
            waiting.poll_outcome(context)
        };

        let outcome = match polled {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => match poll_deadlines(queues, entry, waiting, sleep, context) {
                // The task has been woken already.
                Poll::Ready(_) if yields && waiting.is_resolved() => return Poll::Pending,
                // The waiter may have been handed the lock since the last poll. It has left the
                // queue, so this poll is final.
                Poll::Ready(refusal) => match waiting.poll_outcome(context) {
                    Poll::Ready(outcome) => outcome,
                    Poll::Pending => Err(refusal),
                },
                Poll::Pending => return Poll::Pending,
            },
        };

        let outcome = outcome.map_err(|refusal| waiting.explain(refusal));
        *waiter = None;

        let acquired = |lease| Acquired { lease, entry: Arc::clone(entry) };
        Poll::Ready(outcome.map(acquired))
    }
}

/// Ready when the waiter has timed out.
fn poll_deadlines<'a>(
    queues: &'a Arc<KeyQueues>,
    entry: &Arc<KeyEntry>,
    waiter: &Arc<Waiter>,
    sleep: &mut Option<(Sleep<'a>, Instant)>,
    context: &mut Context<'_>,
) -> Poll<Refusal> {
    loop {
        let now = Instant::now();
        let times = [waiter.last_try(), waiter.wait_deadline];
        let due = times.into_iter().find(|time| now < *time).unwrap_or(waiter.response_deadline);

        if (waiter.last_try()..waiter.response_deadline).contains(&now) {
            queues.apply(entry, |machine| machine.retry_before_timeout(waiter));
        }
        if now >= waiter.wait_deadline {
            let refusal = queues.apply(entry, |machine| machine.give_up(waiter));
            if let Some(refusal) = refusal {
                return Poll::Ready(refusal);
            }
        }

        let (timer, _) = match sleep {
            Some(sleep) if sleep.1 == due => sleep,
            _ => sleep.insert((queues.driver.sleep_until(due), due)),
        };
        if Pin::new(timer).poll(context).is_pending() {
            return Poll::Pending;
        }
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if let Some(waiter) = self.waiter.take() {
            // Dropping a waker runs the caller's code, so it happens before the key's mutex is
            // taken.
            catch_panic(|| drop(waiter.take_waker()));
            self.queues.apply(&self.entry, |machine| machine.leave(&waiter));
        }
    }
}
