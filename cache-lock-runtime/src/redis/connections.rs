//! Connections: one for each runtime that locks are taken from.
//!
//! A connection is served by a task of the runtime that it was opened on, and stands still or ends
//! with it. So each runtime gets its own, when it first asks, and the entry goes when the runtime
//! does. Callers outside of tokio share the driver's.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use redis::{ErrorKind, PushInfo, PushKind, Value, aio::MultiplexedConnection};
use tokio::{
    runtime::{Handle, Id},
    sync::Notify,
};

use self::{
    authentication::authenticate,
    connection::Destination,
    slot::{OpeningSlot, RuntimeEntry},
};
pub(super) use self::{confirming::ConfirmingConnection, connection::Connection};
use super::{
    backoff::ReconnectBackoff,
    config::{Clients, Endpoint, RedisSettings},
    credentials::{self, Credentials},
    failure::{Failure, describe},
    greeting,
    inbox::{Mailbox, refused},
    sentinel,
    servers::Servers,
    sharding::Sharding,
    window::Window,
};
use crate::{
    driver::{Driver, race},
    telemetry::metrics::ConnectionMetrics,
    types::{
        error::{BackendError, BackendErrorKind},
        owner::TokenSource,
    },
    util::{
        clock::Instant, mutex::Mutex, number_hasher::BuildNumberHasher, unharmed::unless_it_panics,
    },
};

mod authentication;
mod confirming;
mod connection;
mod slot;

/// The first and the longest pause before a server is asked again for pushes that it did not refuse.
const LISTENING_PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// A server that closes so many connections in a row without an answer is not asked for RESP3.
const CLOSED_TO_HELLO: u32 = 2;

/// After so many tries in vain it is said that there are no pushes yet.
const LISTENING_TRIES: u32 = 5;

pub(crate) struct Connections {
    pub(super) servers: Arc<Servers>,
    pub(super) settings: RedisSettings,
    resp2: AtomicBool,
    pub(super) sharding: Sharding,
    /// A connection was opened before, so there is a server.
    known: AtomicBool,
    pub(super) driver: Arc<Driver>,
    pub(super) mailbox: Mailbox,
    slots: Mutex<HashMap<Id, Arc<OpeningSlot>, BuildNumberHasher>>,
    pub(super) backoff: ReconnectBackoff,
    /// The server takes no other commands on a connection that is subscribed.
    apart: AtomicBool,
    /// A connection was lost, or not to be had, and none was opened since.
    broken: AtomicBool,
    /// The same of the driver's connection, over which leases are extended.
    driver_broken: AtomicBool,
    /// A connection was lost, or opened after that.
    replaced: Notify,
    /// So many openings wait for the provider of credentials.
    authenticating: AtomicUsize,
    metrics: ConnectionMetrics,
}

/// A connection that was let in.
struct Opened {
    connection: MultiplexedConnection,
    /// It had to be one without HELLO, as the server closes others.
    plain: bool,
    /// The time after which it needs new credentials.
    renewal: Option<Duration>,
}

impl Connections {
    pub(super) fn new(
        Endpoint { servers, sharded }: Endpoint,
        driver: Arc<Driver>,
        mailbox: Mailbox,
        settings: RedisSettings,
    ) -> Self {
        Self {
            resp2: AtomicBool::new(servers.speak_resp2()),
            sharding: Sharding::new(sharded, servers.speak_resp2()),
            servers: Arc::new(servers),
            settings,
            known: AtomicBool::new(false),
            driver,
            backoff: ReconnectBackoff::new(TokenSource::number()),
            mailbox,
            slots: Mutex::default(),
            apart: AtomicBool::new(false),
            broken: AtomicBool::new(false),
            driver_broken: AtomicBool::new(false),
            replaced: Notify::new(),
            authenticating: AtomicUsize::new(0),
            metrics: ConnectionMetrics::new(),
        }
    }

    /// False if it is known that no pushes arrive.
    pub(crate) fn may_receive_pushes(&self) -> bool {
        self.mailbox.may_receive_pushes()
    }

