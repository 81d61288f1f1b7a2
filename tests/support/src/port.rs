use std::hash::{BuildHasher, RandomState};
use std::net::TcpListener;

/// Returns a port of 127.0.0.1 that has no listener.
///
/// The port is below the ephemeral range. Otherwise an outgoing connection could take it while its
/// server is down, or a client could connect to itself.
///
/// # Panics
/// When no port is free.
#[must_use]
pub fn free_port() -> u16 {
    let random = RandomState::new();
    (0_u32..)
        .map(|attempt| 10_000 + (random.hash_one(attempt) % 20_000) as u16)
        .find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .expect("some port is free")
}
