//! Requests for a lock on their way: the connection that carries them, and the task that waits for the answer.

use std::{sync::Arc, time::Duration};

use tokio::runtime::Handle;

use super::{KeyEntry, KeyQueues};
use crate::{
    driver::race,
    protocol::messages::{AcquireError, AcquireRequest, Fate, Progress},
    types::{
        error::{BackendError, BackendErrorKind},
        waiter::RequestFuture,
    },
};

impl KeyQueues {
    /// A request over the connection of `runtime`, or over the driver's.
    pub(super) fn send(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        request: AcquireRequest,
        runtime: Option<Handle>,
    ) -> RequestFuture {
        let (queues, token, over) = (Arc::clone(self), request.token.clone(), runtime.clone());
        let progress = {
            let (queues, entry, token) = (Arc::clone(self), Arc::clone(entry), token.clone());
            move |progress| {
                queues.at(&entry, |machine| match progress {
                    Progress::Delayed => machine.delayed(&token),
                    Progress::Sent => machine.sent(&token),
                });
            }
        };
        let answer = async move { queues.store.acquire(&request, over.as_ref(), &progress).await };
        RequestFuture { token, answer: Box::pin(answer), runtime }
    }

    /// Sends a request over the driver's connection, and has the driver wait for the answer.
    pub(super) fn send_from_driver(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        request: AcquireRequest,
    ) {
        let request = self.send(entry, request, None);
        self.drive(entry, request, Duration::MAX);
    }

    /// Has the driver wait for the answer to a request, unless the connection that it went over
    /// brings no answer within the patience.
    pub(super) fn drive(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        request: RequestFuture,
        patience: Duration,
    ) {
        let (queues, entry) = (Arc::clone(self), Arc::clone(entry));
        self.driver.spawn(async move {
            let RequestFuture { token, mut answer, runtime } = request;
            let first = queues.unless_stalled(&mut answer, runtime.as_ref(), patience).await;
            // A request without an answer is taken back before the next one is sent.
            drop(answer);
            let first = first.unwrap_or_else(|| Err(abandoned()));
            queues.at(&entry, |machine| machine.answered(&token, first));
        });
    }

    /// The answer to a request, or `None` if the connection of its runtime brings no answer within the patience.
    pub(super) async fn unless_stalled<F: Future + Unpin>(
        &self,
        answer: &mut F,
        runtime: Option<&Handle>,
        patience: Duration,
    ) -> Option<F::Output> {
        let Some(runtime) = runtime else { return Some(answer.await) };
        // Boxed, or the task of each claim and each pass would be 5 KB larger.
        race(answer, Box::pin(self.store.stalled(runtime, patience, true))).await
    }
}

/// What becomes of a request on a connection that stands still.
pub(super) fn abandoned() -> AcquireError {
    let error = BackendError::new(BackendErrorKind::Timeout, "the server did not respond");
    AcquireError { error, fate: Fate::Abandoned }
}
