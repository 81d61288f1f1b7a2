//! Waiters that are no longer polled, like those of a blocked worker thread.

use std::task::{Context, Waker};

use cache_lock::{LockKey, LockOptions};

use super::{plan::Plan, section::Caller};

const PARKED: usize = 100;

impl Caller {
    /// Queues waiters for the plan's key behind a holder that leaves at once. They stay parked
    /// until the result is dropped.
    pub(super) async fn park(&self, plan: Plan) -> impl Send {
        let key = LockKey::new(plan.key.group.name()).part(plan.key.number);
        let options = LockOptions::new().timeout(plan.timeout * 10).expire(plan.expire);
        let _holder = self.locks.acquire(key.clone(), &options).await;

        let waiter = |_| {
            let locks = self.locks.clone();
            let key = key.clone();
            Box::pin(async move { drop(locks.acquire(key, &options).await) })
        };

        let mut waiters: Vec<_> = (0..PARKED).map(waiter).collect();
        let mut context = Context::from_waker(Waker::noop());
        waiters.retain_mut(|waiter| waiter.as_mut().poll(&mut context).is_pending());
        waiters
    }
}
