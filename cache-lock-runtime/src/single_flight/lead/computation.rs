//! A leader while it computes: what it holds, how its computation is polled, and what follows.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;

#[cfg(feature = "serde")]
use super::recording::{Recording, Refresh};
use super::{Computed, FlightCall, Outcome};
use crate::{
    api::{
        body::release,
        guard::UnfencedGuard,
        hold::{Holder, Step},
    },
    engine::{
        flights::Leader,
        protection::{self, Protected},
        sections::CloseOnDrop,
    },
    single_flight::within,
    types::{
        body_id::BodyId,
        error::{LockError, LostReason},
        fence::FencingToken,
        options::OnLost,
    },
    util::{clock::Instant, signal::Notification},
};

pub(in crate::single_flight) struct Computation<'a> {
    pub(super) work: Work<'a>,
    pub(super) call: FlightCall<'a>,
}

/// If the call is dropped, the fields are dropped in their order. So the next waiter leads before the
/// lock is released, and a drain finds a section until then.
pub(super) enum Work<'a> {
    Alone {
        section: Option<CloseOnDrop>,
        leader: Leader<'a>,
        /// Another caller has the lock, and may record the value meanwhile.
        #[cfg_attr(not(feature = "serde"), expect(dead_code))]
        has_holder: bool,
    },
    Locked {
        leader: Leader<'a>,
        guard: UnfencedGuard,
    },
    #[cfg(feature = "serde")]
    Recording(Recording<'a>),
    #[cfg(feature = "serde")]
    Refresh(Refresh),
}

impl<'a> Computation<'a> {
    fn guard(&self) -> Option<&UnfencedGuard> {
        match &self.work {
            Work::Alone { .. } => None,
            Work::Locked { guard, .. } => Some(guard),
            #[cfg(feature = "serde")]
            Work::Recording(Recording { guard, .. }) | Work::Refresh(Refresh { guard, .. }) => {
                Some(guard)
            }
        }
    }

    pub(in crate::single_flight) fn fencing_token(&self) -> Option<FencingToken> {
        self.guard()?.fencing_token()
    }

    pub(in crate::single_flight) fn runner(&self) -> Runner<'_> {
        if let Some(guard) = self.guard() {
            return Runner::Locked(Holder::new(guard));
        }

        let call = &self.call;
        let watching = match &self.work {
            #[cfg(feature = "serde")]
            Work::Alone { leader, has_holder: true, .. } => {
                Some(Box::pin(call.pass_on_record(leader)) as BoxFuture<'_, ()>)
            }
            _ => None,
        };
        let protected =
            Protected::begin(&call.manager.driver, &call.id.key, &call.settings, Instant::now());

        Runner::Unlocked(Unlocked {
            call,
            body: BodyId::next(),
            protected,
            closing: call.manager.flights.closing(),
            watching,
        })
    }

    /// Publishes and records the result, and releases the lock. `computed` is an error if the
    /// computation was cancelled.
    pub(in crate::single_flight) fn finish(
        self: Box<Self>,
        computed: Result<Computed, LockError>,
    ) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let Self { work, call } = *self;

            match work {
                Work::Alone { section, leader, .. } => {
                    let outcome = call.settle(leader, computed);
                    drop(section);
                    outcome
                }
                Work::Locked { leader, guard } => {
                    let outcome = call.settle(leader, computed);
                    release(guard).await;
                    outcome
                }
                #[cfg(feature = "serde")]
                Work::Recording(recording) => call.finish_recording(recording, computed).await,
                #[cfg(feature = "serde")]
                Work::Refresh(refresh) => Ok(call.finish_refresh(refresh, computed).await),
            }
        })
    }
}

/// Polls a computation.
pub(in crate::single_flight) enum Runner<'a> {
    Locked(Holder<'a, UnfencedGuard>),
    Unlocked(Unlocked<'a>),
}

pub(in crate::single_flight) struct Unlocked<'a> {
    call: &'a FlightCall<'a>,
    body: BodyId,
    protected: Option<Protected>,
    closing: Notification<'a>,
    /// Passes the record of the lock's holder on to the waiters.
    watching: Option<BoxFuture<'a, ()>>,
}

impl Runner<'_> {
    /// Returns an error if the computation is cancelled.
    pub(in crate::single_flight) fn poll(
        &mut self,
        step: Step<'_>,
        context: &mut Context<'_>,
    ) -> Result<(), LockError> {
        match self {
            Self::Locked(holder) => holder.poll(step, context),
            Self::Unlocked(unlocked) => unlocked.poll(step, context),
        }
    }
}

impl Unlocked<'_> {
    /// A shutdown cancels a local computation at once, like a body under a lease, unless `on_lost`
    /// lets it finish.
    fn poll(&mut self, step: Step<'_>, context: &mut Context<'_>) -> Result<(), LockError> {
        let FlightCall { manager, id, request, settings, .. } = self.call;

        if request.plan.local && settings.on_lost == OnLost::Cancel {
            // Registers the waker before checking the state, so that no shutdown is missed.
            let _: Poll<()> = Pin::new(&mut self.closing).poll(context);
            if manager.flights.is_closed() {
                return Err(LockError::Lost { key: id.key.clone(), reason: LostReason::ShutDown });
            }
        }

        let hidden = self.protected.is_some().then(protection::hide_request);
        let mut step = poll_fn(step);
        let polled = within::poll_in(manager.id, id, self.body, Pin::new(&mut step), context);
        drop(hidden);

        if polled.is_pending()
            && let Some(watching) = &mut self.watching
            && watching.as_mut().poll(context).is_ready()
        {
            self.watching = None;
        }
        Ok(())
    }
}
