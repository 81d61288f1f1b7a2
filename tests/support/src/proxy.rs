//! A TCP proxy that injects faults.
//!
//! One thread accepts connections, and one thread forwards each direction of each connection. Bytes
//! pass through the proxy's [`Layer`], if it has one, and then through the current [`Fault`].
//! In a simulation, tasks and pipes take the place of threads and sockets.

mod commands;
mod connection;
mod imitations;
mod path;
mod rule;
mod simulated;

use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use self::commands::CommandCounter;
use self::connection::Connection;
use self::path::Path;
use self::rule::Rule;
pub use self::rule::Verdict;
pub use self::simulated::Flow;
use self::simulated::Pipes;
use crate::simulation;

/// A direction of traffic through a [`Proxy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    Requests,
    /// From the server to the client.
    Replies,
}

/// What a [`Proxy`] does to the traffic of a direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Fault {
    /// Forwards at once.
    #[default]
    Pass,
    /// Silently discards the bytes, and does not even pass on that a side has closed. A connection
    /// that has lost bytes stays dead in that direction, since TCP never continues after a gap.
    /// Later connections are not affected.
    Swallow,
    /// Buffers the bytes, and forwards them in order once the fault is changed.
    Hold,
    /// Forwards each chunk after this delay.
    Delay(Duration),
    /// Replaces each chunk with this text, like a proxy that gives up on a slow server.
    Replace(&'static str),
}

/// A TCP proxy in front of a server on 127.0.0.1, with faults that a test switches on and off.
///
/// The faults apply to both open and future connections. Bytes are counted as they are forwarded.
/// Dropping the proxy closes its connections.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
    acceptor: Option<JoinHandle<()>>,
}

/// A transformation of the traffic that lasts for the proxy's whole life, unlike a [`Fault`].
#[derive(Debug)]
enum Layer {
    Rule(Rule),
    Path(Path),
}

