//! Requests whose replies a future awaits: extensions, and all other commands.

use std::{borrow::Cow, sync::Arc, time::Duration};

use redis::{Cmd, Value};

use super::{
    Link,
    request::Priority,
    request::{Exchange, PendingCall, Request},
};
use crate::{
    driver::is_driver_thread,
    protocol::messages::{Extended, Extension},
    redis::{
        node::failure::{Failure, unexpected},
        wire::{call::Call, reply::read_extended},
    },
    store::{Deadline, Progress},
    types::error::{BackendError, BackendErrorKind},
    util::{catch_panic::catch_panic, clock::Instant, mutex::Mutex, slot::Slot},
};

/// A call that was submitted. Dropping it withdraws the call if it is still queued.
pub(crate) struct Submitted(Arc<PendingCall>);

impl Submitted {
    /// Returns true if the call had not been sent, and now never will be.
    pub(crate) fn withdraw(&self) -> bool {
        self.0.progress.withdraw()
    }

    /// Waits for the reply, or until the call is overdue. After that, it waits for the late reply.
    pub(crate) async fn exchange(&self) -> Exchange {
        self.0.exchange.take().await
    }

    /// Returns the outcome if it is known already.
    pub(crate) fn try_exchange(&self) -> Option<Exchange> {
        self.0.exchange.try_take()
    }
}

impl Drop for Submitted {
    fn drop(&mut self) {
        self.withdraw();

        // Dropping a waker runs the caller's code. The link would do that under its mutex.
        catch_panic(|| drop(self.0.exchange.take_waker()));
    }
}

pub(crate) struct Reply {
    pub(crate) value: Value,
    /// An earlier attempt got no reply, and may have been executed.
    pub(crate) is_repeated: bool,
}

/// Decides whether an idempotent request is retried at once.
#[derive(Clone, Default)]
pub(super) struct Retries {
    pub(super) is_repeated: bool,
    /// The refusal of a server that has become a replica.
    of_replica: Option<BackendError>,
}

impl Retries {
    /// A closed connection is replaced once, since the server may have restarted while it was idle.
    /// A connection to a replica is replaced until `give_up`.
    pub(super) fn allow(&mut self, failure: Failure, give_up: Instant) -> Result<(), BackendError> {
        let error = match failure {
            Failure::Closed(_) | Failure::Unknown(_) if !self.is_repeated => {
                self.is_repeated = true;
                return Ok(());
            }
            Failure::NotSent(error) if error.is_transient() => {
                self.of_replica.take().unwrap_or(error)
            }
            failure => failure.into_error(),
        };

        if error.kind() != BackendErrorKind::ReadOnly || Instant::now() >= give_up {
            return Err(error);
        }

        self.of_replica = Some(error);
        Ok(())
    }
}

impl Link {
    pub(crate) fn submit_call(
        self: &Arc<Self>,
        call: Call,
        priority: Priority,
        timeout: Duration,
    ) -> Submitted {
        let link = call.first_key().map_or(Cow::Borrowed(self), |key| self.route(key));
        let pending = Arc::new(PendingCall {
            call,
            priority,
            timeout,
            is_of_driver: is_driver_thread(),
            progress: Progress::default(),
            exchange: Slot::default(),
            ask_target: Mutex::default(),
        });

        link.submit(Request::Call(Arc::clone(&pending)));
        Submitted(pending)
    }

    /// Submits a call that is overdue at `give_up`, or after one attempt if that is sooner.
    pub(super) fn submit_until(
        self: &Arc<Self>,
        call: &Call,
        priority: Priority,
        give_up: Instant,
    ) -> Submitted {
        let start = call.timed_from.unwrap_or_else(Instant::now);
        let timeout = (give_up - start).min(self.server.settings.attempt);
        self.submit_call(call.clone(), priority, timeout)
    }

    /// Waits for a call, and withdraws it if it is still queued at `give_up`.
    pub(crate) async fn wait_for(&self, submitted: &Submitted, give_up: Instant) -> Exchange {
        match self.driver.within(give_up, submitted.exchange()).await {
            Some(exchange) => exchange,
            None if submitted.withdraw() => Exchange {
                reply: Err(Failure::NotSent(self.locate(self.why_queued()))),
                sent_at: give_up,
                connection: 0,
            },
            None => submitted.exchange().await,
        }
    }

