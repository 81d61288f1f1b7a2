//! An open connection: how a request goes over it, and when its answers say that it is of no more use.

use std::{
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use redis::{Cmd, RedisError, Value, aio::MultiplexedConnection};
use tokio::runtime::Handle;

use super::Connections;
use crate::{
    redis::{config::Clients, failure::Failure, servers::Servers, window::Window},
    telemetry::metrics::Counted,
    types::error::BackendErrorKind,
    util::{clock::Instant, signal::shielded},
};

/// So many answers in a row that do not come in time end a connection, if there was none at all
/// for the time of an attempt: nothing else ends one whose other side is gone without a word.
const PATIENCE: u32 = 2;

/// Where a connection leads.
pub(super) struct Destination {
    pub(super) servers: Arc<Servers>,
    pub(super) server: Arc<Clients>,
}

impl Destination {
    /// Another server is the primary now.
    pub(super) fn has_moved(&self) -> bool {
        self.servers.have_moved(&self.server)
    }
}

pub(in crate::redis) struct Connection {
    pub(super) multiplexed: MultiplexedConnection,
    /// The runtime that serves it.
    pub(super) runtime: Handle,
    /// The requests for locks, and their releases, that are in flight over it.
    pub(in crate::redis) window: Arc<Window>,
    /// The number under which it is known to the mailbox.
    pub(in crate::redis) number: u64,
    /// The connection on which the server is listened to, if it takes no other commands there.
    pub(super) apart: Option<MultiplexedConnection>,
    pub(super) destination: Destination,
    /// The time after which it needs new credentials.
    pub(super) renewal: Option<Duration>,
    /// An answer has come over it.
    proven: AtomicBool,
    overdue: AtomicU32,
    /// When something was sent to which, or after which, nothing was answered; 0 for never.
    silent_since: AtomicU64,
    _counted: Counted,
}

impl Connection {
    pub(super) fn new(
        multiplexed: MultiplexedConnection,
        apart: Option<MultiplexedConnection>,
        number: u64,
        destination: Destination,
        renewal: Option<Duration>,
        window: Arc<Window>,
        counted: Counted,
    ) -> Arc<Self> {
        Arc::new(Self {
            multiplexed,
            runtime: Handle::current(),
            window,
            number,
            apart,
            destination,
            renewal,
            proven: AtomicBool::new(false),
            overdue: AtomicU32::new(0),
            silent_since: AtomicU64::new(0),
            _counted: counted,
        })
    }

    /// Sends a command and waits for its answer, however long that takes. An error inside an array stays there.
    ///
    /// # Cancel safety
    /// The command may be carried out, or not.
    pub(in crate::redis) async fn send(&self, command: &Cmd) -> Result<Value, RedisError> {
        let now = Instant::now().as_nanos();
        let _ = self.silent_since.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed);
        let mut multiplexed = self.multiplexed.clone();
        let sending = pin!(multiplexed.send_packed_command(command));
        let answer = shielded(sending).await;
        self.check_primary()?;
        match answer? {
            Value::ServerError(error) => Err(error.into()),
            value => Ok(value),
        }
    }

    /// An error if another server is the primary now: this one may have been stopped, and go on as if it were the
    /// primary still. So its answers count as lost.
    pub(in crate::redis) fn check_primary(&self) -> Result<(), RedisError> {
        if !self.destination.has_moved() {
            return Ok(());
        }
        let message = "the server is no longer the primary";
        Err(io::Error::new(io::ErrorKind::ConnectionReset, message).into())
    }

    /// No answer has come over it yet.
    pub(in crate::redis) fn is_new(&self) -> bool {
        !self.proven.load(Ordering::Relaxed)
    }

    fn answered(&self) {
        self.proven.store(true, Ordering::Relaxed);
        self.overdue.store(0, Ordering::Relaxed);
        self.silent_since.store(0, Ordering::Relaxed);
    }

    /// Counts an answer that did not come in time. True if the connection is given up for that.
    /// A caller at its deadline has perhaps not waited long, so the silence must be long, too.
    fn count_overdue(&self, attempt: Duration) -> bool {
        let counted = self.overdue.fetch_add(1, Ordering::Relaxed) + 1;
        let since = self.silent_since.load(Ordering::Relaxed);
        let silent = Instant::from_nanos(since) + attempt <= Instant::now();
        counted >= PATIENCE && since != 0 && silent
    }
}

impl Connections {
    /// What becomes of a connection after a call over it, which may have failed.
    pub(in crate::redis) fn settle(&self, connection: &Arc<Connection>, failure: Option<&Failure>) {
        match failure {
            Some(Failure::Closed(error)) => {
                self.retire(connection, connection.is_new().then_some(error));
            }
            Some(Failure::Overdue(_)) => {
                connection.window.overdue();
                if connection.count_overdue(self.settings.attempt) {
                    self.retire(connection, None);
                }
            }
            // A primary that became a replica: the name may lead to the new one.
            Some(Failure::Refused(error) | Failure::Aborted(error))
                if error.kind() == BackendErrorKind::ReadOnly =>
            {
                self.retire(connection, Some(error));
            }
            _ => connection.answered(),
        }
    }
}
