//! The task that connects a link, and ends overdue requests and dead connections. It runs on the
//! driver.

use std::{
    convert::Infallible,
    future::{pending, poll_fn},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};

use futures_util::future::{Either, select};
use tokio::time::{sleep, timeout};

use super::{
    Link, State, Urgency,
    pipeline::{End, Pipeline},
    queue::Queued,
    request::Priority,
};
use crate::{
    driver::race,
    redis::{
        node::{backoff::ReconnectBackoff, failure::Failure, renewal::Renewal, server::Session},
        wire::call::Call,
    },
    store::Event,
    types::{
        error::{BackendError, BackendErrorKind},
        key::LockKey,
    },
    util::{clock::Instant, mutex::MutexGuard},
};

/// A connection attempt or a first reply that takes this long is reported to the router.
const SLOW: Duration = Duration::from_millis(150);

/// The minimum interval between searches for overdue requests, since each scans all requests.
const SEARCH_PAUSE: Duration = Duration::from_millis(2);

pub(super) struct Connectivity {
    phase: Phase,
    /// The link keeps trying to connect until then, even without a request.
    wanted_until: Instant,
    /// The next connection attempt is made even without a request.
    is_wanted_once: bool,
    /// Why the last connection attempt failed.
    failure: Option<BackendError>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No supervisor runs yet.
    New,
    Disconnected,
    Connected,
    /// The manager has ended, or the link was retired.
    Closed,
}

impl Connectivity {
    pub(super) fn new() -> Self {
        let wanted_until = Instant::from_nanos(0);
        Self { phase: Phase::New, wanted_until, is_wanted_once: false, failure: None }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.phase == Phase::Connected
    }

    pub(super) fn disconnect(&mut self) {
        if self.is_connected() {
            self.phase = Phase::Disconnected;
        }
    }
}

impl Link {
    /// Waits until the link is connected, or until one connection attempt has failed.
    pub(crate) async fn connect(self: &Arc<Self>, give_up: Instant) -> Result<(), BackendError> {
        let attempted = self.attempted.notified();
        {
            let mut state = self.state.lock();
            if state.connectivity.is_connected() {
                return Ok(());
            }
            state.connectivity.is_wanted_once = true;
            self.wake_supervisor(state);
        }

        let has_result = self.driver.within(give_up, attempted).await.is_some();
        let failure = self.state.lock().connectivity.failure.clone();
        match failure {
            Some(error) => Err(error),
            None if has_result => Ok(()),
            None => Err(self.server.why_slow()),
        }
    }

    /// Why a request has not been sent yet.
    pub(super) fn why_queued(&self) -> BackendError {
        match &self.state.lock().connectivity {
            Connectivity { phase: Phase::Connected, .. } => BackendError::overloaded(),
            Connectivity { failure: Some(failure), .. } => failure.clone(),
            Connectivity { failure: None, .. } => self.server.why_slow(),
        }
    }

    /// The link's node of a cluster has lost its slots, so the link is never used again.
    fn is_retired(&self) -> bool {
        self.router.is_some() && self.server.has_moved(&self.server.endpoint.address)
    }

    async fn retired(&self) {
        match self.router {
            Some(_) => self.server.moved(&self.server.endpoint.address).await,
            None => pending().await,
        }
    }

    fn why_closed(&self) -> BackendError {
        let message = if self.is_retired() {
            "the node is no longer a primary"
        } else {
            "the lock manager's thread has exited"
        };
        BackendError::new(BackendErrorKind::Unreachable, message)
    }

    /// Notifies the router if the first request after a pause gets no reply soon. The node may have
    /// been replaced meanwhile, and a new slot map can show that before the caller times out.
    pub(super) fn watch_first_reply(self: &Arc<Self>) {
        let is_cluster = self.router().is_some_and(|router| router.is_cluster());
        if !is_cluster {
            return;
        }

        let link = Arc::clone(self);
        let sent_at = Instant::now();
        self.driver.spawn_background(async move {
            sleep(link.slow_after()).await;

            let is_silent = link
                .pipeline
                .lock()
                .as_ref()
                .is_some_and(|pipeline| pipeline.is_silent_since(sent_at));
            if is_silent && let Some(router) = link.router() {
                router.is_slow();
            }
        });
    }