    /// Pushes arrive now.
    pub(crate) fn receives_pushes(&self) -> bool {
        self.mailbox.receives_pushes()
    }

    /// Has the driver's connection opened, if it is not open: pushes come over it.
    pub(crate) fn attend(self: &Arc<Self>) {
        if !self.receives_pushes()
            && let Some(runtime) = self.driver.handle()
        {
            drop(self.slot(runtime));
        }
    }

    /// The number of connections that are open, or being opened.
    pub(crate) fn len(&self) -> usize {
        self.slots.lock().values().filter(|slot| !slot.without_io.load(Ordering::Acquire)).count()
    }

    /// The connection of a runtime. The first caller has it opened, by a task of that runtime: a
    /// caller whose future stays unpolled keeps no other from it.
    ///
    /// # Cancel safety
    /// The connection is opened all the same, for the next caller.
    pub(super) async fn of_runtime(
        self: &Arc<Self>,
        runtime: &Handle,
    ) -> Result<Arc<Connection>, BackendError> {
        let slot = self.slot(runtime);
        let opened = slot.connection().await;
        match self.driver.handle() {
            Some(driver) if slot.without_io.load(Ordering::Acquire) => {
                self.slot(driver).connection().await
            }
            _ => opened,
        }
    }

    fn slot(self: &Arc<Self>, runtime: &Handle) -> Arc<OpeningSlot> {
        let id = runtime.id();
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.get(&id) {
            return Arc::clone(slot);
        }
        let slot = Arc::new(OpeningSlot::default());
        slots.insert(id, Arc::clone(&slot));
        drop(slots);
        // The task ends with the runtime, and its entry with it.
        let entry = RuntimeEntry { connections: Arc::downgrade(self), slot: Arc::clone(&slot), id };
        let (connections, opening) = (Arc::clone(self), Arc::clone(&slot));
        runtime.spawn(async move { race(opening.end.notified(), connections.serve(entry)).await });
        slot
    }

    /// Opens the connection of an entry, and keeps the entry.
    async fn serve(self: Arc<Self>, entry: RuntimeEntry) {
        let id = entry.id;
        self.backoff.turn(&self.driver).await;
        // Not for each attempt of one opening: the first that succeeds is the one that listens.
        if self.listens(id) {
            self.mailbox.prepare();
        }
        let opened = unless_it_panics(self.open_in_time(|| self.open(id))).await;
        let connection = match opened {
            Some(Ok(connection)) => connection,
            Some(Err(error)) => {
                self.break_off();
                self.backoff.not_opened(&error);
                // A caller that asks again has another one opened, after a pause.
                self.slots.lock().remove(&id);
                return entry.slot.set(Err(error));
            }
            // Its thread has I/O, so that was another panic.
            None if self.listens(id) => return,
            // tokio tells of a runtime without I/O by a panic alone, which the hook of the program reports once.
            None => {
                entry.slot.without_io.store(true, Ordering::Release);
                entry.slot.set(Err(without_io()));
                drop(self);
                return std::future::pending().await;
            }
        };
        entry.slot.set(Ok(Arc::clone(&connection)));
        self.backoff.opened();
        self.retire_moved();
        let broken = self.broken.swap(false, Ordering::Relaxed);
        if broken || self.listens(id) && self.driver_broken.swap(false, Ordering::Relaxed) {
            self.replaced.notify_one();
        }
        let driver = Arc::clone(&self.driver);
        drop(self);
        let listening = async {
            listen_later(&entry.connections, &connection, &driver).await;
            std::future::pending::<()>().await
        };
        race(listening, authenticate(&entry.connections, &connection, &driver)).await;
    }

    /// Pushes come over the connection of this runtime, the driver's.
    fn listens(&self, runtime: Id) -> bool {
        self.driver.handle().is_some_and(|driver| driver.id() == runtime)
    }

