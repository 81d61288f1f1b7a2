//! A manager's lookups of host names.
//!
//! A lookup outlives the connection attempt that began it, since the resolver needs 5 s to give up
//! on a dead name server. Its result serves the attempts that follow at once, and no later ones:
//! an old address may lead to an old primary.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use tokio::{net::lookup_host, sync::watch};

use crate::util::{clock::Instant, mutex::Mutex};

/// Each result serves for at least this long. That keeps the queries below four a second while a
/// server is down, which the test `dead_server_causes_few_lookups` asserts. With a longer time, a
/// new address is found later.
const SHORTEST_USE: Duration = Duration::from_millis(300);

/// Addresses serve for as long as their lookup took, up to this time. If it is shorter, the result
/// of a slow lookup may expire in the pause between two attempts. If it is longer, an old primary's
/// address is used for longer.
const LONGEST_USE: Duration = Duration::from_secs(2);

/// The most lookups of one host at once. A second one helps if the first one's packet was lost, but
/// each of them blocks a thread.
const AT_ONCE: usize = 2;

/// Clones share their lookups.
#[derive(Clone, Default)]
pub(super) struct Lookups(Arc<Mutex<BTreeMap<String, watch::Sender<Host>>>>);

#[derive(Default)]
struct Host {
    /// When each running lookup began.
    running: Vec<Instant>,
    latest: Option<Ended>,
}

struct Ended {
    began: Instant,
    serves_until: Instant,
    result: Result<Vec<SocketAddr>, Arc<io::Error>>,
}

impl Lookups {
    /// Returns the addresses of a host. A lookup that has run for `slow_after` gets a second one
    /// beside it.
    pub(super) async fn resolve(
        &self,
        name: &str,
        port: u16,
        slow_after: Duration,
    ) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }

        let host = self.0.lock().entry(name.to_owned()).or_default().clone();
        let mut changes = host.subscribe();
        let start = Instant::now();

        loop {
            if let Some(ended) = changes.borrow_and_update().result_at(start) {
                return ended.addresses(port);
            }

            let now = Instant::now();
            if host.send_if_modified(|host| host.begin(now, slow_after)) {
                tokio::spawn(look_up(name.to_owned(), host.clone(), now));
            }
            changes.changed().await.map_err(io::Error::other)?;
        }
    }

    /// Whether a connection to this host has to wait for a lookup that is running.
    pub(super) fn is_pending(&self, name: &str) -> bool {
        let hosts = self.0.lock();
        let Some(host) = hosts.get(name).map(watch::Sender::borrow) else { return false };

        !host.running.is_empty() && host.result_at(Instant::now()).is_none()
    }
}

async fn look_up(name: String, host: watch::Sender<Host>, began: Instant) {
    let result = lookup_host((name, 0)).await.map(Iterator::collect).map_err(Arc::new);

    let serves_for = match result {
        Ok(_) => began.elapsed().clamp(SHORTEST_USE, LONGEST_USE),
        Err(_) => SHORTEST_USE,
    };
    let ended = Ended { began, serves_until: Instant::now() + serves_for, result };
    host.send_modify(|host| host.end(ended));
}

impl Host {
    fn result_at(&self, time: Instant) -> Option<&Ended> {
        self.latest.as_ref().filter(|ended| time < ended.serves_until)
    }

    /// Registers a new lookup, unless the running ones have to do.
    fn begin(&mut self, now: Instant, slow_after: Duration) -> bool {
        let are_slow = self.running.iter().all(|began| *began + slow_after <= now);
        let begins = are_slow && self.running.len() < AT_ONCE;

        if begins {
            self.running.push(now);
        }
        begins
    }

    fn end(&mut self, ended: Ended) {
        self.running.retain(|began| *began != ended.began);

        let is_outdated = self.latest.as_ref().is_some_and(|latest| ended.began < latest.began);
        if !is_outdated {
            self.latest = Some(ended);
        }
    }
}

impl Ended {
    fn addresses(&self, port: u16) -> io::Result<Vec<SocketAddr>> {
        let mut addresses =
            self.result.clone().map_err(|error| io::Error::new(error.kind(), error))?;

        for address in &mut addresses {
            address.set_port(port);
        }
        Ok(addresses)
    }
}
