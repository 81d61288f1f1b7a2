//! What the server tells a manager unasked, over the connection of the driver.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use redis::{
    ErrorKind, PushInfo, PushKind, RedisError, Value,
    aio::{ConnectionLike, MultiplexedConnection},
};
use tokio::sync::mpsc;

use super::{
    failure::{NO_TIME, is_over},
    sharding::Sharding,
};
use crate::{
    protocol::messages::{Inbox, Push},
    types::{
        key::LockKey,
        owner::{Mute, TokenSource},
    },
    util::log,
};

/// The number of no connection.
const NONE: u64 = 0;

/// The sending end of a manager's inbox, and the channel by which others reach it.
pub(super) struct Mailbox {
    /// The server's address, for the log.
    server: String,
    /// The manager. What its tokens begin with is the channel.
    tokens: Arc<TokenSource>,
    sender: mpsc::UnboundedSender<Push>,
    /// The number of the connection on which pushes are heard.
    live: AtomicU64,
    connections: AtomicU64,
    /// The last connection that was to listen does not.
    receives_none: AtomicBool,
    /// The connection that is to listen, by its number, and was not refused.
    pub(super) to_be_opened: AtomicU64,
    /// Why there are no pushes was said.
    warned: AtomicBool,
    /// The user may ask how many subscribe to a channel.
    may_count: AtomicBool,
    /// The user may not read a record.
    may_not_read: AtomicBool,
    /// That scripts may not call TIME was said.
    warned_of_time: AtomicBool,
    /// The last connection over which [`LOOK`] was sent broke, perhaps for that.
    pub(super) broke: AtomicBool,
}

impl Mailbox {
    pub(super) fn new(server: String, tokens: Arc<TokenSource>) -> (Self, Inbox) {
        let (sender, inbox) = mpsc::unbounded_channel();
        let mailbox = Self {
            server,
            tokens,
            sender,
            live: AtomicU64::new(NONE),
            connections: AtomicU64::new(NONE),
            receives_none: AtomicBool::new(false),
            to_be_opened: AtomicU64::new(NONE),
            warned: AtomicBool::new(false),
            may_count: AtomicBool::new(false),
            may_not_read: AtomicBool::new(false),
            warned_of_time: AtomicBool::new(false),
            broke: AtomicBool::new(false),
        };
        (mailbox, inbox)
    }

    /// Pushes arrive now.
    pub(super) fn receives_pushes(&self) -> bool {
        self.live.load(Ordering::Acquire) != NONE && !self.tokens.is_mute()
    }

    /// False if it is known that no pushes arrive. Until the manager has tried to listen, they may.
    pub(super) fn may_receive_pushes(&self) -> bool {
        !self.receives_none.load(Ordering::Relaxed) && !self.tokens.is_mute()
    }

