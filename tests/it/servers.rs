//! Reaching a server: URLs, credentials, TLS, Sentinel, Cluster, a quorum, proxies, and other
//! clients on the same keys.

mod access;
#[cfg(feature = "tls")]
mod certificates;
#[cfg(feature = "cluster")]
mod cluster;
#[cfg(feature = "cluster")]
mod cluster_slots;
mod credentials;
mod deployed;
mod dns;
mod eviction;
mod foreign_records;
mod imitated;
mod interop;
mod memory_store;
#[cfg(target_os = "linux")]
mod network;
mod probe;
#[cfg(feature = "quorum")]
mod quorum;
mod secrets;
mod sentinel;
mod sentinel_pause;
mod sentinel_planned;
mod sentinel_reports;
mod sentinel_writes;
mod sharding;
#[cfg(feature = "tls")]
mod tls;
mod urls;
