//! One Redis server: its connections, what it can do, and the link that owns the requests to it.

pub(super) mod address;
mod backoff;
mod capabilities;
mod check;
pub(super) mod connection;
pub(super) mod credentials;
pub(super) mod failure;
mod greeting;
pub(super) mod handshake;
mod inbox;
pub(super) mod link;
mod lookups;
mod ping;
mod renewal;
mod replicas;
pub(super) mod server;
pub(super) mod settings;
mod socket;
mod subscription;
#[cfg(feature = "tls-no-provider")]
mod tls;
#[cfg(feature = "tls-no-provider")]
pub(super) mod tls_config;