    /// A number for another connection.
    pub(super) fn number(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn rights(&self) -> Rights {
        let counts = self.may_count.load(Ordering::Relaxed);
        Rights { counts, reads: !self.may_not_read.load(Ordering::Relaxed) }
    }

    /// A connection is to be opened that listens.
    pub(super) fn prepare(&self) {
        self.tokens.begin_to_listen();
    }

    /// Checks over a new connection whether the user may publish, what scripts may do, and whether the server is a
    /// cluster. In one trip.
    pub(super) async fn look(
        &self,
        connection: &mut MultiplexedConnection,
        sharding: &Sharding,
    ) -> Result<(), RedisError> {
        let channel = self.tokens.channel();
        let mut commands = redis::pipe();
        commands.cmd("PUBLISH").arg(&channel).arg("open");
        // A proxy may close a connection on which a script without keys comes.
        let looks = !self.broke.load(Ordering::Relaxed);
        if looks {
            commands.cmd("EVAL").arg(LOOK).arg(0).arg(&channel);
            if !sharding.has_refused_hello() {
                commands.cmd("HELLO");
            }
        }
        let answers = connection.req_packed_commands(&commands, 0, commands.len()).await;
        let broke = looks && answers.as_ref().is_err_and(is_over);
        self.broke.store(broke, Ordering::Relaxed);
        let mut answers = answers?.into_iter().map(Value::extract_error);
        let may_tell = answers.next().unwrap_or(Ok(Value::Nil)).map(drop);
        if let Some(seen) = answers.next() {
            self.note_scripts(seen);
        }
        if let Some(Ok(hello)) = answers.next() {
            sharding.note_hello(&hello);
        }
        match &may_tell {
            Ok(()) => self.tokens.set_mute(Mute::Publish, false),
            Err(error) if is_denied(error) => self.tokens.set_mute(Mute::Publish, true),
            // A server that is busy, or a connection that breaks, says nothing about rights.
            Err(_) => {}
        }
        may_tell
    }

    /// Takes note of the answer to [`LOOK`].
    fn note_scripts(&self, seen: Result<Value, RedisError>) {
        // A server that is busy says nothing about rights.
        let Ok(Value::Array(seen)) = seen else { return };
        let [Value::BulkString(time), Value::BulkString(count), Value::BulkString(get)] = &seen[..]
        else {
            return;
        };
        self.may_not_read.store(is_command_denied(get), Ordering::Relaxed);
        self.may_count.store(count.is_empty(), Ordering::Relaxed);
        if !time.is_empty() && !self.warned_of_time.swap(true, Ordering::Relaxed) {
            let why = &*String::from_utf8_lossy(time);
            log::warn!(server = &*self.server, why, "no lock can be acquired: {NO_TIME}");
        }
    }

    /// Listens on a connection, or on one that is there for nothing else. Without success waiting
    /// goes on by asking again, so it is no error, unless the connection breaks. True if the server
    /// takes no other commands on a connection that is subscribed.
    pub(super) async fn open(
        &self,
        number: u64,
        connection: &mut MultiplexedConnection,
        apart: Option<&mut MultiplexedConnection>,
        sharding: &Sharding,
    ) -> Result<bool, RedisError> {
        let server = &*self.server;
        let is_beside = apart.is_none();
        let listening = apart.unwrap_or(&mut *connection).subscribe(self.tokens.channel());
        let may_not_listen = refused(listening.await)?;
        // A user that may listen but not publish could not hand a lock on.
        let may_not_tell = refused(self.look(connection, sharding).await)?;
        if is_beside
            && may_not_listen.is_none()
            && may_not_tell.as_ref().is_some_and(is_refused_beside)
        {
            log::warn!(
                server,
                "the server accepts no other commands on a subscribed connection; push \
                 notifications use a separate connection"
            );
            return Ok(true);
        }
        // Rights may have been given since. If not, the next answer tells.
        self.tokens.set_mute(Mute::Lists, false);
        let refusal = may_not_listen.or(may_not_tell);
        self.receives_none.store(refusal.is_some(), Ordering::Relaxed);
        let passes = refusal.as_ref().is_some_and(|error| !is_final(error));
        self.to_be_opened.store(if passes { number } else { NONE }, Ordering::Relaxed);
        match refusal {
            None => {
                self.live.store(number, Ordering::Release);
                self.send(Push::Missed);
            }
            Some(error) if passes => {
                log::debug!(server, %error, "SUBSCRIBE or PUBLISH is temporarily refused; trying again");
            }
            Some(error) => self.warn(error.detail().unwrap_or(&error.to_string())),
        }
        Ok(false)
    }

    /// A connection ends when PUBLISH is sent over it.
    pub(super) fn cannot_publish(&self) {
        self.tokens.set_mute(Mute::Publish, true);
        self.receives_none.store(true, Ordering::Relaxed);
        self.warn("the connection is closed when HELLO or PUBLISH is sent");
    }

    /// Pushes are not refused, and there are none for long.
    pub(super) fn warn_of_delay(&self) {
        if !self.receives_pushes() {
            self.warn("the server temporarily does not accept SUBSCRIBE and PUBLISH");
        }
    }

    /// An answer says that the user may not read the waiting lists, or not publish. The rights may have changed
    /// since the connection was opened, and those on the lists are unknown until then.
    pub(super) fn note_refusal(&self) {
        if !self.tokens.is_mute() {
            self.tokens.set_mute(Mute::Lists, true);
            self.warn("the user may not use the waiting lists");
        }
    }

    /// A connection is over. Called before the next one is begun, which listens to another name perhaps.
    pub(super) fn close(&self, number: u64) {
        let (order, other) = (Ordering::AcqRel, Ordering::Relaxed);
        let closed = self
            .tokens
            .end_listening(|| self.live.compare_exchange(number, NONE, order, other).is_ok());
        if closed {
            self.send(Push::Missed);
        }
    }

    fn warn(&self, why: &str) {
        if !self.warned.swap(true, Ordering::Relaxed) {
            log::warn!(
                server = &*self.server,
                why,
                "no push notifications, so waiters poll the server; notifications need RESP3 and a \
                 user with the ACL rules `&cl2:* +subscribe +publish +zadd +zscore +zrange +zrem \
                 +zcard`"
            );
        }
    }

    /// Takes what the server has sent.
    pub(super) fn receive(&self, info: &PushInfo) {
        if let Some(push) = read_push(info) {
            self.send(push);
        }
    }

    fn send(&self, push: Push) {
        // After the end of the manager nothing reads it.
        let _ = self.sender.send(push);
    }
}

/// Changes nothing. Returns why TIME, PUBSUB NUMSUB and GET are refused, or "".
const LOOK: &str = "local time, count = redis.pcall('TIME'), redis.pcall('PUBSUB', 'NUMSUB', ARGV[1]) \
                    local get = redis.pcall('GET', ARGV[1]) \
                    return {time.err or '', count.err or '', type(get) == 'table' and get.err or ''}";

/// What the user may do, as far as a new connection tells.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rights {
    /// Ask how many subscribe to a channel.
    pub(super) counts: bool,
    /// Read a record, without which no lock can be released.
    pub(super) reads: bool,
}