#[derive(Debug, Default)]
struct Shared {
    target: AtomicU16,
    layer: Option<Layer>,
    faults: Mutex<Faults>,
    changed: Condvar,
    connections: Mutex<Vec<Arc<Connection>>>,
    /// The connections in a simulation.
    pipes: Pipes,
    closing: AtomicBool,
    refusing: AtomicBool,
    has_held: AtomicBool,
    accepted: AtomicU64,
    commands: AtomicU64,
    request_bytes: AtomicU64,
    reply_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct Faults {
    requests: Fault,
    replies: Fault,
    /// Replies are swallowed once a request contains this text.
    trigger: Option<&'static str>,
    /// Both directions are held once a request contains this text.
    hold_from: Option<&'static str>,
    /// This direction of one connection is held once a request on it contains the text.
    hold_one_from: Option<(Direction, &'static str)>,
    /// The number and the direction of that connection.
    held_one: Option<(u64, Direction)>,
}

impl Proxy {
    /// Starts a proxy for `127.0.0.1:target` on a free port. The server need not run yet.
    ///
    /// # Panics
    ///
    /// When no port can be bound.
    #[must_use]
    pub fn start(target: u16) -> Self {
        Self::start_on(0, target)
    }

    /// Starts a proxy on a given port, such as that of a server that was killed.
    ///
    /// # Panics
    ///
    /// When the port is taken.
    #[must_use]
    pub fn start_on(port: u16, target: u16) -> Self {
        Self::listen(port, target, None)
    }

    /// Starts a proxy that applies a rule to each Redis command, to imitate a server that supports
    /// only some commands.
    ///
    /// The rule receives each command, with its uppercase name first, and whether the connection
    /// has sent SUBSCRIBE. It is also called with an empty command for each new connection.
    #[must_use]
    pub fn with_rule(
        target: u16,
        rule: impl Fn(&[String], bool) -> Verdict + Send + Sync + 'static,
    ) -> Self {
        Self::listen(0, target, Some(Layer::Rule(Rule(Box::new(rule)))))
    }

    /// Starts a proxy that adds `latency` in each direction. Any number of bytes can be in flight
    /// at once, whereas [`Fault::Delay`] forwards one chunk at a time.
    #[must_use]
    pub fn with_latency(target: u16, latency: Duration) -> Self {
        Self::listen(0, target, Some(Layer::Path(Path { latency, ..Path::default() })))
    }

    /// Starts a proxy that limits the bandwidth of each direction of each connection.
    #[must_use]
    pub fn with_bandwidth(target: u16, bytes_per_second: u64) -> Self {
        let proxy = Self::with_latency(target, Duration::ZERO);
        proxy.set_bandwidth(bytes_per_second);
        proxy
    }

    /// Changes the bandwidth, also of the open connections.
    ///
    /// # Panics
    ///
    /// Unless the proxy was started with a latency or a bandwidth.
    pub fn set_bandwidth(&self, bytes_per_second: u64) {
        let Some(Layer::Path(path)) = &self.shared.layer else { panic!("it simulates no path") };
        path.bytes_per_second.store(bytes_per_second, Ordering::Relaxed);
    }

    fn listen(port: u16, target: u16, layer: Option<Layer>) -> Self {
        let shared = Arc::new(Shared { target: target.into(), layer, ..Shared::default() });
        if simulation::is_on() {
            let port = simulation::listen(port, &shared);
            return Self { port, shared, acceptor: None };
        }

        let listener = TcpListener::bind(("127.0.0.1", port)).expect("the port is free");
        let port = listener.local_addr().expect("the listener is bound").port();
        let acceptor = std::thread::spawn({
            let shared = Arc::clone(&shared);
            move || shared.accept_all(&listener)
        });
        Self { port, shared, acceptor: Some(acceptor) }
    }

    /// The port that clients connect to.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Routes new connections to another server on 127.0.0.1, as an address does after a failover.
    pub fn lead_to(&self, target: u16) {
        self.shared.target.store(target, Ordering::SeqCst);
    }

    /// Sets the fault of one direction.
    pub fn set(&self, direction: Direction, fault: Fault) {
        *self.shared.faults().of(direction) = fault;
        self.shared.notify();
    }

    /// Sets the fault of both directions at once.
    pub fn set_both(&self, fault: Fault) {
        *self.shared.faults() = Faults { requests: fault, replies: fault, ..Faults::default() };
        self.shared.notify();
    }

    /// Ends all faults: the proxy accepts connections and forwards both directions.
    pub fn pass(&self) {
        self.shared.refusing.store(false, Ordering::SeqCst);
        self.set_both(Fault::Pass);
    }

    /// Simulates a silent network, with [`Fault::Swallow`] in both directions.
    pub fn swallow(&self) {
        self.set_both(Fault::Swallow);
    }

    /// Starts to swallow all replies as soon as a request contains `text`.
    pub fn swallow_replies_from(&self, text: &'static str) {
        self.shared.faults().trigger = Some(text);
    }

    /// Holds the next request that contains `text`, and all traffic after it.
    pub fn hold_from(&self, text: &'static str) {
        assert!(!simulation::is_on(), "only a real proxy has this fault");
        self.shared.faults().hold_from = Some(text);
    }

    /// Like [`hold_from`](Self::hold_from), but only for one direction of that request's connection.
    pub fn hold_one_from(&self, direction: Direction, text: &'static str) {
        assert!(!simulation::is_on(), "only a real proxy has this fault");
        self.shared.has_held.store(false, Ordering::SeqCst);
        self.shared.faults().hold_one_from = Some((direction, text));
    }

    /// Closes every open connection and discards its held bytes. New connections are accepted.
    pub fn cut(&self) {
        self.shared.pipes.close_all();
        for connection in self.shared.connections().drain(..) {
            connection.close();
        }
        self.shared.notify();
    }

    /// Ends every [`Fault::Hold`], and closes the client side of each connection. A client sees its
    /// connection close while the server still receives its last requests.
    pub fn hang_up(&self) {
        self.shared.pipes.hang_up();
        for connection in self.shared.connections().iter() {
            connection.hang_up();
        }
        self.pass();
    }

    /// Closes every open connection, and closes each new one at once until [`pass`](Self::pass) is
    /// called.
    pub fn refuse(&self) {
        self.shared.refusing.store(true, Ordering::SeqCst);
        self.cut();
    }

    /// How many connections have been accepted, including those that were closed at once.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.shared.accepted.load(Ordering::SeqCst)
    }

    /// Whether any traffic has run into [`Fault::Hold`].
    #[must_use]
    pub fn has_held(&self) -> bool {
        self.shared.has_held.load(Ordering::SeqCst)
    }

    /// How many connections are open now.
    #[must_use]
    pub fn open(&self) -> usize {
        self.shared.connections().len() + self.shared.pipes.len()
    }

    /// How many Redis commands were forwarded, including those that a client sends by itself, such
    /// as `HELLO` and `CLIENT SETINFO`.
    #[must_use]
    pub fn commands(&self) -> u64 {
        self.shared.commands.load(Ordering::SeqCst)
    }

    /// How many bytes of a direction were forwarded.
    #[must_use]
    pub fn bytes(&self, direction: Direction) -> u64 {
        self.shared.bytes(direction).load(Ordering::SeqCst)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.closing.store(true, Ordering::SeqCst);
        self.refuse();
        if let Some(acceptor) = self.acceptor.take() {
            // This connection wakes the thread that is blocked in `accept`.
            let _ = TcpStream::connect(("127.0.0.1", self.port));
            let _ = acceptor.join();
        }
    }
}

impl Faults {
    fn of(&mut self, direction: Direction) -> &mut Fault {
        match direction {
            Direction::Requests => &mut self.requests,
            Direction::Replies => &mut self.replies,
        }
    }
}

impl Shared {
    fn notify(&self) {
        self.changed.notify_all();
        self.pipes.changed.notify_waiters();
    }

