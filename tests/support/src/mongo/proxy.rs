//! A proxy for MongoDB that decides the fate of each request, and can hide the server's sessions.

use std::{
    fmt,
    io::{self, Write as _},
    mem::DropGuard,
    net::{Shutdown, TcpListener, TcpStream},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
};

use super::wire::Message;
use crate::port::free_port;

/// What a [`MongoProxy`] does with a request.
#[derive(Clone, Copy, Debug)]
pub enum Fate {
    /// It is forwarded.
    Passes,
    /// It is not forwarded, and the connection stays open.
    IsLost,
    /// It is not forwarded, and the connection closes.
    IsReset,
    /// The server executes it, and the connection closes instead of the reply.
    LosesItsReply,
}

/// A request that has reached a [`MongoProxy`].
#[derive(Debug)]
pub struct MongoRequest {
    /// Connections are numbered from 0 in the order of their opening.
    pub connection: usize,
    pub(super) message: Message,
}

impl MongoRequest {
    /// Whether `text` occurs anywhere in the request.
    #[must_use]
    pub fn contains(&self, text: &str) -> bool {
        self.message.position(text.as_bytes()).is_some()
    }
}

/// It passes each request until it gets a rule. Dropping it closes its connections.
pub struct MongoProxy {
    port: u16,
    shared: Arc<Shared>,
}

type Rule = Box<dyn FnMut(&MongoRequest) -> Fate + Send>;

struct Shared {
    server: u16,
    rule: Mutex<Rule>,
    hides_sessions: AtomicBool,
    /// Each connection so far, or `None` once the proxy is dropped.
    clients: Mutex<Option<Vec<TcpStream>>>,
}

impl MongoProxy {
    /// Starts a proxy for the server on the port `server`.
    #[must_use]
    pub fn start(server: u16) -> Self {
        let port = free_port();
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("the port is free");
        let shared = Arc::new(Shared {
            server,
            rule: Mutex::new(Box::new(|_| Fate::Passes)),
            hides_sessions: AtomicBool::new(false),
            clients: Mutex::new(Some(Vec::new())),
        });

        let acceptor = Arc::clone(&shared);
        thread::spawn(move || acceptor.accept(&listener));

        Self { port, shared }
    }

    /// The URI that leads through the proxy.
    #[must_use]
    pub fn uri(&self) -> String {
        format!("mongodb://127.0.0.1:{}/?directConnection=true", self.port)
    }

    /// `rule` gets one request at a time, so the others wait while it blocks.
    pub fn set_rule(&self, rule: impl FnMut(&MongoRequest) -> Fate + Send + 'static) {
        *lock(&self.shared.rule) = Box::new(rule);
    }

    /// The number of the next connection.
    #[must_use]
    pub fn connections(&self) -> usize {
        lock(&self.shared.clients).as_ref().map_or(0, Vec::len)
    }

    /// From now on, the server seems to have no sessions.
    pub fn hide_sessions(&self) {
        self.shared.hides_sessions.store(true, SeqCst);
    }
}

impl fmt::Debug for MongoProxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.uri())
    }
}

impl Drop for MongoProxy {
    fn drop(&mut self) {
        let clients = lock(&self.shared.clients).take();
        clients.iter().flatten().for_each(close);

        // This wakes the listener.
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

impl Shared {
    fn accept(self: Arc<Self>, listener: &TcpListener) {
        for client in listener.incoming().flatten() {
            let Some(clients) = &mut *lock(&self.clients) else { return };
            let connection = clients.len();
            clients.push(client.try_clone().expect("the socket is open"));

            let shared = Arc::clone(&self);
            thread::spawn(move || shared.serve(connection, &client));
        }
    }

    /// Each direction closes its target when it ends, which ends the other one.
    fn serve(&self, connection: usize, client: &TcpStream) -> io::Result<()> {
        let _closes = DropGuard::new(client, close);
        let server = TcpStream::connect(("127.0.0.1", self.server))?;
        server.set_nodelay(true)?;
        client.set_nodelay(true)?;

        let loses_reply = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| self.forward_replies(&server, client, &loses_reply));
            self.forward_requests(connection, client, &server, &loses_reply)
        })
    }

    fn forward_requests(
        &self,
        connection: usize,
        mut client: &TcpStream,
        mut server: &TcpStream,
        loses_reply: &AtomicBool,
    ) -> io::Result<()> {
        let _closes = DropGuard::new(server, close);

        loop {
            let request = MongoRequest { connection, message: Message::read(&mut client)? };

            let fate = lock(&self.rule)(&request);
            match fate {
                Fate::Passes => {}
                Fate::IsLost => continue,
                Fate::IsReset => return Ok(()),
                Fate::LosesItsReply => loses_reply.store(true, SeqCst),
            }

            server.write_all(request.message.bytes())?;
        }
    }

    fn forward_replies(
        &self,
        mut server: &TcpStream,
        mut client: &TcpStream,
        loses_reply: &AtomicBool,
    ) -> io::Result<()> {
        let _closes = DropGuard::new(client, close);

        loop {
            let mut reply = Message::read(&mut server)?;
            if loses_reply.load(SeqCst) {
                return Ok(());
            }

            if self.hides_sessions.load(SeqCst) {
                reply.hide_sessions();
            }
            client.write_all(reply.bytes())?;
        }
    }
}

fn close(stream: &TcpStream) {
    drop(stream.shutdown(Shutdown::Both));
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread of the proxy has panicked")
}
