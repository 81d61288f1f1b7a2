//! Forwards a proxy's connections in a simulation.
//!
//! Each direction has two tasks. One reads ahead and applies the proxy's layer, and the other waits
//! for each chunk's arrival and applies the fault.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::{fmt, io};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, split};
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::commands::CommandCounter;
use super::path::Path;
use super::rule::{Rule, read_command};
use super::{Direction, Fault, Layer, Proxy, Shared, Verdict};
use crate::simulation::{self, Listener};

type Observer = Box<dyn Fn(u64, Direction, &[u8]) + Send + Sync>;

#[derive(Default)]
pub(super) struct Pipes {
    open: Mutex<BTreeMap<u64, Pipe>>,
    pub(super) changed: Notify,
    observer: OnceLock<Observer>,
}

/// The tasks of a connection. Aborting those of one side closes that side.
#[derive(Default)]
struct Pipe {
    client_side: JoinSet<()>,
    server_side: JoinSet<()>,
    flow: Flow,
    is_forgotten: bool,
}

/// What a connection is used for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flow {
    /// It has not sent `SUBSCRIBE`.
    #[default]
    Requests,
    /// It has sent `SUBSCRIBE`.
    Subscription,
}

struct Chunk {
    arrives_at: Instant,
    /// `None` closes the connection.
    bytes: Option<Vec<u8>>,
}

impl Chunk {
    fn now(bytes: Option<Vec<u8>>) -> Self {
        Self { arrives_at: Instant::now(), bytes }
    }
}

impl Proxy {
    /// Calls `observer` with each chunk that is forwarded, and the number of its connection.
    ///
    /// # Panics
    /// Outside of a simulation, and when the proxy has an observer already.
    pub fn observe(&self, observer: impl Fn(u64, Direction, &[u8]) + Send + Sync + 'static) {
        assert!(simulation::is_on(), "only a simulated proxy has an observer");

        let result = self.shared.pipes.observer.set(Box::new(observer));
        assert!(result.is_ok(), "a proxy has one observer");
    }

    /// Silently drops all further traffic of the open connections of this kind, as a firewall does
    /// that has forgotten them. They no longer count as open, and new connections work.
    ///
    /// # Panics
    /// Outside of a simulation.
    pub fn forget(&self, flow: Flow) {
        assert!(simulation::is_on(), "only a simulated proxy has this fault");

        for pipe in self.shared.pipes.open().values_mut() {
            pipe.is_forgotten |= pipe.flow == flow;
        }
    }

    /// Closes the forgotten connections, as TCP's keepalive does in the end.
    pub fn close_forgotten(&self) {
        self.shared.pipes.open().retain(|_, pipe| !pipe.is_forgotten);
    }
}

impl Pipes {
    pub(super) fn len(&self) -> usize {
        self.open().values().filter(|pipe| !pipe.is_forgotten).count()
    }

    fn is_forgotten(&self, id: u64) -> bool {
        self.open().get(&id).is_some_and(|pipe| pipe.is_forgotten)
    }

    fn note_flow(&self, id: u64, chunk: &[u8]) {
        if chunk.starts_with(b"*2\r\n$9\r\nSUBSCRIBE")
            && let Some(pipe) = self.open().get_mut(&id)
        {
            pipe.flow = Flow::Subscription;
        }
    }

    pub(super) fn close_all(&self) {
        self.open().clear();
    }

    pub(super) fn hang_up(&self) {
        for pipe in self.open().values_mut() {
            pipe.client_side.abort_all();
        }
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<u64, Pipe>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Pipes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pipes").field("open", &self.len()).finish()
    }
}

impl Listener for Shared {
    fn accept(self: Arc<Self>, mut client: DuplexStream) -> io::Result<()> {
        if self.closing.load(SeqCst) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }

        let id = self.accepted.fetch_add(1, SeqCst);
        if let Some(Layer::Rule(rule)) = &self.layer
            && let Verdict::Close(text) = rule.0(&[], false)
        {
            tokio::spawn(async move { client.write_all(text.as_bytes()).await });
            return Ok(());
        }

        // Otherwise the client's pipe is dropped, which closes it.
        if !self.refusing.load(SeqCst)
            && let Ok(server) = simulation::connect(self.target.load(SeqCst))
        {
            self.join(id, client, server);
        }
        Ok(())
    }
}