    /// Opens a connection. If that takes longer than a request may, another attempt begins beside it:
    /// one connection that hangs says nothing about the next. The first result counts.
    async fn open_in_time<T, F>(&self, open: impl Fn() -> F) -> Result<T, BackendError>
    where
        F: Future<Output = Result<T, BackendError>>,
    {
        let end = Instant::now() + self.settings.opening;
        let mut attempts = Vec::new();
        let mut patience = self.settings.attempt;
        loop {
            attempts.push(Box::pin(open()));
            let first = std::future::poll_fn(|context| {
                for attempt in &mut attempts {
                    if let opened @ Poll::Ready(_) = attempt.as_mut().poll(context) {
                        return opened;
                    }
                }
                Poll::Pending
            });
            let next = (Instant::now() + patience).min(end);
            match self.driver.within(next, first).await {
                Some(opened) => return opened,
                None if end <= Instant::now() => return Err(self.overdue()),
                None => patience = patience.saturating_mul(2),
            }
        }
    }

    async fn open(self: &Arc<Self>, runtime: Id) -> Result<Arc<Connection>, BackendError> {
        loop {
            let server = self.servers.primary(self).await?;
            let opening = async {
                match self.open_once(&server, runtime).await {
                    // Perhaps for what was sent there, which is not sent twice.
                    Err(_) if self.mailbox.broke.load(Ordering::Relaxed) => {
                        self.open_once(&server, runtime).await
                    }
                    opened => opened,
                }
            };
            if let Some(opened) = race(opening, self.servers.moved(&server)).await {
                return opened.map_err(|error| self.servers.name(&server, error));
            }
        }
    }

    async fn open_once(
        self: &Arc<Self>,
        server: &Arc<Clients>,
        runtime: Id,
    ) -> Result<Arc<Connection>, BackendError> {
        let listens = self.listens(runtime);
        let number = self.mailbox.number();
        loop {
            let listens_apart = listens && self.apart.load(Ordering::Relaxed);
            let Opened { mut connection, plain, renewal } =
                self.connection(server, number, runtime).await?;
            if plain && refused(self.mailbox.look(&mut connection, &self.sharding).await).is_err() {
                // A proxy that closes at HELLO, and at PUBLISH as well.
                let Opened { connection, renewal, .. } =
                    self.connection(server, number, runtime).await?;
                self.mailbox.cannot_publish();
                return Ok(self.opened(server, number, renewal, connection, None));
            }
            // Before the first request goes over it: a grant may come before the answer, and tokens say
            // whether they can be handed on.
            let mut apart = None;
            if listens {
                if listens_apart && !self.resp2.load(Ordering::Relaxed) {
                    apart = Some(self.connection(server, number, runtime).await?.connection);
                }
                let opening =
                    self.mailbox.open(number, &mut connection, apart.as_mut(), &self.sharding);
                let must_be_apart = opening.await.map_err(describe)?;
                if must_be_apart && !listens_apart {
                    self.apart.store(true, Ordering::Relaxed);
                    continue;
                }
            } else {
                refused(self.mailbox.look(&mut connection, &self.sharding).await)
                    .map_err(describe)?;
            }
            return Ok(self.opened(server, number, renewal, connection, apart));
        }
    }

    fn opened(
        &self,
        server: &Arc<Clients>,
        number: u64,
        renewal: Option<Duration>,
        connection: MultiplexedConnection,
        apart: Option<MultiplexedConnection>,
    ) -> Arc<Connection> {
        let window = Window::new(Arc::clone(&self.driver), self.metrics.clone());
        let destination = self.destination(server);
        let counted = self.metrics.connection();
        Connection::new(connection, apart, number, destination, renewal, window, counted)
    }

