//! A connection: commands go out and values come in, in order. redis-rs encodes and parses them.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures_util::stream::{self, BoxStream, StreamExt as _};
use redis::{Cmd, RedisError, Value};
use tokio::io::{AsyncWrite as _, WriteHalf};

use super::{
    address::Address,
    settings::RedisSettings,
    socket::{Socket, Transport},
};

/// The write buffer shrinks to this size after a burst.
const BUFFER: usize = 64 * 1024;

pub(crate) struct Connection {
    socket: Socket,
    values: BoxStream<'static, Result<Value, RedisError>>,
    writer: WriteHalf<Box<dyn Transport>>,
    outgoing: Vec<u8>,
    /// How much of `outgoing` the writer has accepted.
    written: usize,
    /// The reply to the handshake's `HELLO`, until it is taken.
    pub(super) hello: Option<Value>,
}

impl Connection {
    /// Connects, and sends nothing. It calls `on_accept` before the handshake of TLS.
    pub(super) async fn open(
        address: &Address,
        settings: &RedisSettings,
        on_accept: impl FnOnce(),
    ) -> io::Result<Self> {
        let socket = Socket::connect(address.info.addr(), &address.lookups, settings).await?;
        on_accept();

        let transport: Box<dyn Transport> = Box::new(socket.clone());
        #[cfg(feature = "tls-no-provider")]
        let transport = match &address.tls {
            Some(tls) => tls.connect(address.info.addr(), transport).await?,
            None => transport,
        };

        let (reader, writer) = tokio::io::split(transport);
        let values =
            stream::unfold((reader, Default::default()), async |(mut reader, mut state)| {
                let value = redis::parse_redis_value_async(&mut state, &mut reader).await;
                Some((value, (reader, state)))
            });
        let values = values.boxed();

        Ok(Self { socket, values, writer, outgoing: Vec::new(), written: 0, hello: None })
    }

    pub(super) fn socket(&self) -> &Socket {
        &self.socket
    }

    /// Buffers a command until the next flush.
    pub(crate) fn send(&mut self, command: &Cmd) {
        command.write_packed_command(&mut self.outgoing);
    }

    pub(super) fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<Result<(), RedisError>> {
        if self.outgoing.is_empty() {
            return Poll::Ready(Ok(()));
        }

        while self.written < self.outgoing.len() {
            let rest = &self.outgoing[self.written..];
            match ready!(Pin::new(&mut self.writer).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::Error::from(io::ErrorKind::WriteZero).into())),
                bytes => self.written += bytes,
            }
        }
        ready!(Pin::new(&mut self.writer).poll_flush(context))?;

        self.outgoing.clear();
        self.outgoing.shrink_to(BUFFER);
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// The next reply or push. `Err` means that the connection is broken: an error reply is a
    /// value.
    pub(super) fn poll_value(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Value, RedisError>> {
        let closed = || Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        self.values.poll_next_unpin(context).map(|value| value.unwrap_or_else(closed))
    }

    /// Flushes, and waits for the next reply or push. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Value, RedisError> {
        poll_fn(|context| match (self.poll_flush(context), self.poll_value(context)) {
            // A server may say why it has closed the connection.
            (_, Poll::Ready(value)) => Poll::Ready(value),
            (Poll::Ready(Err(error)), _) => Poll::Ready(Err(error)),
            _ => Poll::Pending,
        })
        .await
    }

    /// The reply to the oldest command that has none yet. An error reply is an `Err`.
    pub(crate) async fn reply(&mut self) -> Result<Value, RedisError> {
        loop {
            match self.next().await? {
                Value::Push { .. } => {}
                value => return value.extract_error(),
            }
        }
    }

    pub(crate) async fn request(&mut self, command: &Cmd) -> Result<Value, RedisError> {
        self.send(command);
        self.reply().await
    }
}
