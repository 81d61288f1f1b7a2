use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::TcpListener;
use std::sync::{Mutex, PoisonError};

const PORTS: u16 = 20_000;

/// Returns a port of 127.0.0.1 that has no listener.
///
/// The port is below the ephemeral range. Otherwise an outgoing connection could take it while its
/// server is down, or a client could connect to itself. A process does not get the same port again
/// soon, since the clients of a server that a test has killed would reach another test's server.
///
/// # Panics
/// When no port is free.
#[must_use]
pub fn free_port() -> u16 {
    static USED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut used = USED.lock().unwrap_or_else(PoisonError::into_inner);
    if used.len() > usize::from(PORTS) * 9 / 10 {
        used.clear();
    }
    let random = RandomState::new();
    (0_u32..)
        .map(|attempt| 10_000 + (random.hash_one(attempt) % u64::from(PORTS)) as u16)
        .find(|port| used.insert(*port) && TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("some port is free")
}
