//! A name server that resolves every name to 127.0.0.1.

use std::{
    net::UdpSocket,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
};

const TYPE_A_AND_CLASS: [u8; 4] = [0, 1, 0, 1];
/// The question's name, type A, class IN, no time to live, and four bytes of address.
const RECORD: [u8; 16] = [0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1];

#[derive(Default)]
pub(super) struct NameServer {
    pub(super) is_down: AtomicBool,
    /// The number of queries for an IPv4 address.
    pub(super) lookups: AtomicU64,
}

impl NameServer {
    /// It runs until the process ends.
    pub(super) fn start(address: &str) -> Arc<Self> {
        let socket = UdpSocket::bind((address, 53)).expect("the namespace is new");
        let server = Arc::new(Self::default());

        let serving = Arc::clone(&server);
        thread::spawn(move || serving.serve(&socket));
        server
    }

    fn serve(&self, socket: &UdpSocket) {
        let mut buffer = [0; 512];

        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            if !self.is_down.load(SeqCst) {
                let _ = socket.send_to(&self.respond(&buffer[..length]), client);
            }
        }
    }

    fn respond(&self, query: &[u8]) -> Vec<u8> {
        // The flags of a response without an error.
        let mut response = query.to_vec();
        response[2..4].copy_from_slice(&[0x81, 0x80]);

        if query.ends_with(&TYPE_A_AND_CLASS) {
            self.lookups.fetch_add(1, SeqCst);

            // The number of records.
            response[7] = 1;
            response.extend(RECORD);
        }
        response
    }
}
