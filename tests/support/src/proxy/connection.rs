//! Forwards the bytes of one connection.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, Ordering};

use super::commands::CommandCounter;
use super::{Direction, Fault, Layer, Shared};

/// A client's connection and the corresponding connection to the server.
#[derive(Debug)]
pub(super) struct Connection {
    id: u64,
    client: TcpStream,
    server: TcpStream,
    closed: AtomicBool,
}

impl Connection {
    pub(super) fn new(id: u64, client: TcpStream, server: TcpStream) -> Self {
        for stream in [&client, &server] {
            // An error is ignored, since this option affects only speed.
            let _ = stream.set_nodelay(true);
        }
        Self { id, client, server, closed: AtomicBool::new(false) }
    }

    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        let _ = self.client.shutdown(Shutdown::Both);
        let _ = self.server.shutdown(Shutdown::Both);
    }

    /// Closes the client side. Bytes that the client has already sent are still read.
    pub(super) fn hang_up(&self) {
        let _ = self.client.shutdown(Shutdown::Both);
    }

    fn ends(&self, direction: Direction) -> (&TcpStream, &TcpStream) {
        match direction {
            Direction::Requests => (&self.client, &self.server),
            Direction::Replies => (&self.server, &self.client),
        }
    }
}

impl Shared {
    /// Moves the bytes of one direction of a connection until one side closes it.
    pub(super) fn pump(&self, connection: &Arc<Connection>, direction: Direction) {
        let (from, _) = connection.ends(direction);
        match &self.layer {
            Some(Layer::Rule(rule)) if direction == Direction::Requests => {
                self.forward(rule.commands(from), connection, direction);
            }
            Some(Layer::Path(path)) => std::thread::scope(|scope| {
                self.forward(path.clone().delay(scope, chunks(from)), connection, direction);
            }),
            _ => self.forward(chunks(from), connection, direction),
        }
    }

    /// Applies the faults to each chunk, and to the close that follows the last one.
    fn forward(
        &self,
        mut chunks: impl Iterator<Item = Vec<u8>>,
        connection: &Arc<Connection>,
        direction: Direction,
    ) {
        let (_, mut to) = connection.ends(direction);
        let mut counter = CommandCounter::default();
        let mut dead = false;
        loop {
            let chunk = chunks.next();
            if direction == Direction::Requests
                && let Some(request) = &chunk
            {
                self.begin_hold(connection, request);
            }

            dead |= !self.may_forward(connection, direction);
            if dead && chunk.is_some() {
                continue;
            }
            if dead && !connection.closed.load(Ordering::SeqCst) {
                // The peer must not see the close, so the opposite direction stays open.
                return;
            }
            let Some(chunk) = chunk else { break };
            let bytes = self.account(direction, &chunk, &mut counter);
            if to.write_all(bytes).is_err() {
                break;
            }
        }
        connection.close();
        self.connections().retain(|other| !Arc::ptr_eq(other, connection));
        self.changed.notify_all();
    }

    fn begin_hold(&self, connection: &Connection, request: &[u8]) {
        let mut faults = self.faults();
        let is_in_request = |text: &str| String::from_utf8_lossy(request).contains(text);

        if let Some((direction, _)) = faults.hold_one_from.take_if(|(_, text)| is_in_request(text))
        {
            faults.held_one = Some((connection.id, direction));
        }

        if faults.hold_from.is_some_and(is_in_request) {
            faults.requests = Fault::Hold;
            faults.replies = Fault::Hold;
        }
    }

    /// Waits as long as the fault requires. Returns false if the bytes that were read must be
    /// discarded.
    fn may_forward(&self, connection: &Connection, direction: Direction) -> bool {
        let mut faults = self.faults();
        loop {
            if connection.closed.load(Ordering::SeqCst) {
                return false;
            }

            let is_held = faults.held_one == Some((connection.id, direction));
            let fault = if is_held { Fault::Hold } else { *faults.of(direction) };
            match fault {
                Fault::Pass | Fault::Replace(_) => return true,
                Fault::Swallow => return false,
                Fault::Delay(delay) => {
                    drop(faults);
                    std::thread::sleep(delay);
                    return true;
                }
                Fault::Hold => {
                    self.has_held.store(true, Ordering::SeqCst);
                    faults = self.changed.wait(faults).unwrap_or_else(PoisonError::into_inner);
                }
            }
        }
    }
}

/// Yields the bytes of each read, until the stream closes or fails.
fn chunks(mut stream: &TcpStream) -> impl Iterator<Item = Vec<u8>> + Send {
    let mut buffer = vec![0; 16 * 1024];
    std::iter::from_fn(move || match stream.read(&mut buffer) {
        Ok(read @ 1..) => Some(buffer[..read].to_vec()),
        _ => None,
    })
}