    fn slow_after(&self) -> Duration {
        SLOW.min(self.server.settings.attempt / 4)
    }

    /// Makes the link reconnect on its own until then, so that holders learn soon whether the
    /// server has lost their leases.
    pub(crate) fn keep_trying_until(self: &Arc<Self>, until: Instant) {
        let mut state = self.state.lock();
        state.connectivity.wanted_until = state.connectivity.wanted_until.max(until);
        self.wake_supervisor(state);
    }

    pub(super) fn submit_while_disconnected(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        mut queued: Queued,
    ) {
        if state.connectivity.phase == Phase::Closed || self.driver.handle().is_none() {
            drop(state);
            return self.refuse(vec![queued], &self.why_closed(), Urgency::AtOnce);
        }

        let is_first = state.queue.is_empty();
        let connect_by = queued.connect_by(Instant::now(), &self.server);
        self.set_alarm(&mut state, connect_by);
        state.queue.push(queued);
        if is_first {
            self.wake_supervisor(state);
        }
    }

    fn wake_supervisor(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let is_new = state.connectivity.phase == Phase::New;
        if !is_new || self.driver.handle().is_none() {
            return self.changed.notify_one();
        }

        state.connectivity.phase = Phase::Disconnected;
        drop(state);
        let supervisor = Supervisor(Arc::clone(self));
        self.driver.spawn_background(async move { supervisor.run().await });
    }
}

struct Supervisor(Arc<Link>);

impl Supervisor {
    async fn run(&self) {
        let link = &self.0;
        let mut backoff = ReconnectBackoff::new();
        let mut was_broken = false;
        while !link.is_retired() {
            if !self.is_wanted() {
                race(link.changed.notified(), link.retired()).await;
                continue;
            }

            let connecting = async {
                let pause = backoff.pause(Instant::now());
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                either(self.connect(was_broken), self.report_slowness()).await
            };
            match either(connecting, self.refuse_overdue()).await {
                Ok(session) => {
                    if let Some(error) = self.serve(session, was_broken).await {
                        backoff.note_useless_server(Instant::now());
                        link.state.lock().connectivity.failure = Some(error);
                    }

                    if let Some(admission) = &link.server.admission {
                        admission.closed();
                        // Reconnect now, so that a restarted server's waiting period can pass
                        // before a caller needs the server.
                        link.state.lock().connectivity.is_wanted_once = true;
                    }

                    link.inbox.report(Event::Reconnected);
                    if let Some(router) = link.router() {
                        router.closed();
                    }
                }
                Err(error) => {
                    backoff.note_failure(Instant::now(), &error);
                    self.refuse_all(error, Phase::Disconnected);
                }
            }

            was_broken = true;
        }
    }

    async fn connect(&self, is_reconnect: bool) -> Result<Session, BackendError> {
        let link = &self.0;
        let mut session = link.server.connect().await?;
        if let Some(router) = link.router() {
            let admitted = race(router.admit(link, &mut session, is_reconnect), link.retired());
            admitted.await.unwrap_or_else(|| Err(link.why_closed()))?;
        }

        Ok(session)
    }

    /// Notifies the router while connecting is slow. A silent node of a cluster may have been
    /// replaced, and a new slot map can show that before the requests time out.
    async fn report_slowness(&self) -> Infallible {
        let link = &self.0;
        loop {
            sleep(link.slow_after()).await;
            if let Some(router) = link.router() {
                router.is_slow();
            }
        }
    }

    fn is_wanted(&self) -> bool {
        let state = self.0.state.lock();
        let Connectivity { is_wanted_once, wanted_until, .. } = state.connectivity;
        !state.queue.is_empty() || is_wanted_once || Instant::now() < wanted_until
    }

    /// Fails the requests that have waited too long for a connection.
    async fn refuse_overdue(&self) -> Infallible {
        let link = &self.0;
        loop {
            let now = Instant::now();
            let overdue = {
                let mut state = link.state.lock();
                let (overdue, next) = state.queue.take_overdue(now, &link.server);
                state.alarm = next;
                overdue
            };
            link.refuse(overdue, &link.why_queued(), Urgency::AtOnce);

            // However long the search took, the connection attempt in this task must be polled.
            sleep(SEARCH_PAUSE).await;
            while !self.wait_for_alarm().await {}
        }
    }

