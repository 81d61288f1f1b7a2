//! Joins the pipes of a simulation to the Unix socket of a real server, in lock step.
//!
//! After each write, the bridge blocks for two round trips on a connection of its own. The first
//! may share a turn of the server's event loop with the write. When the second ends, that turn has
//! ended too, and has sent all replies and pushes.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mio::{Events, Interest, Poll, Token};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep_until};

use super::clock::ServerClock;
use super::{Listener, ROUND_TRIP};
use crate::wait::HANG_GUARD;

/// Redis reads at most 16 KiB from a client in one turn.
const READ_IN_ONE_TURN: usize = 16_000;
/// After writing more than this to a client, Redis may leave the rest for its next turn.
const WRITTEN_IN_ONE_TURN: usize = 60_000;

/// An unknown command needs no rights, and shows neither in `MONITOR` nor in the statistics.
const BARRIER: &[u8] = b"barrier\r\n";

/// Bytes on their way. An empty packet closes the connection.
#[derive(Debug)]
struct Packet {
    arrives_at: Instant,
    bytes: Vec<u8>,
}

impl Packet {
    fn new(bytes: Vec<u8>) -> Self {
        Self { arrives_at: Instant::now() + ROUND_TRIP / 2, bytes }
    }
}

#[derive(Debug)]
pub(crate) struct Bridge {
    dir: PathBuf,
    clock: Arc<ServerClock>,
    /// `None` while the server is down.
    sockets: Mutex<Option<Sockets>>,
    accepted: AtomicUsize,
    is_frozen: AtomicBool,
    thawed: Notify,
}

impl Bridge {
    /// Returns `None` outside of a simulation. `dir` contains the server's socket.
    pub(crate) fn new(port: u16, dir: &Path) -> Option<Arc<Self>> {
        if !super::is_on() {
            return None;
        }

        let bridge = Arc::new(Self {
            dir: dir.to_owned(),
            clock: super::server_clock(),
            sockets: Mutex::default(),
            accepted: AtomicUsize::new(0),
            is_frozen: AtomicBool::new(false),
            thawed: Notify::new(),
        });
        super::listen(port, &bridge);
        Some(bridge)
    }

    pub(crate) fn prepare(&self, server: &mut Command) {
        self.clock.prepare(server, &self.dir);
    }

    /// The server has started, and has given this reply to `TIME`.
    pub(crate) fn attach(&self, time: &str) {
        self.clock.note_start(time);

        let sockets = Sockets::open(self.dir.join("socket")).expect("the server listens");
        *self.sockets() = Some(sockets);
    }

    /// The server was killed, which closes its connections.
    pub(crate) fn detach(&self) {
        *self.sockets() = None;
        self.set_frozen(false);
    }

    pub(crate) fn set_frozen(&self, is_frozen: bool) {
        self.is_frozen.store(is_frozen, SeqCst);
        self.thawed.notify_waiters();
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.is_frozen.load(SeqCst)
    }

    /// Runs a test's own request at the simulated time, and forwards the pushes that it causes.
    pub(crate) fn in_step<T>(&self, request: impl FnOnce() -> T) -> T {
        self.clock.update();
        let reply = request();

        self.step(|_| {});
        reply
    }

    /// Changes the sockets, and blocks until the server has reacted.
    fn step(&self, change: impl FnOnce(&mut Sockets)) {
        let mut slot = self.sockets();
        let Some(sockets) = &mut *slot else { return };

        change(sockets);
        if let Err(error) = sockets.settle() {
            assert_ne!(error.kind(), ErrorKind::WouldBlock, "the server hangs");
            *slot = None;
        }
    }

    async fn deliver_requests(self: Arc<Self>, id: Token, mut requests: UnboundedReceiver<Packet>) {
        while let Some(Packet { arrives_at, bytes }) = requests.recv().await {
            sleep_until(arrives_at).await;
            while self.is_frozen() {
                self.thawed.notified().await;
            }

            self.clock.tick();
            self.step(|sockets| sockets.write(id, &bytes));
        }
    }

