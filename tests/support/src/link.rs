use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A long way to a server on 127.0.0.1: what is sent arrives later, and any number of bytes can be on
/// the way at once. (A [`Proxy`](crate::Proxy) that delays carries one piece after the other.)
#[derive(Debug)]
pub struct Link {
    port: u16,
    closing: Arc<AtomicBool>,
    acceptor: Option<JoinHandle<()>>,
}

impl Link {
    /// A link on a free port to `127.0.0.1:target`, `latency` long each way.
    ///
    /// # Panics
    /// When no port can be bound.
    #[must_use]
    pub fn start(target: u16, latency: Duration) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("some port is free");
        let port = listener.local_addr().expect("it is bound").port();
        let closing = Arc::new(AtomicBool::new(false));
        let acceptor = std::thread::spawn({
            let closing = Arc::clone(&closing);
            move || accept_all(&listener, target, latency, &closing)
        });
        Self { port, closing, acceptor: Some(acceptor) }
    }

    /// The port that clients connect to.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.closing.store(true, Ordering::SeqCst);
        // Wakes the acceptor.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
        if let Some(acceptor) = self.acceptor.take() {
            let _ = acceptor.join();
        }
    }
}

/// Open connections end with their clients.
fn accept_all(listener: &TcpListener, target: u16, latency: Duration, closing: &AtomicBool) {
    for client in listener.incoming() {
        if closing.load(Ordering::SeqCst) {
            return;
        }
        let Ok(client) = client else { continue };
        let Ok(server) = TcpStream::connect(("127.0.0.1", target)) else { continue };
        for (from, to) in [(&client, &server), (&server, &client)] {
            let (Ok(from), Ok(to)) = (from.try_clone(), to.try_clone()) else { continue };
            carry(from, to, latency);
        }
    }
}

/// Carries the bytes of one direction, by a thread at each end.
fn carry(mut from: TcpStream, mut to: TcpStream, latency: Duration) {
    let (sender, receiver) = mpsc::channel::<(Instant, Vec<u8>)>();
    std::thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(read @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + latency, buffer[..read].to_vec())).is_err() {
                return;
            }
        }
    });
    std::thread::spawn(move || {
        // Best effort: it is about speed alone.
        let _ = to.set_nodelay(true);
        for (arrives, bytes) in receiver {
            std::thread::sleep(arrives.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
