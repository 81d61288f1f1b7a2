//! A fault that resets the connection of one write to MongoDB, and may deliver that write later.

use std::{
    io::Write as _,
    net::TcpStream,
    sync::{Arc, Mutex},
    time::Duration,
};

use super::{
    proxy::{Fate, MongoProxy, lock},
    wire::{Kind, Message},
};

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
    /// At [`FailedWrite::finish`].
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
pub(super) struct FailedWrite {
    pub(super) proxy: MongoProxy,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    server: u16,
    fault: Option<Fault>,
    is_armed: bool,
    seen: Seen,
    /// The failed write, while its retries are reset.
    awaits_retry: Option<Message>,
    /// The failed write, until it is delivered.
    held: Option<Message>,
    /// The connection of a delivered write that has no reply yet.
    unanswered: Option<TcpStream>,
}

impl FailedWrite {
    pub(super) fn start(server: u16, fault: Option<Fault>) -> Self {
        let state = Arc::new(Mutex::new(State { server, fault, ..State::default() }));

        let proxy = MongoProxy::start(server);
        let shared = Arc::clone(&state);
        proxy.set_rule(move |request| lock(&shared).decide(&request.message));

        Self { proxy, state }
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

impl State {
    fn decide(&mut self, request: &Message) -> Fate {
        let kind = request.kind();
        if kind == Kind::Other {
            return Fate::Passes;
        }

        if self.awaits_retry.as_ref().is_some_and(|failed| request.is_retry_of(failed)) {
            self.seen.reset_retries += 1;
            if self.fault.is_some_and(|fault| fault.resets == Resets::FirstRetry) {
                self.awaits_retry = None;
            }
            return Fate::IsReset;
        }

        if self.is_armed && kind == Kind::Write {
            let position = self.seen.writes;
            self.seen.writes += 1;

            if self.fault.is_some_and(|fault| fault.write == position) {
                self.fail(request);
                return Fate::IsReset;
            }
        }

        self.deliver_if_due();
        if self.held.is_some() {
            self.seen.later_requests += 1;
        }
        Fate::Passes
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