    fn sockets(&self) -> MutexGuard<'_, Option<Sockets>> {
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Listener for Bridge {
    fn accept(self: Arc<Self>, client: DuplexStream) -> io::Result<()> {
        let id = Token(self.accepted.fetch_add(1, SeqCst));
        let (request_sender, requests) = unbounded_channel();
        let (reply_sender, replies) = unbounded_channel();

        let mut connected = Err(ErrorKind::ConnectionRefused.into());
        self.step(|sockets| connected = sockets.connect(id, reply_sender));
        connected?;

        let (reader, writer) = tokio::io::split(client);
        tokio::spawn(read_requests(reader, request_sender));
        tokio::spawn(self.deliver_requests(id, requests));
        tokio::spawn(deliver_replies(replies, writer));
        Ok(())
    }
}

async fn read_requests(mut client: ReadHalf<DuplexStream>, requests: UnboundedSender<Packet>) {
    let mut buffer = vec![0; READ_IN_ONE_TURN];
    while let Ok(read @ 1..) = client.read(&mut buffer).await {
        let _ = requests.send(Packet::new(buffer[..read].to_vec()));
    }

    let _ = requests.send(Packet::new(Vec::new()));
}

async fn deliver_replies(
    mut replies: UnboundedReceiver<Packet>,
    mut client: WriteHalf<DuplexStream>,
) {
    while let Some(Packet { arrives_at, bytes }) = replies.recv().await {
        sleep_until(arrives_at).await;
        let _ = client.write_all(&bytes).await;
    }

    let _ = client.shutdown().await;
}

/// The real connections to a running server.
#[derive(Debug)]
struct Sockets {
    path: PathBuf,
    control: BufReader<UnixStream>,
    poll: Poll,
    clients: BTreeMap<Token, Client>,
}

#[derive(Debug)]
struct Client {
    socket: mio::net::UnixStream,
    replies: UnboundedSender<Packet>,
    /// It has sent a full packet, which may be part of a large argument.
    sends_much: bool,
}

impl Sockets {
    fn open(path: PathBuf) -> io::Result<Self> {
        let control = open_control(&path)?;
        Ok(Self { path, control, poll: Poll::new()?, clients: BTreeMap::new() })
    }

    fn connect(&mut self, id: Token, replies: UnboundedSender<Packet>) -> io::Result<()> {
        let mut socket = mio::net::UnixStream::connect(&self.path)?;
        self.poll.registry().register(&mut socket, id, Interest::READABLE)?;

        self.clients.insert(id, Client { socket, replies, sends_much: false });
        Ok(())
    }

    fn write(&mut self, id: Token, bytes: &[u8]) {
        let Some(client) = self.clients.get_mut(&id) else { return };

        if bytes.is_empty() {
            // Dropping is not enough: a child that another thread is starting shares the socket.
            let _ = client.socket.shutdown(std::net::Shutdown::Both);
            self.clients.remove(&id);
            return;
        }

        // If the server has closed the connection, the next read shows that.
        let _ = client.socket.write_all(bytes);

        // Redis stops reading at the end of a large argument, and needs another turn for the rest.
        client.sends_much |= bytes.len() == READ_IN_ONE_TURN;
        if client.sends_much {
            let _ = self.wait_for_turn();
        }
    }

    /// Waits until the server has nothing left to do, and forwards what it has sent.
    fn settle(&mut self) -> io::Result<()> {
        let mut received = BTreeMap::<Token, Vec<u8>>::new();
        let mut closed = Vec::new();
        let mut events = Events::with_capacity(self.clients.len() + 16);

        let mut may_have_more = true;
        while may_have_more {
            self.wait_for_turn()?;
            self.wait_for_turn()?;
            self.poll.poll(&mut events, Some(Duration::ZERO))?;

            may_have_more = false;
            for id in events.iter().map(|event| event.token()) {
                let Some(client) = self.clients.get_mut(&id) else { continue };
                let bytes = received.entry(id).or_default();

                match client.socket.read_to_end(bytes) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    _ => closed.push(id),
                }
                may_have_more |= bytes.len() > WRITTEN_IN_ONE_TURN;
            }
        }

        // The kernel reports the sockets in any order.
        for (id, bytes) in received {
            let _ = self.clients[&id].replies.send(Packet::new(bytes));
        }
        for id in closed {
            self.clients.remove(&id);
        }
        Ok(())
    }

    fn wait_for_turn(&mut self) -> io::Result<()> {
        if self.exchange().is_ok() {
            return Ok(());
        }

        // A test may have killed all clients.
        self.control = open_control(&self.path)?;
        self.exchange()
    }

    fn exchange(&mut self) -> io::Result<()> {
        self.control.get_mut().write_all(BARRIER)?;
        match self.control.skip_until(b'\n')? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

fn open_control(path: &Path) -> io::Result<BufReader<UnixStream>> {
    let socket = UnixStream::connect(path)?;
    socket.set_read_timeout(Some(HANG_GUARD))?;
    Ok(BufReader::new(socket))
}