    /// A connection that is let in. What is pushed on it is received, and its end is noticed.
    async fn connection(
        self: &Arc<Self>,
        server: &Clients,
        number: u64,
        runtime: Id,
    ) -> Result<Opened, BackendError> {
        let credentials = self.credentials().await?;
        let mut resp2 = self.resp2.load(Ordering::Relaxed);
        let mut closed = 0;
        loop {
            let plain = closed >= CLOSED_TO_HELLO;
            let client = match (plain, resp2) {
                (true, _) => &server.plain,
                (_, true) => &server.resp2,
                _ => &server.usual,
            };
            let given = credentials.as_ref().map(|credentials| credentials.client(client));
            let given = given.transpose()?;
            let client = given.as_ref().unwrap_or(client);
            let mut config = server.config();
            if !resp2 && !plain {
                let connections = Arc::downgrade(self);
                config = config.set_push_sender(move |info| {
                    if let Some(connections) = connections.upgrade() {
                        connections.receive(number, runtime, &info);
                    }
                    Ok::<(), Infallible>(())
                });
            }
            match client.get_multiplexed_async_connection_with_config(&config).await {
                Ok(mut connection) => {
                    if !plain {
                        self.greet(&mut connection).await?;
                    }
                    // A server that is being restarted closes connections, too, so of those that were
                    // closed nothing is remembered.
                    if !plain {
                        self.resp2.store(resp2, Ordering::Relaxed);
                    }
                    self.sharding.note_protocol(resp2 || plain);
                    self.known.store(true, Ordering::Relaxed);
                    let renewal = credentials.as_ref().and_then(Credentials::renewal);
                    return Ok(Opened { connection, plain, renewal });
                }
                Err(error) if !resp2 && !plain && greeting::refuses_resp3(&error) => resp2 = true,
                Err(error) if greeting::is_closed(&error) => {
                    // A server that was just restarted has nothing to say, and is not waited for.
                    if (closed == 1 || resp2)
                        && let Some(reason) = greeting::ask(client, &self.driver).await
                    {
                        return Err(reason.with_source(error));
                    }
                    closed += 1;
                    if resp2 || plain {
                        return Err(describe(error));
                    }
                }
                // A proxy answers in words of its own while its server is gone.
                Err(error)
                    if error.kind() == ErrorKind::Parse && self.known.load(Ordering::Relaxed) =>
                {
                    return Err(Failure::from(error).into_error());
                }
                Err(error) => {
                    let refusal = greeting::refusal(error);
                    let is_of_provider =
                        credentials.is_some() && refusal.kind() == BackendErrorKind::Denied;
                    return Err(if is_of_provider {
                        credentials::refused(&refusal)
                    } else {
                        refusal
                    });
                }
            }
        }
    }

    /// Gives a connection its name. A server that a sentinel has named must say itself that it is the primary: in the
    /// middle of a failover it may not be yet.
    async fn greet(&self, connection: &mut MultiplexedConnection) -> Result<(), BackendError> {
        if let Some(name) = &self.settings.client_name {
            let named = redis::cmd("CLIENT").arg("SETNAME").arg(name).exec_async(connection).await;
            refused(named).map_err(describe)?;
        }
        if !matches!(*self.servers, Servers::Sentinels(_)) {
            return Ok(());
        }
        // Without the right to call ROLE, the first write that is refused shows a replica.
        let role = redis::cmd("ROLE").query_async::<Vec<Value>>(connection).await;
        match role.as_ref().map(|role| role.first()) {
            Ok(Some(Value::BulkString(role))) if role == b"slave" => {
                let message =
                    "the server that the sentinels report as the primary is still a replica";
                Err(BackendError::new(BackendErrorKind::ReadOnly, message))
            }
            _ => Ok(()),
        }
    }

    /// Takes the connections to a server that is the primary no more out of use.
    pub(super) fn retire_moved(&self) {
        let moved = |slot: &Arc<OpeningSlot>| {
            slot.open().filter(|open| open.destination.has_moved()).cloned()
        };
        let moved: Vec<_> = self.slots.lock().values().filter_map(moved).collect();
        for connection in moved {
            self.retire(&connection, None);
        }
    }

    /// Waits until a connection was lost, or opened after that.
    pub(crate) async fn replaced(&self) {
        self.replaced.notified().await;
    }

    fn break_off(&self) {
        self.broken.store(true, Ordering::Relaxed);
        self.driver_broken.store(true, Ordering::Relaxed);
    }

    /// Why no connection was opened in time.
    pub(super) fn not_accepted(&self) -> BackendError {
        self.backoff.reason().unwrap_or_else(|| self.overdue())
    }

