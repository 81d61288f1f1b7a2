//! The connection that receives echoes: that of the first runtime whose caller waits for another process.
//!
//! The server writes each echo to each subscriber, so a manager has one such connection, however many runtimes it serves.

use std::sync::{
    OnceLock, Weak,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use redis::PushInfo;
use tokio::sync::Notify;

use super::{Connection, Connections};
use crate::{
    log,
    protocol::messages::{EchoReader, EchoSource},
    store::redis::inbox::{self, NONE},
};

/// The state that a manager's connections share.
#[derive(Default)]
pub(super) struct Echoes {
    /// The number of the connection that subscribes.
    subscriber: AtomicU64,
    /// The manager has read a record of a single flight.
    reads_records: AtomicBool,
    reader: OnceLock<EchoReader>,
}

/// The state of one connection.
#[derive(Default)]
pub(super) struct EchoSubscription {
    /// The number of the listening connection whose echo channel this one has subscribed to. The next listener may have
    /// another name.
    listener: AtomicU64,
    wanted: Notify,
}

/// Lets another connection subscribe when this one has ended.
struct Vacate<'a>(&'a Weak<Connections>, u64);

impl Drop for Vacate<'_> {
    fn drop(&mut self) {
        if let Some(connections) = self.0.upgrade()
            && connections.echoes.subscriber.load(Ordering::Relaxed) == self.1
        {
            connections.mailbox.tokens.set_echo_runtime(None);
            connections.echoes.replace_subscriber(self.1, NONE);
        }
    }
}

impl Echoes {
    /// True if `new` is the subscriber now.
    fn replace_subscriber(&self, old: u64, new: u64) -> bool {
        self.subscriber
            .compare_exchange(old, new, Ordering::AcqRel, Ordering::Relaxed)
            .err()
            .is_none_or(|is| is == new)
    }

    /// Hands a message on a connection of a caller's runtime to the reader.
    pub(super) fn receive(&self, number: u64, info: &PushInfo) {
        if let Some((reader, push)) = self.reader.get().zip(inbox::read_push(info)) {
            reader(EchoSource(number), push);
        }
    }
}

impl Connection {
    /// `Some` if the connection receives the echoes of the pushes that `listener` receives.
    pub(in crate::store::redis) fn echo_source(&self, listener: u64) -> Option<EchoSource> {
        let is_subscribed = self.echoes.listener.load(Ordering::Acquire) == listener;
        (is_subscribed && listener != NONE).then_some(EchoSource(self.number))
    }
}

impl Connections {
    /// Sets the receiver of all echoes. The first call counts.
    pub(in crate::store) fn read_echoes(&self, reader: EchoReader) {
        let _ = self.echoes.reader.set(reader);
    }

    /// A caller of this connection waits for a push. The connection subscribes, unless another one has.
    pub(in crate::store::redis) fn want_echoes(&self, connection: &Connection) {
        let Echoes { subscriber, reads_records, .. } = &self.echoes;
        if [NONE, connection.number].contains(&subscriber.load(Ordering::Relaxed))
            && !reads_records.load(Ordering::Relaxed)
        {
            connection.echoes.wanted.notify_one();
        }
    }

    /// No connection subscribes from now on. The server closes a subscriber whose unsent responses exceed its limit for
    /// subscribers, 32 MB by default, and a burst of large records does.
    #[cfg(feature = "serde")]
    pub(in crate::store::redis) fn note_record_read(&self) {
        self.echoes.reads_records.store(true, Ordering::Relaxed);
    }
}

/// Subscribes a connection of a caller's runtime to the echo channel when its callers wait. Returns if the server refuses:
/// then the driver handles all pushes.
pub(super) async fn subscribe_to_echoes(connections: &Weak<Connections>, connection: &Connection) {
    let _vacate = Vacate(connections, connection.number);
    let (mut multiplexed, mut subscribed) = (connection.multiplexed.clone(), None);
    loop {
        connection.echoes.wanted.notified().await;
        let Some(connections) = connections.upgrade() else { return };
        // Read before the channel: a name that changes in between belongs to a later listener.
        let listener = connections.mailbox.listener();
        if listener == NONE
            || connection.echo_source(listener).is_some()
            || connections.apart.load(Ordering::Relaxed)
            || !connections.echoes.replace_subscriber(NONE, connection.number)
        {
            continue;
        }
        let channel = connections.mailbox.echo_channel();
        // Tokens that are made too early merely have no echo.
        connections.mailbox.tokens.set_echo_runtime(Some(connection.runtime.id()));
        drop(connections);
        if let Err(error) = multiplexed.subscribe(&channel).await {
            return log::debug!(%error, "SUBSCRIBE is refused; the manager's thread claims all grants");
        }
        connection.echoes.listener.store(listener, Ordering::Release);
        if let Some(old) = subscribed.replace(channel.clone()).filter(|old| *old != channel) {
            // If the user may not, the old channel stays, and stays silent.
            let _ = multiplexed.unsubscribe(old).await;
        }
    }
}