    pub(in crate::redis::node) async fn call_once(
        self: &Arc<Self>,
        command: Cmd,
        give_up: Instant,
    ) -> Result<Value, Failure> {
        let submitted =
            self.submit_call(Call::plain(command), Priority::Urgent, give_up - Instant::now());
        submitted.exchange().await.reply
    }

    /// Sends an idempotent command.
    pub(crate) async fn call(
        self: &Arc<Self>,
        call: Call,
        priority: Priority,
        give_up: Instant,
    ) -> Result<Reply, BackendError> {
        self.call_again(&call, priority, give_up, Retries::default()).await
    }

    pub(super) async fn call_again(
        self: &Arc<Self>,
        call: &Call,
        priority: Priority,
        give_up: Instant,
        mut retries: Retries,
    ) -> Result<Reply, BackendError> {
        self.driver.check_process()?;

        loop {
            let submitted = self.submit_until(call, priority, give_up);
            match self.wait_for(&submitted, give_up).await.reply {
                Ok(value) => return Ok(Reply { value, is_repeated: retries.is_repeated }),
                Err(failure) => retries.allow(failure, give_up)?,
            }
        }
    }

    pub(crate) async fn extend(
        self: &Arc<Self>,
        leases: &[Extension],
        deadline: Deadline<'_>,
    ) -> Result<(Instant, Vec<Extended>), BackendError> {
        let Deadline { overdue, on_overdue, give_up } = deadline;
        let call = Call::extend(leases);
        let mut retries = Retries::default();

        let (sent_at, value, ask_target) = loop {
            let submitted = self.submit_until(&call, Priority::Urgent, overdue);
            let Exchange { reply, sent_at, .. } = self.wait_for(&submitted, overdue).await;
            match reply {
                Ok(value) => break (sent_at, value, submitted.0.ask_target.lock().take()),
                // A lease counts from the time that its request was sent, so a late reply is still
                // valid.
                Err(Failure::Overdue(error)) => {
                    on_overdue(&error);

                    let lost = give_up.min(sent_at + self.server.settings.longest_flight());
                    let late = self.driver.within(lost, submitted.exchange()).await.ok_or(error)?;
                    let value = late.reply.map_err(Failure::into_error)?;
                    break (sent_at, value, submitted.0.ask_target.lock().take());
                }
                Err(failure) => {
                    if matches!(failure, Failure::NotSent(_)) && overdue < give_up {
                        self.keep_trying_until(give_up);
                    }
                    retries.allow(failure, overdue)?;
                }
            }
        };

        let extended = read_extended(&value, leases.len()).ok_or_else(|| unexpected(&value))?;
        let give_up = give_up.min(Instant::now() + self.server.settings.attempt);
        let confirmed = self.confirm(leases, extended, ask_target, sent_at, give_up).await?;
        Ok((sent_at, confirmed))
    }

    /// Waits until enough replicas have the leases that the server has extended. `ask_target` is
    /// the node that did so after an `ASK`.
    pub(super) async fn confirm(
        self: &Arc<Self>,
        leases: &[Extension],
        mut extended: Vec<Extended>,
        ask_target: Option<Arc<Self>>,
        sent_at: Instant,
        give_up: Instant,
    ) -> Result<Vec<Extended>, BackendError> {
        let is_held = |extended: &Extended| extended.is_held();
        if self.replicas.is_none() || !extended.iter().any(is_held) {
            return Ok(extended);
        }

        let is_asking = ask_target.is_some();
        let link = ask_target.map_or_else(|| self.route(leases[0].key.as_str()), Cow::Owned);
        let Some(replicas) = &link.replicas else { return Ok(extended) };

        let held = leases.iter().zip(&extended).filter(|(_, extended)| is_held(extended));
        let held = held.map(|(lease, _)| lease.clone()).collect();
        let confirmed =
            replicas.confirm(&link.server, &self.driver, held, is_asking, sent_at, give_up).await;

        let mut confirmed = match confirmed {
            Ok(confirmed) => confirmed.into_iter(),
            Err(error) if extended.iter().all(is_held) => return Err(error),
            // The holders of the leases that are gone must still be notified.
            Err(_) => Vec::new().into_iter(),
        };

        for extended in extended.iter_mut().filter(|extended| is_held(extended)) {
            *extended = confirmed.next().unwrap_or(Extended::Unconfirmed);
        }

        Ok(extended)
    }
}
