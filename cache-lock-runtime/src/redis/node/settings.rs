//! The builder's settings for connections.

use std::time::Duration;

use super::credentials::CredentialsProvider;
#[cfg(feature = "tls-no-provider")]
use super::tls_config::TlsConfig;
use crate::types::namespace::Namespace;

/// The kernel ends a connection on which nothing was acknowledged for this many attempts. What the
/// server did acknowledge, it executes in order or not at all. So no request can be in flight for
/// longer.
///
/// With more, take-backs are repeated for longer. With fewer, a shorter stall ends a connection
/// that could have served as a stopgap.
const ATTEMPTS_IN_FLIGHT: u32 = 10;

#[derive(Clone, Debug)]
pub(crate) struct RedisSettings {
    /// The longest time that one request may take.
    pub(crate) attempt: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) keepalive: Duration,
    /// The pause between two checks of a cluster.
    pub(crate) cluster_refresh: Duration,
    pub(crate) client_name: Option<String>,
    /// Overrides the URL's database.
    pub(crate) database: Option<u32>,
    /// Whether a proxy routes keys to several servers. `None` leaves it to the URL.
    pub(crate) sharded: Option<bool>,
    pub(crate) credentials: Option<CredentialsProvider>,
    #[cfg(feature = "tls-no-provider")]
    pub(crate) tls: Option<TlsConfig>,
    /// A grant or an extension counts once this many replicas have it.
    pub(crate) replicas: u32,
    /// How long the server keeps a lock's last fencing token.
    pub(crate) fence_lifetime: Duration,
    /// For a quorum. `None` leaves it to the URL.
    pub(crate) restart_wait: Option<Duration>,
    /// The user accepts a server that may evict.
    pub(crate) allows_eviction: bool,
    /// `connect` checks the eviction policy, so no connection needs to.
    pub(crate) is_checked_by_connect: bool,
    /// It precedes the key in each push.
    pub(crate) namespace: Namespace,
}

impl RedisSettings {
    pub(super) fn refuses_eviction(&self) -> bool {
        !self.allows_eviction && !self.is_checked_by_connect
    }

    pub(crate) fn has_tls(&self) -> bool {
        #[cfg(feature = "tls-no-provider")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls-no-provider"))]
        false
    }

    /// The longest time between sending a request and its execution.
    pub(crate) fn longest_flight(&self) -> Duration {
        self.attempt.saturating_mul(ATTEMPTS_IN_FLIGHT)
    }
}

impl Default for RedisSettings {
    fn default() -> Self {
        Self {
            // With longer timeouts, a dead connection is noticed later. With shorter ones, a slow
            // server counts as dead.
            attempt: Duration::from_secs(1),
            connect_timeout: Duration::from_secs(5),
            // With longer periods, an idle manager notices a dead inbox or a changed cluster later.
            // Shorter ones send more requests.
            keepalive: Duration::from_secs(10),
            cluster_refresh: Duration::from_secs(30),
            client_name: None,
            database: None,
            sharded: None,
            credentials: None,
            #[cfg(feature = "tls-no-provider")]
            tls: None,
            replicas: 0,
            restart_wait: None,
            allows_eviction: false,
            is_checked_by_connect: false,
            namespace: Namespace::default(),
            // A longer lifetime takes more of the server's memory, and a shorter one tolerates a
            // smaller step back of its clock.
            fence_lifetime: Duration::from_hours(24),
        }
    }
}