/// The user may not run the command in a script, whatever its key is.
fn is_command_denied(said: &[u8]) -> bool {
    let said = String::from_utf8_lossy(said);
    // The latter from version 7.2 on.
    said.contains("can't run this command") || said.contains("no permissions to run the")
}

/// Why the server refuses something, if it does. An error if the connection is over.
pub(super) fn refused(answer: Result<(), RedisError>) -> Result<Option<RedisError>, RedisError> {
    match answer {
        Err(error) if is_over(&error) => Err(error),
        answer => Ok(answer.err()),
    }
}

/// The user may not, or the server has no such command.
fn is_denied(error: &RedisError) -> bool {
    let unknown = || error.detail().is_some_and(|said| said.starts_with("unknown command"));
    error.code() == Some("NOPERM") || unknown()
}

/// It will not be otherwise while the connection lasts: a denial, or the driver's own refusal where
/// the protocol has no pushes.
fn is_final(error: &RedisError) -> bool {
    is_denied(error) || !matches!(error.kind(), ErrorKind::Server(_) | ErrorKind::Extension)
}

/// A server without RESP3's liberty to send any command on a connection that is subscribed refuses
/// them in these words, as every server does in RESP2.
fn is_refused_beside(error: &RedisError) -> bool {
    error.detail().is_some_and(|said| said.contains("allowed in this context"))
}

/// The push in a message of the server.
fn read_push(info: &PushInfo) -> Option<Push> {
    match (&info.kind, info.data.get(1)) {
        (PushKind::Message, Some(Value::BulkString(text))) => read(str::from_utf8(text).ok()?),
        _ => None,
    }
}

/// Reads what the scripts publish: what it is, a token and a key.
fn read(text: &str) -> Option<Push> {
    let (what, rest) = text.split_once(' ')?;
    let (token, key) = rest.split_once(' ')?;
    let (token, key) = (token.to_owned(), LockKey::from(key));
    match what {
        "grant" => Some(Push::Grant { key, token }),
        "demand" => Some(Push::Demand { key, token }),
        "yielded" => Some(Push::Yielded { key, token }),
        _ => None,
    }
}