    /// Counts a chunk, and returns the bytes to forward for it. Counting comes first, so that a
    /// test that sees the effect of the bytes also sees their count.
    fn account<'a>(
        &self,
        direction: Direction,
        chunk: &'a [u8],
        counter: &mut CommandCounter,
    ) -> &'a [u8] {
        self.bytes(direction).fetch_add(chunk.len() as u64, Ordering::SeqCst);

        let mut faults = self.faults();
        if direction == Direction::Requests {
            self.commands.fetch_add(counter.count(chunk), Ordering::SeqCst);
            if faults.trigger.is_some_and(|text| String::from_utf8_lossy(chunk).contains(text)) {
                faults.replies = Fault::Swallow;
            }
        }

        match *faults.of(direction) {
            Fault::Replace(text) => text.as_bytes(),
            _ => chunk,
        }
    }

    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connections(&self) -> MutexGuard<'_, Vec<Arc<Connection>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn bytes(&self, direction: Direction) -> &AtomicU64 {
        match direction {
            Direction::Requests => &self.request_bytes,
            Direction::Replies => &self.reply_bytes,
        }
    }

    fn accept_all(self: &Arc<Self>, listener: &TcpListener) {
        for client in listener.incoming() {
            if self.closing.load(Ordering::SeqCst) {
                return;
            }
            let Ok(client) = client else { continue };
            let id = self.accepted.fetch_add(1, Ordering::SeqCst);
            if matches!(&self.layer, Some(Layer::Rule(rule)) if !rule.admits(&client)) {
                let _ = client.shutdown(Shutdown::Both);
                continue;
            }
            let Ok(server) = TcpStream::connect(("127.0.0.1", self.target.load(Ordering::SeqCst)))
            else {
                let _ = client.shutdown(Shutdown::Both);
                continue;
            };
            let connection = Arc::new(Connection::new(id, client, server));
            {
                // The flag is checked under the lock, so that no connection slips in after a
                // `refuse`.
                let mut connections = self.connections();
                if self.refusing.load(Ordering::SeqCst) {
                    connection.close();
                    continue;
                }
                connections.push(Arc::clone(&connection));
            }
            for direction in [Direction::Requests, Direction::Replies] {
                let (shared, connection) = (Arc::clone(self), Arc::clone(&connection));
                std::thread::spawn(move || shared.pump(&connection, direction));
            }
        }
    }
}
