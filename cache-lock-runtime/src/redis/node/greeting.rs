//! The reasons that a server gives for refusing a connection.

use std::time::Duration;

use redis::{ConnectionAddr, RedisError};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader},
    time::timeout,
};

use super::{
    address::Address,
    failure::{FULL, describe},
    settings::RedisSettings,
    socket::Socket,
};
use crate::{
    types::error::{BackendError, BackendErrorKind},
    util::clock::Instant,
};

/// How long a server may take to send its reason for closing a connection, on top of the network
/// delay. With less, the error may lack that reason. A server that has recovered sends nothing, so
/// with more, its clients reconnect later.
const GREETING: Duration = Duration::from_millis(50);

/// The network delay is estimated as this multiple of the time that it took to connect. It has the
/// same trade-off as `GREETING`.
const DELAY_FACTOR: u32 = 3;

/// How long the connection that reads the reason may take to open. With less, a distant server's
/// reason is missed. With more, a silent server delays the next attempt.
const CONNECTING: Duration = Duration::from_millis(200);

/// The longest reason that is read, so that a peer cannot make the error long.
const MAX_REASON_BYTES: u64 = 1024;

/// Explains why a connection could not be opened.
pub(super) fn refusal(error: RedisError) -> BackendError {
    let said = error.detail().unwrap_or_default();
    match read(error.code().unwrap_or_default(), said) {
        Some(refusal) => refusal.with_source(error),
        None => describe(error),
    }
}

/// Finds out why a server closes connections. A server that sends its reason at once may close
/// before a client that writes has read it, so this connection only reads.
pub(super) async fn read_reason(
    address: &Address,
    settings: &RedisSettings,
) -> Option<BackendError> {
    let ConnectionAddr::Tcp(..) = address.info.addr() else { return None };

    let start = Instant::now();
    let connecting = Socket::connect(address.info.addr(), &address.lookups, settings);
    let socket = timeout(CONNECTING, connecting).await.ok()?.ok()?;
    let network_delay = start.elapsed() * DELAY_FACTOR;

    let mut reader = BufReader::new(socket.take(MAX_REASON_BYTES));
    let mut line = Vec::new();
    // What has arrived before a reset still counts.
    let _ = timeout(GREETING + network_delay, reader.read_until(b'\n', &mut line)).await.ok()?;

    let line = String::from_utf8_lossy(&line);
    let said = line.lines().next()?.strip_prefix('-')?;
    let (code, detail) = said.split_once(' ').unwrap_or((said, ""));
    read(code, detail).or_else(|| {
        let message = format!("the server closed the connection: {said}");
        Some(BackendError::new(BackendErrorKind::Unavailable, message))
    })
}

fn read(code: &str, said: &str) -> Option<BackendError> {
    let (kind, what) = if said.starts_with("max number of clients") {
        (BackendErrorKind::Unavailable, FULL)
    } else if code == "DENIED" {
        (BackendErrorKind::Denied, "the server does not allow connections from this host")
    } else {
        return None;
    };

    // Advice for the server's operator follows the first sentence.
    let said = said.split(". ").next().unwrap_or_default();
    Some(BackendError::new(kind, format!("{what} ({said})")))
}
