//! A request for a lock, and what becomes of it if its answer is not seen.

use std::{mem, pin::pin, sync::Arc, time::Duration};

use redis::{RedisError, Value};
use tokio::runtime::Handle;

use super::{
    ATTEMPTS_IN_FLIGHT, RELEASE_PAUSE, RedisStore,
    call::{Call, count_granted, read_acquired, read_released},
    connections::Connection,
    failure::Failure,
    is_answer, unexpected,
    window::{Lane, Permit, Room},
};
use crate::{
    protocol::messages::{
        AcquireError, AcquireRequest, AcquireResponse, Extended, Extension, Fate, Progress,
        ReleaseOutcome, ReleaseRequest, RequestKind,
    },
    types::{
        error::{BackendError, BackendErrorKind},
        key::LockKey,
        lease::attempt,
    },
    util::{clock::Instant, log},
};

impl RedisStore {
    pub(crate) async fn acquire(
        &self,
        request: &AcquireRequest,
        runtime: Option<&Handle>,
        progress: &impl Fn(Progress),
    ) -> Result<AcquireResponse, AcquireError> {
        let mut pending = PendingAcquire { store: self, request, sent: None };
        let attempt = attempt(self.inner.attempt, request.expire);
        let mut delayed = false;
        loop {
            // What it waits for is told before its caller gives up.
            let give_up = Instant::now() + attempt / 10 * 9;
            let connected = self.connection_of(runtime, give_up).await;
            // Without a connection its tokens are asked under again.
            let connection =
                connected.map_err(|error| AcquireError { error, fate: Fate::Refused })?;
            let permit = match connection.window.enter(Lane::Acquires) {
                Room::Now(permit) => Some(permit),
                Room::Full => {
                    if !delayed {
                        delayed = true;
                        progress(Progress::Delayed);
                    }
                    connection.window.turn(Lane::Acquires).await
                }
                Room::Closed => None,
            };
            // Otherwise the connection was replaced before the request was sent.
            if let Some(permit) = permit {
                if delayed {
                    progress(Progress::Sent);
                }
                // Boxed while it is in flight: a request that waits for its turn needs little room.
                return Box::pin(pending.send(connection, permit, attempt)).await;
            }
        }
    }

