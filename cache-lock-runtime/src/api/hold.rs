//! Polls a body under its locks.
//!
//! Each locked function has a body of its own type, and rustc compiles all code that is generic over
//! that type again. So the two futures only store the body's value, and leave all else to a
//! [`Holder`], which sees the body as a `dyn` closure.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use smallvec::SmallVec;

use super::{
    body::{busy, commit},
    dropped_body::RunningBody,
    guards::{Guards, first, leases},
};
use crate::{
    engine::{
        reentry::Reentry,
        scope::{self, Body},
    },
    types::{error::LockError, lease::Busy},
    util::{clock::Instant, signal::Notification},
};

/// Polls a body for as long as all leases last.
///
/// With [`OnLost::Cancel`](crate::OnLost::Cancel), the clock is checked before each poll, and a body whose lease has ended
/// is not polled again. A loss during the body's last poll is left to [`release`](super::body::release).
///
/// # Errors
/// [`LockError::Lost`], and the errors of `commit`.
///
/// # Cancel safety
/// The same as the body.
pub fn hold<'a, G: Guards, F: Future>(
    guards: &'a G,
    body: Pin<&'a mut F>,
) -> impl Future<Output = Result<F::Output, LockError>> + use<'a, G, F> {
    Hold { holder: Holder::new(guards), body }
}

/// Polls a body to completion, even if a lease is lost. Its acquisition has called `commit`.
///
/// # Cancel safety
/// The same as the body.
pub fn hold_to_end<'a, G: Guards, F: Future>(
    guards: &'a G,
    body: Pin<&'a mut F>,
) -> impl Future<Output = F::Output> + use<'a, G, F> {
    HoldToEnd { holder: Holder::new(guards), body }
}

struct Hold<'a, G: Guards, F> {
    holder: Holder<'a, G>,
    body: Pin<&'a mut F>,
}

impl<G: Guards, F: Future> Future for Hold<'_, G, F> {
    type Output = Result<F::Output, LockError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { holder, body } = self.get_mut();
        let mut value = None;

        let mut step = |context: &mut Context<'_>| poll_into(&mut value, body, context);
        if let Err(error) = holder.poll(&mut step, context) {
            return Poll::Ready(Err(error));
        }

        match value {
            Some(value) => Poll::Ready(Ok(value)),
            None => Poll::Pending,
        }
    }
}

struct HoldToEnd<'a, G: Guards, F> {
    holder: Holder<'a, G>,
    body: Pin<&'a mut F>,
}

impl<G: Guards, F: Future> Future for HoldToEnd<'_, G, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Self { holder, body } = self.get_mut();
        let mut value = None;

        holder.poll_to_end(&mut |context| poll_into(&mut value, body, context), context);

        match value {
            Some(value) => Poll::Ready(value),
            None => Poll::Pending,
        }
    }
}

pub(crate) fn poll_into<F: Future>(
    value: &mut Option<F::Output>,
    body: &mut Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<()> {
    let Poll::Ready(output) = body.as_mut().poll(context) else { return Poll::Pending };

    *value = Some(output);
    Poll::Ready(())
}

/// Polls a body once.
pub(crate) type Step<'a> = &'a mut dyn FnMut(&mut Context<'_>) -> Poll<()>;

pub(crate) struct Holder<'a, G: Guards> {
    guards: &'a G,
    /// From the first poll until the body has ended or is cancelled.
    started: Option<Started<'a, G>>,
}

struct Started<'a, G: Guards> {
    /// It is dropped first, so that a shutdown never finds an idle lease in an outdated stage.
    running: Option<RunningBody<'a, G>>,
    mode: Mode<'a>,
}

enum Mode<'a> {
    /// The loss of any lease cancels the body.
    Cancellable {
        changes: SmallVec<Option<Notification<'a>>, 1>,
    },
    /// The same for a body that runs under the lease of an enclosing one.
    Reentrant {
        reentry: &'a Reentry,
        change: Option<Notification<'a>>,
    },
    ReentrantToEnd(&'a Reentry),
    ToEnd {
        _busy: SmallVec<Busy<'a>, 1>,
    },
}

impl<'a> Mode<'a> {
    fn of(guards: &'a impl Guards) -> Result<Self, LockError> {
        let section = &first(guards).section;
        if section.settings().runs_to_end() {
            return commit(guards).map(|()| Self::to_end(guards));
        }

        Ok(match section.reentry() {
            Some(reentry) => Self::Reentrant { reentry, change: None },
            None => Self::Cancellable { changes: leases(guards).map(|_| None).collect() },
        })
    }

    fn to_end(guards: &'a impl Guards) -> Self {
        match first(guards).reentry() {
            Some(reentry) => Self::ReentrantToEnd(reentry),
            None => Self::ToEnd { _busy: busy(guards) },
        }
    }
}

impl<'a, G: Guards> Holder<'a, G> {
    pub(crate) fn new(guards: &'a G) -> Self {
        Self { guards, started: None }
    }

    pub(crate) fn poll(
        &mut self,
        step: Step<'_>,
        context: &mut Context<'_>,
    ) -> Result<(), LockError> {
        let guards = self.guards;
        let started = match &mut self.started {
            Some(started) => started,
            None => self.started.insert(Started::new(Mode::of(guards)?)),
        };

        let polled = started.poll(guards, step, context);
        if !matches!(polled, Ok(Poll::Pending)) {
            self.started = None;
        }
        polled.map(drop)
    }

    fn poll_to_end(&mut self, step: Step<'_>, context: &mut Context<'_>) {
        if self.started.is_none() {
            self.started = Some(Started::new(Mode::to_end(self.guards)));
        }

        // Only the cancellable modes can fail.
        drop(self.poll(step, context));
    }
}

impl<'a, G: Guards> Started<'a, G> {
    fn new(mode: Mode<'a>) -> Self {
        Self { running: None, mode }
    }

    fn poll(
        &mut self,
        guards: &'a G,
        step: Step<'_>,
        context: &mut Context<'_>,
    ) -> Result<Poll<()>, LockError> {
        let Self { running, mode } = self;
        let mut step = poll_fn(step);
        let mut body = poll_fn(|context| {
            let body = running.get_or_insert_with(|| RunningBody::start(guards));
            let polled = body.poll(Pin::new(&mut step), context);

            // The lease is still busy, so no shutdown takes a completed body for a cancelled one.
            if polled.is_ready() {
                *running = None;
            }
            polled
        });
        let body = Pin::new(&mut body);

        let outermost =
            |runs_to_end| leases(guards).map(move |it| Body::outermost(it, runs_to_end));

        match mode {
            Mode::Cancellable { changes } => {
                // The body may block its thread, and a shutdown must not release the lock meanwhile.
                let _busy = busy(guards);
                let now = Instant::now();
                for lease in leases(guards) {
                    lease.check(now)?;
                }

                let polled = scope::poll_in(outermost(false), body, context);
                if polled.is_pending() {
                    for (lease, change) in leases(guards).zip(changes) {
                        lease.watch(change, now, context)?;
                    }
                }
                Ok(polled)
            }
            Mode::Reentrant { reentry, change } => reentry.poll_unless_lost(body, change, context),
            Mode::ReentrantToEnd(reentry) => Ok(reentry.poll(body, context)),
            Mode::ToEnd { .. } => Ok(scope::poll_in(outermost(true), body, context)),
        }
    }
}