impl Shared {
    fn join(self: Arc<Self>, id: u64, client: DuplexStream, server: DuplexStream) {
        let (from_client, to_client) = split(client);
        let (from_server, to_server) = split(server);
        let (request_sender, requests) = unbounded_channel();
        let (reply_sender, replies) = unbounded_channel();
        let this = || Arc::clone(&self);

        let mut pipe = Pipe::default();
        pipe.client_side.spawn(this().read_requests(
            from_client,
            request_sender,
            reply_sender.clone(),
        ));
        pipe.server_side.spawn(this().deliver(id, Direction::Requests, requests, to_server));
        pipe.server_side.spawn(read_chunks(self.path(), from_server, reply_sender));
        pipe.client_side.spawn(this().deliver(id, Direction::Replies, replies, to_client));
        self.pipes.open().insert(id, pipe);
    }

    fn path(&self) -> Path {
        match &self.layer {
            Some(Layer::Path(path)) => path.clone(),
            _ => Path::default(),
        }
    }

    async fn read_requests(
        self: Arc<Self>,
        client: ReadHalf<DuplexStream>,
        requests: UnboundedSender<Chunk>,
        replies: UnboundedSender<Chunk>,
    ) {
        let Some(Layer::Rule(rule)) = &self.layer else {
            return read_chunks(self.path(), client, requests).await;
        };

        if let Err(text) = read_commands(rule, client, &requests).await {
            let _ = replies.send(Chunk::now(Some(text.into())));
            let _ = replies.send(Chunk::now(None));
            // The other direction closes the connection once it has written the text.
            std::future::pending().await
        }
    }

    /// Applies the faults to each chunk, and to the close that follows the last one.
    async fn deliver(
        self: Arc<Self>,
        id: u64,
        direction: Direction,
        mut chunks: UnboundedReceiver<Chunk>,
        mut to: WriteHalf<DuplexStream>,
    ) {
        let mut counter = CommandCounter::default();
        loop {
            let chunk = chunks.recv().await.unwrap_or_else(|| Chunk::now(None));
            if chunk.arrives_at > Instant::now() {
                sleep_until(chunk.arrives_at).await;
            }
            self.wait_out_fault(direction).await;
            if self.pipes.is_forgotten(id) {
                return std::future::pending().await;
            }

            let Some(bytes) = chunk.bytes else { break };
            self.pipes.note_flow(id, &bytes);
            let bytes = self.account(direction, &bytes, &mut counter);
            if let Some(observer) = self.pipes.observer.get() {
                observer(id, direction, bytes);
            }

            // If this side has closed, the other direction passes that on.
            let _ = to.write_all(bytes).await;
        }

        self.pipes.open().remove(&id);
    }

    /// Never returns if the chunk is swallowed, since TCP does not continue after a gap.
    async fn wait_out_fault(&self, direction: Direction) {
        loop {
            let fault = *self.faults().of(direction);
            match fault {
                Fault::Pass | Fault::Replace(_) => return,
                Fault::Swallow => std::future::pending().await,
                Fault::Delay(delay) => return sleep(delay).await,
                Fault::Hold => {
                    self.has_held.store(true, SeqCst);
                    self.pipes.changed.notified().await;
                }
            }
        }
    }
}

async fn read_chunks(path: Path, mut from: ReadHalf<DuplexStream>, chunks: UnboundedSender<Chunk>) {
    let mut buffer = vec![0; 16 * 1024];
    let mut busy_until = Instant::now();

    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let bytes = buffer[..read].to_vec();
        busy_until = busy_until.max(Instant::now()) + path.time_to_send(&bytes);
        let _ = chunks.send(Chunk { arrives_at: busy_until + path.latency, bytes: Some(bytes) });
    }

    let _ = chunks.send(Chunk { arrives_at: Instant::now() + path.latency, bytes: None });
}

/// Fails with the rule's text if the rule closes the connection.
async fn read_commands(
    rule: &Rule,
    mut client: ReadHalf<DuplexStream>,
    requests: &UnboundedSender<Chunk>,
) -> Result<(), &'static str> {
    let mut unread = Vec::with_capacity(16 * 1024);
    let mut subscribed = false;

    while let Ok(1..) = client.read_buf(&mut unread).await {
        let mut rest = unread.as_slice();
        let mut parsed = 0;
        while let Ok(command) = read_command(&mut rest) {
            parsed = unread.len() - rest.len();
            let forwarded = rule.apply(&command, &mut subscribed)?;
            let _ = requests.send(Chunk::now(Some(forwarded)));
        }

        unread.drain(..parsed);
    }
    Ok(())
}
