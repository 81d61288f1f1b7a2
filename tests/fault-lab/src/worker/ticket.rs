//! Tickets: a second section continues under the same lock, or the ticket is abandoned.
//!
//! A ticket that a caller has received is always adopted. So a ticket's record that stays in the
//! store is the library's fault.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use cache_lock::{LockError, LockGuard, LockOptions, LockTicket};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::time::sleep;

use super::{plan::Plan, section::Caller};
use crate::{
    clock::{self, nanos},
    wire::{Abandoned, Report},
};

/// The share of the calls of `into_ticket` that are cancelled.
const CANCELLED: f64 = 0.2;
/// The pause before a failed adoption is retried.
const RETRY: Duration = Duration::from_millis(50);

impl Caller {
    /// A caller that is cancelled while it holds a ticket would leave the lock taken, so the
    /// transfer runs in its own task.
    pub(super) async fn transfer(
        &self,
        guard: LockGuard,
        options: LockOptions,
        plan: Plan,
        random: &mut ChaCha8Rng,
    ) {
        let cancel = if random.random_bool(CANCELLED) {
            Some(Duration::from_millis(random.random_range(0..3)))
        } else {
            None
        };

        let caller = self.clone();
        let transfer = async move {
            let called = clock::now();
            match into_ticket(guard, cancel).await {
                Some(Ok(ticket)) => caller.adopt(&ticket.to_string(), options, plan, called).await,
                Some(Err(error)) if error.is_lost() => {}
                Some(Err(_)) | None => {
                    let process = caller.assignment.process;
                    let ticket = Abandoned { key: plan.key, process, called };
                    caller.link.send(&Report::Abandoned(ticket));
                }
            }
        };

        let _ = tokio::spawn(transfer).await;
    }

    async fn adopt(&self, ticket: &str, options: LockOptions, plan: Plan, mut called: u64) {
        let Ok(ticket) = ticket.parse() else { return };
        let expires = called + nanos(plan.expire);

        let guard = loop {
            match self.locks.adopt(&ticket, &options).await {
                Ok(guard) => break guard,
                Err(error) if error.is_lost() || clock::now() > expires => {
                    return;
                }
                Err(_) => sleep(RETRY).await,
            }
            // The timeout applies to each call, not to all retries together.
            called = clock::now();
        };

        self.section(&guard, Some(guard.token().as_i64()), plan, called, false).await;
        let _ = guard.release().await;
    }
}

/// With `cancel`, the call is polled once and dropped after that time, so before or after its reply
/// arrives.
async fn into_ticket(
    guard: LockGuard,
    cancel: Option<Duration>,
) -> Option<Result<LockTicket, LockError>> {
    let mut call = pin!(guard.into_ticket());
    let Some(time) = cancel else { return Some(call.await) };

    let polled = poll_fn(|context| Poll::Ready(call.as_mut().poll(context))).await;
    if let Poll::Ready(ticket) = polled {
        return Some(ticket);
    }

    if !time.is_zero() {
        sleep(time).await;
    }
    None
}
