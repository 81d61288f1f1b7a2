//! A socket that can move from one runtime to another while it is in use.

use std::{
    io,
    mem::{self, MaybeUninit},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::select_ok;
use redis::ConnectionAddr;
use socket2::{SockRef, TcpKeepalive};
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use super::{lookups::Lookups, settings::RedisSettings};
use crate::util::mutex::Mutex;

/// A byte stream: a socket, or TLS on top of one.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// Clones share the socket.
#[derive(Clone)]
pub(super) struct Socket(Arc<Mutex<Stream>>);

enum Stream {
    Tcp(TcpStream),
    #[cfg(unix)]
    Unix(UnixStream),
    #[cfg(feature = "test-util")]
    Simulated(tokio::io::DuplexStream),
    Closed,
}

pub(super) enum Duplicate {
    Tcp(std::net::TcpStream),
    #[cfg(unix)]
    Unix(std::os::unix::net::UnixStream),
}

/// A duplicate that a runtime has registered.
pub(super) struct Registered(Stream);

impl Duplicate {
    /// Registers it with the current runtime.
    ///
    /// # Panics
    /// If the runtime has no I/O driver: tokio offers no other way to find that out.
    pub(super) fn register(self) -> io::Result<Registered> {
        Ok(Registered(match self {
            Self::Tcp(tcp) => Stream::Tcp(TcpStream::from_std(tcp)?),
            #[cfg(unix)]
            Self::Unix(unix) => Stream::Unix(UnixStream::from_std(unix)?),
        }))
    }
}

impl Socket {
    pub(super) async fn connect(
        address: &ConnectionAddr,
        lookups: &Lookups,
        settings: &RedisSettings,
    ) -> io::Result<Self> {
        let stream = match address {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                connect_tcp(host, *port, lookups, settings).await?
            }
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => Stream::Unix(UnixStream::connect(path).await?),
            _ => return Err(io::ErrorKind::Unsupported.into()),
        };

        Ok(Self(Arc::new(Mutex::new(stream))))
    }

    /// Registers the socket with the current runtime instead of the one before. It needs no file
    /// descriptor, so a process that has run out of them keeps its connection. A failure closes the
    /// socket.
    pub(super) fn move_here(&self) -> io::Result<()> {
        let mut stream = self.0.lock();
        *stream = match mem::replace(&mut *stream, Stream::Closed) {
            Stream::Tcp(tcp) => Stream::Tcp(TcpStream::from_std(tcp.into_std()?)?),
            #[cfg(unix)]
            Stream::Unix(unix) => Stream::Unix(UnixStream::from_std(unix.into_std()?)?),
            unregistered => unregistered,
        };
        Ok(())
    }

    /// Duplicates the file descriptor. The socket can move by way of the duplicate, and stays where
    /// it was after a failure.
    pub(super) fn duplicate(&self) -> io::Result<Duplicate> {
        match &*self.0.lock() {
            Stream::Tcp(tcp) => Ok(Duplicate::Tcp(SockRef::from(tcp).try_clone()?.into())),
            #[cfg(unix)]
            Stream::Unix(unix) => Ok(Duplicate::Unix(SockRef::from(unix).try_clone()?.into())),
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Whether the kernel has bytes to read, which the runtime may not have noticed yet.
    pub(super) fn has_unread(&self) -> bool {
        let peek = |socket: SockRef<'_>| matches!(socket.peek(&mut [MaybeUninit::uninit()]), Ok(1));

        match &*self.0.lock() {
            Stream::Tcp(tcp) => peek(tcp.into()),
            #[cfg(unix)]
            Stream::Unix(unix) => peek(unix.into()),
            _ => false,
        }
    }

    pub(super) fn replace(&self, Registered(stream): Registered) {
        *self.0.lock() = stream;
    }

    fn with<T>(
        &self,
        operation: impl FnOnce(Pin<&mut dyn Transport>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match &mut *self.0.lock() {
            Stream::Tcp(tcp) => operation(Pin::new(tcp)),
            #[cfg(unix)]
            Stream::Unix(unix) => operation(Pin::new(unix)),
            #[cfg(feature = "test-util")]
            Stream::Simulated(pipe) => operation(Pin::new(pipe)),
            Stream::Closed => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

/// Tries all addresses of the host at once, since one of them may be silent.
async fn connect_tcp(
    host: &str,
    port: u16,
    lookups: &Lookups,
    settings: &RedisSettings,
) -> io::Result<Stream> {
    #[cfg(feature = "test-util")]
    if let Some(pipe) = crate::util::seams::connect(port) {
        return pipe.map(Stream::Simulated);
    }

    // A second lookup after half an attempt can still serve the same request. An earlier one would
    // add queries to a slow name server.
    let addresses = lookups.resolve(host, port, settings.attempt / 2).await?.into_iter();
    let attempts: Vec<_> = addresses.map(|address| Box::pin(TcpStream::connect(address))).collect();
    if attempts.is_empty() {
        return Err(io::Error::other("its host name does not resolve to an address"));
    }

    let (stream, _) = select_ok(attempts).await?;
    stream.set_nodelay(true)?;

    // The kernel takes whole seconds, and refuses 0.
    let interval = (settings.keepalive / 2).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(settings.keepalive).with_interval(interval);
    SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    SockRef::from(&stream).set_tcp_user_timeout(Some(settings.longest_flight()))?;

    Ok(Stream::Tcp(stream))
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_write(context, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_shutdown(context))
    }
}