    /// Whether one request may name all of these locks. A user who may not read the records requests them one by one.
    pub(crate) fn supports_set<'a>(&self, keys: impl Iterator<Item = &'a LockKey>) -> bool {
        let connections = self.connections();
        connections.mailbox.rights().reads && connections.sharding.allows(keys)
    }

    /// Asks for several locks in one request.
    pub(crate) async fn acquire_all(
        &self,
        requests: &[AcquireRequest],
        runtime: Option<&Handle>,
    ) -> Vec<Result<AcquireResponse, AcquireError>> {
        let refused = |error: BackendError| {
            let refuse = |_| Err(AcquireError { error: error.clone(), fate: Fate::Refused });
            requests.iter().map(refuse).collect()
        };
        let Some(first) = requests.first() else { return Vec::new() };
        let give_up = Instant::now() + attempt(self.inner.attempt, first.expire);
        let (connection, permit) = match self.room(runtime, give_up).await {
            Ok(room) => room,
            Err(error) => return refused(error),
        };
        // The first connection may have shown a cluster or a proxy. The caller then requests each lock by itself.
        if !self.supports_set(requests.iter().map(|request| &request.key)) {
            return requests.iter().map(|_| Ok(AcquireResponse::Taken)).collect();
        }
        let sent_at = Instant::now();
        let sent = SentAcquire {
            connection: Arc::clone(&connection),
            sent_at,
            permit: Some(permit),
            order_lost: false,
        };
        let mut pending = PendingSet { store: self, requests, sent };
        let call = Call::acquire_all(&self.inner.scripts, requests);
        let answer = self.run_over(&connection, &call, give_up).await;
        if is_answer(&answer)
            && let Some(permit) = pending.sent.permit.take()
        {
            permit.answered();
        }
        let answer = self.confirm_grants(requests, answer, &connection, sent_at, give_up).await;
        if let Ok(number @ Value::BulkString(_)) = &answer
            && let Some(got) = read_acquired(number, sent_at)
        {
            pending.requests = &[];
            return requests.iter().map(|_| Ok(got.clone())).collect();
        }
        let mut pending = pending.split();
        let mut answers = match answer {
            Ok(Value::Array(answers)) => answers.into_iter(),
            // It is the answer to each.
            answer => {
                return pending.iter_mut().map(|one| one.read(answer.clone(), sent_at)).collect();
            }
        };
        let read = |one: &mut PendingAcquire<'_>| match answers.next() {
            Some(Value::ServerError(error)) => {
                one.read(Err(Failure::from(RedisError::from(error))), sent_at)
            }
            Some(value) => one.read(Ok(value), sent_at),
            // A lock before this one is taken.
            None => {
                one.sent = None;
                Ok(AcquireResponse::Taken)
            }
        };
        pending.iter_mut().map(read).collect()
    }

    /// Passes a response on once enough replicas have the locks that it grants. Otherwise the locks are released.
    async fn confirm_grants(
        &self,
        requests: &[AcquireRequest],
        response: Result<Value, Failure>,
        connection: &Connection,
        sent_at: Instant,
        give_up: Instant,
    ) -> Result<Value, Failure> {
        let value = response?;
        if self.inner.replicas.is_none() {
            return Ok(value);
        }
        let granted = &requests[..count_granted(&value, requests.len(), sent_at)];
        if granted.is_empty() {
            return Ok(value);
        }
        // Boxed, or each request would have room for it.
        let confirmed = Box::pin(self.confirm_or_release(granted, sent_at, give_up)).await;
        // The server may have been replaced meanwhile, and its replicas not know yet.
        let is_primary = connection.check_primary().map_err(Failure::from);
        confirmed.map_err(Failure::Aborted).and(is_primary).map(|()| value)
    }

    async fn confirm_or_release(
        &self,
        granted: &[AcquireRequest],
        sent_at: Instant,
        give_up: Instant,
    ) -> Result<(), BackendError> {
        let lease = |AcquireRequest { key, token, expire, .. }: &AcquireRequest| Extension {
            key: key.clone(),
            token: token.clone(),
            expire: *expire,
        };
        let leases: Vec<_> = granted.iter().map(lease).collect();
        let kept = vec![Extended::Kept; leases.len()];
        let error = match self.confirmed(&leases, kept, sent_at, give_up).await {
            Ok(confirmed) if confirmed.iter().all(|lease| *lease == Extended::Kept) => {
                return Ok(());
            }
            Ok(_) => {
                let message = "the server that granted the lock is no longer the primary";
                BackendError::new(BackendErrorKind::Unavailable, message)
            }
            Err(error) => error,
        };
        // Before the caller gets the error: the process may end right after. The take-back repeats a release that fails.
        let release = |Extension { key, token, expire }| {
            (key, ReleaseRequest::new(token, expire, sent_at + expire))
        };
        let releases: Vec<_> = leases.into_iter().map(release).collect();
        match &releases[..] {
            [(key, release)] => drop(self.release(key, release, give_up).await),
            releases => drop(self.release_all(releases, give_up).await),
        }
        Err(error)
    }

    /// A runtime's connection, with room for a request.
    async fn room(
        &self,
        runtime: Option<&Handle>,
        give_up: Instant,
    ) -> Result<(Arc<Connection>, Permit), BackendError> {
        loop {
            let connection = self.connection_of(runtime, give_up).await?;
            let permit = match connection.window.enter(Lane::Acquires) {
                Room::Now(permit) => Some(permit),
                Room::Full => {
                    let turn = connection.window.turn(Lane::Acquires);
                    let turn = self.inner.driver.within(give_up, turn).await;
                    turn.ok_or_else(BackendError::overloaded)?
                }
                Room::Closed => None,
            };
            if let Some(permit) = permit {
                return Ok((connection, permit));
            }
        }
    }

    /// Takes back a request that went over `connection` and was not answered.
    ///
    /// Behind it on the same connection a release is sure to find what it took. If that connection
    /// does not answer, another one is asked as well, which helps if the request was carried out
    /// already. If it is over, what was sent over it may still arrive, so the release is repeated.
    /// While no server answers it is tried until the record has run out.
    ///
    /// `order_lost`: a proxy may have answered. It keeps no order, so a release that finds nothing is repeated.
    pub(super) fn forget(
        &self,
        connection: Arc<Connection>,
        key: LockKey,
        over: ReleaseRequest,
        mut permit: Option<Permit>,
        order_lost: bool,
    ) {
        let store = self.clone();
        self.inner.driver.spawn(async move {
            let attempt = store.inner.attempt;
            let now = Instant::now();
            // What is in flight may be carried out by then.
            let arrived = (now + over.expire.min(attempt * ATTEMPTS_IN_FLIGHT)) + attempt;
            let over = ReleaseRequest { lasts: over.lasts.max(now) + attempt, ..over };
            let rights = store.connections().mailbox.rights();
            let call = Call::release(&store.inner.scripts, &key, &over, rights);
            let mut behind = pin!(store.run_over(&connection, &call, arrived));
            let soon = Instant::now() + attempt;
            let answer = match store.inner.driver.within(soon, behind.as_mut()).await {
                Some(answer) => answer,
                None => {
                    drop(permit.take());
                    store.release_at_last(&key, &over).await;
                    behind.await
                }
            };
            // The server was busy with the request until now.
            drop(permit);
            let found = answer.map(|value| read_released(&value));
            if found.is_err() || order_lost && !matches!(found, Ok(Some(true))) {
                store.release_stray(&key, &over, arrived).await;
            }
            log::debug!(%key, "undid a request that got no response");
        });
    }

    /// Releases what a request takes that may still be on its way, until it has `arrived`. If the server
    /// does not answer, it is asked until the record has run out.
    async fn release_stray(&self, key: &LockKey, over: &ReleaseRequest, arrived: Instant) {
        let (mut pause, mut answered) = (RELEASE_PAUSE, false);
        while Instant::now() < if answered { arrived } else { over.lasts } {
            let released = self.release(key, over, over.lasts).await;
            if matches!(released, Ok(ReleaseOutcome::Released)) {
                return;
            }
            answered = released.is_ok();
            let until = if answered { arrived } else { over.lasts };
            self.pause(&mut pause, until).await;
        }
    }
}

