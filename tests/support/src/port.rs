use std::hash::{BuildHasher, RandomState};
use std::net::TcpListener;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

const FIRST: u16 = 10_000;
/// A cluster's node also listens 10,000 above its port, which must lie beyond this range. The number
/// is prime, so that each stride visits all ports.
const PORTS: u64 = 9973;

/// Returns a port of 127.0.0.1 that has no listener.
///
/// The port and its cluster bus are below the ephemeral range. Otherwise an outgoing connection could
/// take one while its server is down, or a client could connect to itself. A process gets all other
/// ports before it gets the same one again, since the clients of a server that a test has killed
/// would reach another test's server.
///
/// # Panics
/// When no port is free.
#[must_use]
pub fn free_port() -> u16 {
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    (0..PORTS).map(|_| next_port()).find(is_free).expect("some port is free")
}

/// Each process visits the ports in an order of its own.
fn next_port() -> u16 {
    static STRIDE: LazyLock<u64> = LazyLock::new(|| 1 + random_below(PORTS - 1));
    static NEXT: LazyLock<AtomicU64> = LazyLock::new(|| random_below(PORTS).into());

    let position = NEXT.fetch_add(*STRIDE, Ordering::Relaxed);
    FIRST + (position % PORTS) as u16
}

/// It does not use `fastrand`, which a simulation seeds.
fn random_below(end: u64) -> u64 {
    RandomState::new().hash_one(()) % end
}