    fn refuse_all(&self, error: BackendError, phase: Phase) {
        let link = &self.0;
        let mut state = link.state.lock();
        let connectivity = &mut state.connectivity;
        connectivity.phase = phase;
        connectivity.is_wanted_once = false;
        connectivity.failure = Some(error.clone());
        let queued = state.queue.take_all();
        drop(state);

        let urgency = if phase == Phase::Closed { Urgency::AtOnce } else { Urgency::MayWaitForMap };
        link.refuse(queued, &error, urgency);
        link.attempted.notify();
    }

    /// Returns true at the alarm, and false if the supervisor is woken earlier.
    async fn wait_for_alarm(&self) -> bool {
        let link = &self.0;
        let wait = link.state.lock().alarm - Instant::now();
        if wait.is_zero() {
            return true;
        }

        timeout(wait, link.changed.notified()).await.is_err()
    }

    /// Uses a connection until it ends. Returns an error if the server is of no use, so that the
    /// next attempt should wait.
    async fn serve(&self, session: Session, was_broken: bool) -> Option<BackendError> {
        static NUMBERS: AtomicU64 = AtomicU64::new(1);

        let link = &self.0;
        let number = NUMBERS.fetch_add(1, Relaxed);
        let address = session.address.clone();
        let dialect = session.dialect;
        let renewal = session.renewal;

        *link.pipeline.lock() = Some(Pipeline::new(session, number));
        let reader = {
            let mut state = link.state.lock();
            state.connectivity = Connectivity { phase: Phase::Connected, ..Connectivity::new() };
            state.load = 0;
            state.has_room = true;
            state.hosting.recall()
        };

        link.spawn_reader(reader);
        link.attempted.notify();
        link.connected.notify();
        if was_broken {
            link.inbox.report(Event::Reconnected);
        }

        // In a cluster, each push arrives once from each node on which the inbox is open.
        let is_in_charge = |key: &LockKey| Arc::ptr_eq(&link.route(key.as_str()), link);
        let upkeep = either(
            link.inbox.run(&link.server, dialect, &is_in_charge),
            self.renew_credentials(renewal),
        );
        let has_moved =
            race(either(self.watch(), upkeep), link.server.moved(&address)).await.is_none();

        let mut pipeline = self.disconnect()?;
        if has_moved {
            // The old primary may have been paused, and resume as if it were still the primary.
            let message = "the server is unreachable: the server is no longer the primary";
            let error = BackendError::new(BackendErrorKind::Unreachable, message);
            link.complete(pipeline.close(&error));
            return None;
        }

        let failure = match pipeline.end.clone() {
            Some(End::Broken(error)) => {
                let failure = (!pipeline.has_replied()).then(|| error.clone());
                link.complete(pipeline.close(&error));
                return failure;
            }
            Some(End::ReadOnly(error)) => Some(error),
            None => None,
        };

        let _ = pipeline.session.connection.socket().move_here();
        pipeline.end = None;
        link.driver.spawn_background(drain(Arc::clone(link), pipeline));
        failure
    }

    fn disconnect(&self) -> Option<Pipeline> {
        let link = &self.0;
        let mut pipeline = link.pipeline.lock();
        let mut state = link.state.lock();
        state.connectivity.disconnect();
        let reader = state.hosting.dismiss();
        let taken = pipeline.take();
        drop(state);
        drop(pipeline);

        if let Some(reader) = reader {
            reader.wake();
        }
        taken
    }

    /// Ends overdue requests, and returns when the connection has ended.
    async fn watch(&self) {
        let link = &self.0;
        while link.state.lock().connectivity.is_connected() {
            if !self.wait_for_alarm().await {
                continue;
            }

            // After a pause of this process, a request may not even have been written.
            let grace = link.server.settings.attempt / 10;
            let was_paused = link.state.lock().alarm.elapsed() > grace;
            if was_paused {
                sleep(grace).await;
            }

            if self.check() {
                return;
            }
        }
    }

