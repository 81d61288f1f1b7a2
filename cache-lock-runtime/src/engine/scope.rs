//! What a piece of code runs in: a manager, and the bodies around it.
//!
//! Both go with the *task*, not the thread: they are set while a future is polled and put back
//! after. They do not cross `spawn`.

use std::{
    cell::RefCell,
    iter, mem,
    pin::pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use tokio::sync::Semaphore;

use super::manager_core::Core;
use crate::types::{error::LockError, key::LockKey, lease::Lease};

static INSTALLED: OnceLock<Arc<Core>> = OnceLock::new();

thread_local! {
    static MANAGER: RefCell<Option<Arc<Core>>> = const { RefCell::new(None) };
    static ENCLOSING: RefCell<Option<Arc<Lease>>> = const { RefCell::new(None) };
    static REENTERED: RefCell<Option<Arc<Reentered>>> = const { RefCell::new(None) };
}

/// A reentrant body, which runs under the lease of an enclosing one.
pub(crate) struct Reentered {
    lease: Arc<Lease>,
    /// Its own reentrant calls take turns here.
    turns: Arc<Semaphore>,
    outer: Option<Arc<Reentered>>,
}

pub(crate) fn install(manager: &Arc<Core>) -> Result<(), LockError> {
    INSTALLED.set(Arc::clone(manager)).map_err(|_| LockError::AlreadyInstalled)
}

/// The manager of the innermost scope, else the installed one.
pub(crate) fn core() -> Result<Arc<Core>, LockError> {
    // A thread that is ending has no locals, and so no scope.
    let scoped = MANAGER.try_with(|manager| manager.borrow().clone()).ok().flatten();
    scoped.or_else(|| INSTALLED.get().cloned()).ok_or(LockError::NoManager)
}

pub(crate) async fn with_core<F: Future>(manager: Arc<Core>, future: F) -> F::Output {
    let mut future = pin!(future);
    std::future::poll_fn(|context| {
        let _entered = Scoped::new(&MANAGER, Arc::clone(&manager));
        future.as_mut().poll(context)
    })
    .await
}

/// Polls a body inside of its lease.
pub(crate) fn poll_in<F: Future>(
    lease: &Arc<Lease>,
    body: std::pin::Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<F::Output> {
    let _entered = Scoped::new(&ENCLOSING, Arc::clone(lease));
    body.poll(context)
}

/// Polls a reentrant body. The enclosing leases stay as they are.
pub(crate) fn poll_reentered<F: Future>(
    reentered: &Arc<Reentered>,
    body: std::pin::Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<F::Output> {
    let _entered = Scoped::new(&REENTERED, Arc::clone(reentered));
    body.poll(context)
}

impl Reentered {
    /// A body that the innermost one calls.
    pub(crate) fn new(lease: &Arc<Lease>) -> Self {
        let outer = REENTERED.try_with(|outer| outer.borrow().clone()).ok().flatten();
        Self { lease: Arc::clone(lease), turns: Arc::new(Semaphore::new(1)), outer }
    }

    /// Where it takes turns with the other calls of the innermost body under its lease.
    pub(crate) fn turns_of_caller(&self) -> Arc<Semaphore> {
        let mut outer = iter::successors(self.outer.as_deref(), |body| body.outer.as_deref());
        Arc::clone(match outer.find(|body| Arc::ptr_eq(&body.lease, &self.lease)) {
            Some(caller) => &caller.turns,
            None => self.lease.turns.get_or_init(|| Arc::new(Semaphore::new(1))),
        })
    }
}

/// The lease of the innermost enclosing body.
pub(crate) fn enclosing() -> Option<Arc<Lease>> {
    ENCLOSING.try_with(|lease| lease.borrow().clone()).ok().flatten()
}

/// The leases of `manager` among `lease` and those that enclose it.
pub(crate) fn enclosing_of(lease: &Arc<Lease>, manager: u64) -> impl Iterator<Item = &Arc<Lease>> {
    fn outer<'a>(lease: &&'a Arc<Lease>) -> Option<&'a Arc<Lease>> {
        lease.beside.get().or(lease.enclosing.as_ref())
    }
    iter::successors(Some(lease), outer).filter(move |lease| lease.manager == manager)
}

/// The lease of `manager` on `key` among `lease` and those that enclose it.
pub(crate) fn enclosing_on<'a>(
    lease: Option<&'a Arc<Lease>>,
    manager: u64,
    key: &LockKey,
) -> Option<&'a Arc<Lease>> {
    enclosing_of(lease?, manager).find(|lease| lease.key == *key)
}

type TaskLocal<T> = std::thread::LocalKey<RefCell<Option<T>>>;

/// Puts a value into a local, and the earlier one back at the end, also when a poll panics.
struct Scoped<T: 'static> {
    local: &'static TaskLocal<T>,
    earlier: Option<T>,
}

impl<T> Scoped<T> {
    fn new(local: &'static TaskLocal<T>, value: T) -> Self {
        let swap = local.try_with(|local| local.borrow_mut().replace(value));
        Self { local, earlier: swap.ok().flatten() }
    }
}

impl<T> Drop for Scoped<T> {
    fn drop(&mut self) {
        let earlier = self.earlier.take();
        // What was in the local is dropped after its borrow has ended: a manager's drop may run
        // code of its own.
        let _ended = self.local.try_with(|local| mem::replace(&mut *local.borrow_mut(), earlier));
    }
}