/// A request for a lock, and what becomes of its tokens if its asker is gone.
///
/// One that was not sent changes nothing: the release of the old token that it carries as well is under
/// way, and goes on. Its tokens are asked under over one connection at a time: an earlier request over another one may
/// still be on its way, even if that connection has broken, and could take the lock at any later time,
/// also when no caller wants it any more. So where the answer is not seen, the tokens are over, and what
/// they may take is taken back.
struct PendingAcquire<'a> {
    store: &'a RedisStore,
    request: &'a AcquireRequest,
    /// Until the asker has seen the answer, or it is known that the request was not carried out.
    sent: Option<SentAcquire>,
}

/// A request for several locks. Unless one answer grants all, it becomes a [`PendingAcquire`] for each.
struct PendingSet<'a> {
    store: &'a RedisStore,
    /// Those whose answers the asker has not seen.
    requests: &'a [AcquireRequest],
    sent: SentAcquire,
}

impl<'a> PendingSet<'a> {
    fn split(&mut self) -> Vec<PendingAcquire<'a>> {
        let Self { store, requests, sent } = self;
        let pending = |request| {
            let (connection, permit) = (Arc::clone(&sent.connection), sent.permit.take());
            PendingAcquire {
                store,
                request,
                sent: Some(SentAcquire { connection, permit, ..*sent }),
            }
        };
        mem::take(requests).iter().map(pending).collect()
    }
}