    fn overdue(&self) -> BackendError {
        if self.authenticating.load(Ordering::Relaxed) > 0 {
            return credentials::overdue();
        }
        if self.servers.are_unknown() {
            return sentinel::silent();
        }
        let message = "the server did not accept a connection in time";
        BackendError::new(BackendErrorKind::Timeout, message)
    }

    /// Handles a message that the server has sent unasked. It runs where the connection is read, so it must not block.
    fn receive(&self, number: u64, runtime: Id, info: &PushInfo) {
        if info.kind != PushKind::Disconnection {
            return self.mailbox.receive(info);
        }
        let current = self.slots.lock().get(&runtime).and_then(|slot| slot.open().cloned());
        match current {
            // The next request finds another one, instead of finding out.
            Some(connection) if connection.number == number => {
                let message = "the server closed a new connection";
                let failure = BackendError::new(BackendErrorKind::Unreachable, message);
                self.retire(&connection, connection.is_new().then_some(&failure));
            }
            _ => self.mailbox.close(number),
        }
    }

    /// Takes a connection out of use. What is already sent over it may still be answered. With a
    /// failure the next one is opened after a pause.
    fn retire(&self, connection: &Arc<Connection>, failure: Option<&BackendError>) {
        self.mailbox.close(connection.number);
        let mut slots = self.slots.lock();
        let runtime = connection.runtime.id();
        let current = slots.get(&runtime).and_then(|slot| slot.open());
        if current.is_some_and(|current| Arc::ptr_eq(current, connection))
            && let Some(slot) = slots.remove(&runtime)
        {
            slot.end.notify_one();
            if let Some(failure) = failure {
                self.backoff.failed(failure);
            }
            self.break_off();
            self.replaced.notify_one();
        }
        drop(slots);
        // The next request finds another connection by now.
        connection.window.close();
    }

    fn destination(&self, server: &Arc<Clients>) -> Destination {
        Destination { servers: Arc::clone(&self.servers), server: Arc::clone(server) }
    }

    /// The open connection that a runtime's requests go over, if there is one.
    pub(super) fn current(&self, runtime: &Handle) -> Option<Arc<Connection>> {
        let slots = self.slots.lock();
        let mut slot = slots.get(&runtime.id())?;
        if slot.without_io.load(Ordering::Acquire) {
            slot = slots.get(&self.driver.handle()?.id())?;
        }
        slot.open().cloned()
    }

    /// Ends all openings: the manager has ended, and its thread was their clock.
    pub(super) fn end(&self) {
        for slot in self.slots.lock().values() {
            slot.end.notify_one();
        }
    }
}

/// Has the server listened to that did not refuse it, and could not be listened to when the
/// connection was opened. A full Redis 8.8 refuses SUBSCRIBE until it has memory again. The pauses belong to the
/// connection and to no caller, so they use the timers of the driver's runtime, on which this runs.
async fn listen_later(connections: &Weak<Connections>, connection: &Connection, driver: &Driver) {
    let Connection { number, multiplexed, apart, .. } = connection;
    let is_to_be_opened = |connections: Arc<Connections>| {
        connections.mailbox.to_be_opened.load(Ordering::Relaxed) == *number
    };
    let (mut pause, longest) = LISTENING_PAUSE;
    let mut tries = 0;
    while connections.upgrade().is_some_and(is_to_be_opened) {
        tokio::time::sleep(pause).await;
        pause = pause.saturating_mul(2).min(longest);
        tries += 1;
        let Some(connections) = connections.upgrade() else { return };
        let (mut multiplexed, mut apart) = (multiplexed.clone(), apart.clone());
        let opening = connections.mailbox.open(
            *number,
            &mut multiplexed,
            apart.as_mut(),
            &connections.sharding,
        );
        let end = Instant::now() + connections.settings.opening;
        if let Some(Err(_)) = driver.within(end, opening).await {
            // The next request over it finds out.
            return;
        }
        if tries == LISTENING_TRIES {
            connections.mailbox.warn_of_delay();
        }
    }
}

fn without_io() -> BackendError {
    let message = "the connection could not be opened because this runtime has no I/O driver";
    BackendError::new(BackendErrorKind::Unreachable, message)
}
