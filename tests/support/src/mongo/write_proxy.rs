//! A proxy for MongoDB that resets the connection of one write, and may deliver that write later.

use std::{
    io::{self, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::Duration,
};

use super::wire::{Kind, Message};
use crate::port::free_port;

/// How long the later requests wait for a late write. It may itself wait for their transaction.
const HEAD_START: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    /// The position of the write among those that are sent while the proxy is armed.
    pub(super) write: usize,
    pub(super) arrival: Arrival,
    pub(super) resets: Resets,
}

/// Which retries of the failed write are reset too.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Resets {
    FirstRetry,
    /// The driver retries a commit for two minutes, so only this leaves its outcome unknown.
    EachRetry,
}

/// When the failed write reaches the server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Arrival {
    Never,
    /// After this many later requests.
    After(usize),
    /// At [`WriteProxy::finish`].
    Last,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// The writes that were sent while the proxy was armed.
    pub(super) writes: usize,
    /// The command of the failed write.
    pub(super) failed: Option<String>,
    pub(super) reset_retries: usize,
    /// The requests that have overtaken it.
    pub(super) later_requests: usize,
}

#[derive(Debug)]
pub(super) struct WriteProxy {
    port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    server: u16,
    fault: Option<Fault>,
    is_armed: bool,
    is_closed: bool,
    seen: Seen,
    /// The failed write, while its retries are reset.
    awaits_retry: Option<Message>,
    /// The failed write, until it is delivered.
    held: Option<Message>,
    /// The connection of a delivered write that has no reply yet.
    unanswered: Option<TcpStream>,
    clients: Vec<TcpStream>,
}

impl WriteProxy {
    pub(super) fn start(server: u16, fault: Option<Fault>) -> Self {
        let port = free_port();
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("the port is free");
        let state = Arc::new(Mutex::new(State { server, fault, ..State::default() }));

        let shared = Arc::clone(&state);
        thread::spawn(move || accept(&listener, &shared));

        Self { port, state }
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn set_armed(&self, is_armed: bool) {
        lock(&self.state).is_armed = is_armed;
    }

    pub(super) fn seen(&self) -> Seen {
        lock(&self.state).seen.clone()
    }

    /// Delivers the failed write if it is still held, and waits for its reply.
    pub(super) fn finish(&self) {
        let mut state = lock(&self.state);
        state.deliver();
        let unanswered = state.unanswered.take();
        drop(state);

        if let Some(mut server) = unanswered {
            server.set_read_timeout(None).expect("the socket is open");
            Message::read(&mut server).expect("the server replies");
        }
    }
}

impl Drop for WriteProxy {
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        state.is_closed = true;
        for client in state.clients.drain(..) {
            drop(client.shutdown(Shutdown::Both));
        }
        drop(state);

        // This wakes the listener.
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

impl State {
    /// Returns false if the request's connection must be reset.
    fn admit(&mut self, request: &Message) -> bool {
        let kind = request.kind();
        if kind == Kind::Other {
            return true;
        }

        if self.awaits_retry.as_ref().is_some_and(|failed| request.is_retry_of(failed)) {
            self.seen.reset_retries += 1;
            if self.fault.is_some_and(|fault| fault.resets == Resets::FirstRetry) {
                self.awaits_retry = None;
            }
            return false;
        }

        if self.is_armed && kind == Kind::Write {
            let position = self.seen.writes;
            self.seen.writes += 1;

            if self.fault.is_some_and(|fault| fault.write == position) {
                self.fail(request);
                return false;
            }
        }

        self.deliver_if_due();
        if self.held.is_some() {
            self.seen.later_requests += 1;
        }
        true
    }

    fn fail(&mut self, write: &Message) {
        self.seen.failed = Some(write.command().to_owned());
        self.awaits_retry = Some(write.clone());

        if self.fault.is_some_and(|fault| fault.arrival != Arrival::Never) {
            self.held = Some(write.clone());
            self.deliver_if_due();
        }
    }

    fn deliver_if_due(&mut self) {
        let now = Arrival::After(self.seen.later_requests);
        if self.fault.is_some_and(|fault| fault.arrival == now) {
            self.deliver();
        }
    }

    fn deliver(&mut self) {
        let Some(write) = self.held.take() else { return };

        let mut server = TcpStream::connect(("127.0.0.1", self.server)).expect("the server runs");
        server.write_all(write.bytes()).expect("the server reads");

        server.set_read_timeout(Some(HEAD_START)).expect("the socket is open");
        if server.peek(&mut [0]).is_err() {
            self.unanswered = Some(server);
        }
    }
}

fn accept(listener: &TcpListener, state: &Arc<Mutex<State>>) {
    for client in listener.incoming().flatten() {
        let mut locked = lock(state);
        if locked.is_closed {
            return;
        }
        locked.clients.push(client.try_clone().expect("the socket is open"));

        let state = Arc::clone(state);
        thread::spawn(move || serve(client, &state));
    }
}

/// Forwards the requests of one connection until it ends.
fn serve(mut client: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let port = lock(state).server;
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    server.set_nodelay(true)?;
    client.set_nodelay(true)?;

    let mut replies = server.try_clone()?;
    let mut receiver = client.try_clone()?;
    thread::spawn(move || io::copy(&mut replies, &mut receiver));

    while let Ok(request) = Message::read(&mut client) {
        let is_admitted = lock(state).admit(&request);
        if !is_admitted {
            break;
        }

        server.write_all(request.bytes())?;
    }

    drop(server.shutdown(Shutdown::Both));
    client.shutdown(Shutdown::Both)
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("no thread of the proxy has panicked")
}
