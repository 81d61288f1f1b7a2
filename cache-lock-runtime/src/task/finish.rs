//! `on_drop = "finish"` for a single call.

use std::sync::Arc;

use tokio::runtime::Handle;

use super::{
    CallContext, Job, Receiver,
    outcome::{Delivery, Failure, Outcome, describe_panic},
};
use crate::{
    api::guards::{Guards, first},
    driver::Driver,
    engine::{reentry::Reentry, scope},
    types::{
        error::{LockError, LostReason},
        key::LockKey,
    },
    util::slot::Slot,
};

/// Runs a body in a task that outlives this call. `error_of` returns the text of the error in the
/// body's value, if it has one.
pub(crate) async fn finish<G, F>(
    mut guard: G,
    error_of: fn(&F::Output) -> Option<String>,
    body: impl FnOnce(Arc<G>) -> F + Send + 'static,
) -> Result<F::Output, LockError>
where
    G: Guards + Send + Sync + 'static,
    F: Future<Output: Send> + Send + 'static,
{
    let Ok(runtime) = Handle::try_current() else {
        drop(body);
        drop(guard);
        return Err(LockError::NoRuntime);
    };

    guard.detach();
    let enclosing: Vec<_> = scope::enclosing().iter().filter_map(Reentry::for_task).collect();
    let bodies = enclosing.iter().map(Reentry::body).cloned().collect();

    let key = first(&guard).key().clone();
    let driver = Arc::clone(&first(&guard).manager().driver);
    let slot = Arc::new(Slot::default());
    let receiver = Caller { driver, key, error_of, slot: Some(Arc::clone(&slot)) };

    let context = CallContext { bodies, ..CallContext::current() };
    runtime.spawn(Job { guard, enclosing, receiver }.task(context, body));

    slot.take().await.receive()
}

struct Caller<R: Send + 'static> {
    driver: Arc<Driver>,
    key: LockKey,
    error_of: fn(&R) -> Option<String>,
    /// `None` after the delivery.
    slot: Option<Arc<Slot<Delivery<R>>>>,
}

impl<R: Send> Receiver for Caller<R> {
    type Output = R;

    fn has_oldest_left(&self) -> bool {
        self.slot.as_ref().is_some_and(|slot| Arc::strong_count(slot) == 1)
    }

    fn is_error(&self, value: &R) -> bool {
        (self.error_of)(value).is_some()
    }

    fn deliver(&mut self, outcome: Outcome<R>) {
        let reason = match &outcome {
            Outcome::Returned(value) => (self.error_of)(value),
            Outcome::Failed(error) => Some(error.to_string()),
            Outcome::Panicked(payload) => Some(describe_panic(&**payload)),
        };

        if let Some(slot) = self.slot.take() {
            let failure = reason.map(|reason| Failure::new(&self.driver, &self.key, reason));
            slot.put(Delivery { outcome, failure });
        }
    }
}

impl<R: Send> Drop for Caller<R> {
    fn drop(&mut self) {
        if self.slot.is_some() {
            let error = LockError::Lost { key: self.key.clone(), reason: LostReason::RuntimeEnded };
            self.deliver(Outcome::Failed(error));
        }
    }
}
