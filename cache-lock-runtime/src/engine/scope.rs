//! The context of the running code: its manager, and the bodies that enclose it.
//!
//! Both belong to the *task*, not the thread: they are set while a future is polled, and restored
//! afterwards. They do not cross `spawn`. Only an *entered* manager belongs to its thread.

use std::{
    cell::RefCell,
    mem,
    pin::{Pin, pin},
    rc::{Rc, Weak},
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use super::manager_core::Core;
use crate::{
    types::{
        body_id::BodyId, error::LockError, inner_calls::InnerCalls, key::LockKey, lease::Lease,
        options::Role,
    },
    util::task_stack::{self, TaskStack},
};

static INSTALLED: OnceLock<Arc<Core>> = OnceLock::new();

thread_local! {
    static MANAGER: RefCell<Option<Arc<Core>>> = const { RefCell::new(None) };
    /// The oldest comes first.
    static ENTERED: RefCell<Vec<Weak<Entered>>> = const { RefCell::new(Vec::new()) };
    static FRAMES: TaskStack<Frame> = const { TaskStack::new() };
}

/// Work that encloses the running code. Both kinds share a stack, so an acquisition reads only one.
enum Frame {
    Body(Body),
    LocalFlight { manager: u64, key: LockKey, body: BodyId },
}

impl Frame {
    fn body(&self) -> Option<&Body> {
        match self {
            Self::Body(body) => Some(body),
            Self::LocalFlight { .. } => None,
        }
    }

    /// A leader's term has no ID, since it is a loop of jobs that nothing retries as a whole.
    fn id(&self) -> Option<BodyId> {
        match self {
            Self::Body(Body { reentrant: Some(calls), .. }) => Some(calls.body),
            Self::Body(Body { lease, .. }) if lease.settings.role == Role::Term => None,
            Self::Body(Body { lease, .. }) => Some(lease.body),
            Self::LocalFlight { body, .. } => Some(*body),
        }
    }

    fn manager(&self) -> u64 {
        match self {
            Self::Body(body) => body.lease.manager,
            Self::LocalFlight { manager, .. } => *manager,
        }
    }

    fn key(&self) -> &LockKey {
        match self {
            Self::Body(body) => &body.lease.key,
            Self::LocalFlight { key, .. } => key,
        }
    }
}

/// A body that is being polled under a lease.
#[derive(Clone)]
pub(crate) struct Body {
    pub(crate) lease: Arc<Lease>,
    /// The calls of a reentrant body. Those of the outermost body are in the lease.
    pub(super) reentrant: Option<Arc<InnerCalls>>,
    /// The body runs to completion, or is part of one that does, so it keeps the lock during a
    /// shutdown.
    pub(crate) outlasts_shutdown: bool,
}

impl Body {
    /// The body that has acquired `lease`.
    pub(crate) fn outermost(lease: &Arc<Lease>, runs_to_end: bool) -> Self {
        Self { lease: Arc::clone(lease), reentrant: None, outlasts_shutdown: runs_to_end }
    }

    pub(crate) fn inner_calls(&self) -> &Arc<InnerCalls> {
        let of_lease = || self.lease.section.inner_calls.get_or_init(|| InnerCalls::new(None));
        self.reentrant.as_ref().unwrap_or_else(of_lease)
    }
}

pub(crate) fn install(manager: &Arc<Core>) -> Result<(), LockError> {
    INSTALLED.set(Arc::clone(manager)).map_err(|_| LockError::AlreadyInstalled)
}

/// The manager of the innermost scope, else the installed one.
pub(crate) fn core() -> Result<Arc<Core>, LockError> {
    scoped().or_else(|| INSTALLED.get().cloned()).ok_or(LockError::NoManager)
}

/// The manager of the innermost scope, or the one that the thread has entered inside it.
pub(crate) fn scoped() -> Option<Arc<Core>> {
    let of_task = of_task();
    let scope = of_task.as_ref().map(|manager| manager.id);

    let entered = ENTERED.try_with(|all| {
        let applies = |entered: &Rc<Entered>| scope.is_none() || scope == entered.inside;
        all.borrow().iter().filter_map(Weak::upgrade).rfind(applies)
    });

    match entered {
        Ok(Some(entered)) => Some(Arc::clone(&entered.manager)),
        _ => of_task,
    }
}

fn of_task() -> Option<Arc<Core>> {
    // A thread that is exiting has no thread-locals, and so no scope.
    MANAGER.try_with(|manager| manager.borrow().clone()).ok().flatten()
}

/// It applies to its thread for as long as it exists. Unlike a scope, it can last across an await,
/// so these need not end in the reverse order of their start.
pub(crate) struct Entered {
    manager: Arc<Core>,
    /// The manager of the scope in which it was entered. Any other scope overrides it.
    inside: Option<u64>,
}

pub(crate) fn enter(manager: Arc<Core>) -> Rc<Entered> {
    let entered = Rc::new(Entered { manager, inside: of_task().map(|scope| scope.id) });

    let _ = ENTERED.try_with(|all| {
        let mut all = all.borrow_mut();
        all.retain(|earlier| earlier.strong_count() > 0);
        all.push(Rc::downgrade(&entered));
    });
    entered
}

/// Runs a future in the scope of a manager, if there is one.
pub(crate) async fn with_core<F: Future>(manager: Option<Arc<Core>>, future: F) -> F::Output {
    let mut future = pin!(future);
    std::future::poll_fn(|context| {
        let _entered = manager.clone().map(Scoped::new);
        future.as_mut().poll(context)
    })
    .await
}

/// Polls a future as the body of one lease, or of each lease of a set.
pub(crate) fn poll_in<F: Future>(
    bodies: impl IntoIterator<Item = Body>,
    future: Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<F::Output> {
    let _pushed = task_stack::push(&FRAMES, bodies.into_iter().map(Frame::Body));
    future.poll(context)
}

/// Polls a future as the computation of a single flight that has no lease.
pub(crate) fn poll_in_local_flight<F: Future>(
    manager: u64,
    key: &LockKey,
    body: BodyId,
    future: Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<F::Output> {
    let frame = Frame::LocalFlight { manager, key: key.clone(), body };
    let _pushed = task_stack::push(&FRAMES, [frame]);
    future.poll(context)
}

/// The bodies that enclose the caller, the outermost first.
pub(crate) fn enclosing() -> Vec<Body> {
    let mut bodies: Vec<_> =
        task_stack::read(&FRAMES, |frames| frames.filter_map(Frame::body).cloned().collect());
    bodies.reverse();

    // Creates each body's `InnerCalls` now, since a body records its end only if they exist.
    for body in &bodies {
        body.inner_calls();
    }

    bodies
}

/// Whether a body or a local single flight of `manager` encloses the caller.
pub(crate) fn is_enclosed(manager: u64) -> bool {
    task_stack::read(&FRAMES, |mut frames| {
        Iterator::any(&mut frames, |frame| frame.manager() == manager)
    })
}

/// Identifies the innermost body or local single flight of any manager that encloses the caller.
pub(crate) fn innermost() -> Option<BodyId> {
    task_stack::read(&FRAMES, |frames| frames.filter_map(Frame::id).next())
}

/// Whether the body that [`innermost`] has identified encloses the caller.
pub(crate) fn is_inside(body: BodyId) -> bool {
    task_stack::read(&FRAMES, |frames| frames.filter_map(Frame::id).any(|it| it == body))
}

/// The keys of `manager` that enclose the caller, the outermost first.
pub(crate) fn enclosing_keys(manager: u64) -> Vec<LockKey> {
    task_stack::read(&FRAMES, |frames| {
        let bodies = frames.filter_map(Frame::body);
        let mut keys = Vec::new();
        for Body { lease, .. } in bodies.filter(|body| body.lease.manager == manager) {
            keys.push(lease.key.clone());
        }

        keys.reverse();
        // A reentrant body repeats a key.
        keys.dedup();
        keys
    })
}

/// The keys of the bodies and flights of `manager` that lead to the caller, from the innermost one
/// with `key` on.
pub(crate) fn keys_from(manager: u64, key: &LockKey) -> Vec<LockKey> {
    let mut keys = vec![key.clone()];
    let inner: Vec<_> = task_stack::read(&FRAMES, |frames| {
        let keys = frames.filter(|frame| frame.manager() == manager).map(Frame::key);
        keys.take_while(|inner| *inner != key).cloned().collect()
    });

    keys.extend(inner.into_iter().rev());
    // A reentrant body repeats a key.
    keys.dedup();
    keys
}

/// The innermost body of `manager` that holds `key` and encloses the caller.
pub(crate) fn enclosing_on(manager: u64, key: &LockKey) -> Option<Body> {
    let holds = |body: &&Body| body.lease.manager == manager && body.lease.key == *key;
    task_stack::read(&FRAMES, |frames| frames.filter_map(Frame::body).find(holds).cloned())
}

/// Sets the manager, and restores the earlier one at the end, also when a poll panics.
struct Scoped(Option<Arc<Core>>);

impl Scoped {
    fn new(manager: Arc<Core>) -> Self {
        Self(MANAGER.try_with(|local| local.borrow_mut().replace(manager)).ok().flatten())
    }
}

impl Drop for Scoped {
    fn drop(&mut self) {
        // The manager is dropped after the borrow has ended, since its drop may run other code.
        let _ended =
            MANAGER.try_with(|local| mem::replace(&mut *local.borrow_mut(), self.0.take()));
    }
}
