//! The task that runs one group's body, releases the lock, and delivers the results.
//!
//! It is a task of its own, since in a caller's future one client that disconnects would cancel the work of all others.

use std::{
    any::Any,
    fmt::Display,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{Arc, Weak},
    task::Poll,
};

use tokio::runtime::Handle;

use super::{
    bounds::{Body, Guard, Items, Results},
    caller::{Caller, Outcome},
    cancel::cancellable,
};
use crate::{
    api::body::{hold, release},
    engine::{manager_core::Core, scope},
    types::{error::LockError, key::LockKey, options::OnLost},
    util::{catch_panic::catch_panic, clock::Instant, log::Span},
};

/// A call in a list.
pub(super) struct Call<I, B, R> {
    pub(super) items: I,
    /// It owns the call's other arguments.
    pub(super) body: B,
    pub(super) caller: Weak<Caller<R>>,
    /// The end of its timeout.
    pub(super) deadline: Instant,
    pub(super) scope: Option<Arc<Core>>,
    pub(super) span: Span,
}

/// If the task is dropped, the fields are dropped in this order: the arguments, then the lock, and last the callers' results.
struct Group<I, G, B, R> {
    calls: Vec<Call<I, B, R>>,
    guard: G,
    callers: Callers<R>,
}

/// Spawns the group of these calls. Without a call, it releases the lock.
pub(super) fn start<I: Items, G: Guard, B: Body<I, G>>(
    runtime: &Handle,
    guard: G,
    calls: Vec<Call<I, B, B::Output>>,
) {
    if calls.is_empty() {
        return;
    }
    let lock = guard.unfenced();
    let waiting: Vec<_> =
        calls.iter().map(|call| (Weak::clone(&call.caller), call.items.count())).collect();
    let callers = Callers { key: lock.key().clone(), waiting };
    lock.manager().counts.group(lock.key(), callers.items());
    let members: Vec<_> = calls.iter().filter_map(|call| call.caller.upgrade()).collect();
    let (task, interest) = cancellable(Box::pin(Group { calls, guard, callers }.run()));
    let interest = Arc::new(interest);
    for caller in members {
        caller.join_group(Arc::clone(&interest));
    }
    drop(interest);
    runtime.spawn(task);
}

impl<I: Items, G: Guard, B: Body<I, G>> Group<I, G, B, B::Output> {
    async fn run(self) {
        // Declared in the reverse order of the fields, for the same order of drops.
        let mut callers = self.callers;
        let guard = Arc::new(self.guard);
        let outcome = {
            let mut section = pin!(section(&guard, self.calls));
            poll_fn(|context| {
                match catch_unwind(AssertUnwindSafe(|| section.as_mut().poll(context))) {
                    Ok(polled) => {
                        polled.map(|held| held.map_or_else(Outcome::Failed, Outcome::Returned))
                    }
                    Err(payload) => Poll::Ready(Outcome::Panicked(payload)),
                }
            })
            .await
        };
        if let Some(guard) = Arc::into_inner(guard) {
            release(guard.into()).await;
        }
        callers.deliver(outcome);
    }
}

/// Runs the oldest call's body with the items of all calls.
async fn section<I: Items, G: Guard, B: Body<I, G>>(
    guard: &Arc<G>,
    calls: Vec<Call<I, B, B::Output>>,
) -> Result<B::Output, LockError> {
    let mut calls = calls.into_iter();
    let Call { mut items, body, scope, span, .. } = calls.next().expect("a group has a call");
    let _other_arguments: Vec<_> = calls
        .map(|call| {
            items.append(call.items);
            call.body
        })
        .collect();
    let lock = guard.unfenced();
    // The task may start so late that a shutdown has released the lock, and a body that finishes is not checked again.
    let _busy = (lock.lease().settings.on_lost == OnLost::Finish).then(|| lock.lease().busy());
    lock.lease().check(Instant::now())?;
    let body = pin!(scope::with_core(scope, body.run(items, Arc::clone(guard))));
    span.around(pin!(hold(lock, body))).await
}

/// The callers of a group in the order of their items, each with its number of items.
struct Callers<R> {
    key: LockKey,
    waiting: Vec<(Weak<Caller<R>>, usize)>,
}

impl<R> Callers<R> {
    fn items(&self) -> usize {
        self.waiting.iter().map(|(_, items)| items).sum()
    }

    /// Gives `of_oldest` to the oldest caller that still waits, and `GroupFailed` to all others.
    fn fail(&mut self, mut of_oldest: Option<Outcome<R>>, reason: &str) {
        let error = LockError::GroupFailed { key: self.key.clone(), reason: reason.into() };
        for caller in self.waiting.drain(..).filter_map(|(caller, _)| caller.upgrade()) {
            caller.deliver(of_oldest.take().unwrap_or_else(|| Outcome::Failed(error.clone())));
        }
    }
}

impl<R: Results> Callers<R> {
    fn deliver(&mut self, outcome: Outcome<R>) {
        let results = match outcome {
            Outcome::Returned(returned) => returned.split(),
            Outcome::Failed(error) => {
                let callers = self.waiting.drain(..).filter_map(|(caller, _)| caller.upgrade());
                return callers.for_each(|caller| caller.deliver(Outcome::Failed(error.clone())));
            }
            Outcome::Panicked(payload) => {
                let reason = format!("the body panicked: {}", text_of(&*payload));
                return self.fail(Some(Outcome::Panicked(payload)), &reason);
            }
        };
        match results {
            Ok(results) if results.len() == self.items() => {
                let mut results = results.into_iter();
                for (caller, items) in self.waiting.drain(..) {
                    let own =
                        Outcome::Returned(R::join(Ok(results.by_ref().take(items).collect())));
                    match caller.upgrade() {
                        Some(caller) => caller.deliver(own),
                        // A result that panics in its drop must not keep the other callers waiting.
                        None => catch_panic(|| drop(own)),
                    }
                }
            }
            Ok(results) => {
                let (results, items) = (results.len(), self.items());
                self.fail(None, &format!("the body must return one result for each item, but returned {results} for {items}"));
            }
            Err(error) => {
                let reason = text_of_error(&error);
                self.fail(Some(Outcome::Returned(R::join(Err(error)))), &reason);
            }
        }
    }
}

impl<R> Drop for Callers<R> {
    fn drop(&mut self) {
        if !self.waiting.is_empty() {
            self.fail(None, "its task ended early, as when its runtime shuts down");
        }
    }
}

fn text_of(payload: &(dyn Any + Send)) -> &str {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// With its causes, if the type prints them in its alternate form, as `anyhow::Error` does.
fn text_of_error(error: &impl Display) -> String {
    format!("{error:#}")
}