impl Drop for PendingSet<'_> {
    fn drop(&mut self) {
        drop(self.split());
    }
}

struct SentAcquire {
    connection: Arc<Connection>,
    sent_at: Instant,
    /// Until the answer is there.
    permit: Option<Permit>,
    /// Something else answered in the server's stead.
    order_lost: bool,
}

impl PendingAcquire<'_> {
    /// Asks over a connection, until the time of the attempt is over.
    async fn send(
        &mut self,
        connection: Arc<Connection>,
        permit: Permit,
        attempt: Duration,
    ) -> Result<AcquireResponse, AcquireError> {
        let mailbox = &self.store.connections().mailbox;
        // Its manager may get pushes only since it made the token. The next request is under another one.
        let wait =
            self.request.wait && self.request.token.can_be_granted() && mailbox.receives_pushes();
        let sent_at = Instant::now();
        let give_up = sent_at + attempt;
        self.sent = Some(SentAcquire {
            connection: Arc::clone(&connection),
            sent_at,
            permit: Some(permit),
            order_lost: false,
        });
        let scripts = &self.store.inner.scripts;
        let call = Call::acquire(scripts, self.request, wait, mailbox.rights());
        let answer = self.store.run_over(&connection, &call, give_up).await;
        if is_answer(&answer)
            && let Some(permit) = self.sent.as_mut().and_then(|sent| sent.permit.take())
        {
            permit.answered();
        }
        let requests = std::slice::from_ref(self.request);
        let answer =
            self.store.confirm_grants(requests, answer, &connection, sent_at, give_up).await;
        self.read(answer, sent_at)
    }

    fn read(
        &mut self,
        answer: Result<Value, Failure>,
        sent_at: Instant,
    ) -> Result<AcquireResponse, AcquireError> {
        let failure = match answer {
            Ok(value) => {
                self.store.note_refusal(&value);
                if let Some(response) = read_acquired(&value, sent_at) {
                    self.sent = None;
                    return Ok(response);
                }
                // What cannot be read tells nothing: the request may have been carried out.
                Failure::Unknown(unexpected(&value))
            }
            Err(failure) => failure,
        };
        if let Some(sent) = &mut self.sent {
            sent.order_lost = matches!(failure, Failure::Unknown(_));
        }
        let fate = match failure {
            Failure::Refused(_) => {
                // It is known that it was not carried out.
                self.sent = None;
                Fate::Refused
            }
            Failure::Aborted(_) | Failure::Unknown(_) | Failure::Overdue(_) => Fate::Unanswered,
            Failure::Closed(_) => Fate::Broken,
        };
        Err(AcquireError { error: failure.into_error(), fate })
    }
}

impl Drop for PendingAcquire<'_> {
    fn drop(&mut self) {
        let Self { store, request, sent } = self;
        let Some(SentAcquire { connection, sent_at, mut permit, order_lost }) = sent.take() else {
            return;
        };
        let AcquireRequest { key, token, kind, expire, .. } = request;
        let old = match kind {
            // A yield is not made up for later.
            RequestKind::Pass(old) => Some(ReleaseRequest { yields: false, ..old.clone() }),
            _ => None,
        };
        if permit.is_some() && sent_at + store.inner.attempt <= Instant::now() {
            drop(store.overdue(&connection));
        }
        let new = ReleaseRequest::new(token.clone(), *expire, Instant::now() + *expire);
        for over in [Some(new), old].into_iter().flatten() {
            store.forget(Arc::clone(&connection), key.clone(), over, permit.take(), order_lost);
        }
    }
}