    /// Returns true if the connection has gone silent.
    fn check(&self) -> bool {
        let link = &self.0;
        let now = Instant::now();
        let mut slot = link.pipeline.lock();
        let Some(pipeline) = &mut *slot else { return true };

        let mut state = link.state.lock();
        if state.hosting.is_lent() && pipeline.next_due(true) <= now {
            // The reply may be waiting in the socket, so nothing is overdue before the driver has
            // looked.
            let reader = state.hosting.recall();
            state.alarm = now + SEARCH_PAUSE;
            drop(state);
            drop(slot);

            link.spawn_reader(reader);
            return false;
        }

        if pipeline.has_unread() {
            // Replies are waiting to be read, so the delay may be in this process.
            state.alarm = Instant::now() + SEARCH_PAUSE;
            return false;
        }

        let mut overdue = pipeline.take_overdue(now);
        let dead_at = pipeline.dead_at(link.server.settings.attempt);
        let next_due = pipeline.next_due(state.hosting.is_lent()).min(dead_at);
        state.alarm = next_due.max(now + SEARCH_PAUSE);

        let is_silent = dead_at <= now;
        if is_silent {
            overdue.extend(pipeline.take_acquisitions());
        }
        drop(state);
        drop(slot);

        link.complete(overdue);
        if is_silent {
            // The take-backs are still sent behind their requests.
            link.write_now();
        }

        is_silent
    }

    /// Logs the connection in again before its credentials expire.
    async fn renew_credentials(&self, after: Option<Duration>) -> Infallible {
        let link = &self.0;
        let server = &*link.server;
        let mut renewal = Renewal::new(after);
        loop {
            let credentials = renewal.next(&server.settings, server.name()).await;

            let give_up = Instant::now() + server.settings.attempt;
            match link.call(Call::plain(credentials.command()), Priority::Urgent, give_up).await {
                Ok(_) => renewal.succeeded(),
                Err(error) => renewal.failed(&error, server.name()),
            }
        }
    }
}

impl Drop for Supervisor {
    /// The driver has stopped, or the link was retired. Requests refer to the engine, which refers
    /// to the link, so none may stay behind.
    fn drop(&mut self) {
        let pipeline = self.disconnect();
        let error = self.0.why_closed();

        self.refuse_all(error.clone(), Phase::Closed);
        if let Some(pipeline) = pipeline {
            self.0.complete(pipeline.close(&error));
        }
    }
}

/// Reads the late replies of a retired connection, whose server may only be slow.
async fn drain(link: Arc<Link>, mut pipeline: Pipeline) {
    let address = pipeline.session.address.clone();
    let end = Instant::now() + link.server.settings.longest_flight();

    let draining = async {
        while pipeline.awaits_reply()
            && !matches!(pipeline.end, Some(End::Broken(_)))
            && Instant::now() < end
        {
            let next_due = pipeline.next_due(false).min(end);
            let wait = (next_due - Instant::now()).max(SEARCH_PAUSE);
            let replies = poll_fn(|context| {
                let finished = pipeline.read(&link.server, context);
                let _ = pipeline.poll_flush(context);
                let is_broken = matches!(pipeline.end, Some(End::Broken(_)));
                if finished.is_empty() && !is_broken {
                    Poll::Pending
                } else {
                    Poll::Ready(finished)
                }
            });

            let finished = match timeout(wait, replies).await {
                Ok(finished) => finished,
                Err(_) => pipeline.take_overdue(Instant::now()),
            };
            link.complete(finished);
        }
    };

    // Checked first, so that no reply of an old primary counts.
    race(link.server.moved(&address), draining).await;

    let error = match pipeline.end.take() {
        Some(End::Broken(error)) => error,
        _ => Failure::overdue().into_error(),
    };
    link.complete(pipeline.close(&error));
}

/// Runs `forever` beside `future`.
async fn either<T>(
    future: impl Future<Output = T>,
    forever: impl Future<Output = Infallible>,
) -> T {
    let Either::Left((output, _)) = select(pin!(future), pin!(forever)).await;
    output
}
