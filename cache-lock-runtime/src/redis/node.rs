//! One Redis server: its connections, what it can do, and the link that owns the requests to it.
//!
//! The link carries all requests over one connection. The `inbox` and the `WAIT` of `replicas` have
//! connections of their own, which run on the driver.
//!
//! Servers and proxies differ. The handshake, a probe and later replies show what one lacks:
//!
//! | the server | the manager | where |
//! |---|---|---|
//! | refuses `HELLO` | uses RESP2, and waiters poll | `server`, `handshake` |
//! | closes the connection at `HELLO` | continues without `HELLO` | `server`, `greeting` |
//! | denies `SUBSCRIBE` or `PUBLISH` | warns once, and waiters poll | `inbox` |
//! | refuses them temporarily | retries, and waiters poll meanwhile | `inbox` |
//! | does not know a script | repeats the requests, one with `EVAL` | `script_texts` |
//! | does not know `EVALSHA` | sends the text with each request | `link/pipeline` |
//! | is a cluster, or may be a proxy | names one lock per script | `capabilities/sharding` |
//!
//! On a cluster, a set whose keys have a common hash tag still shares a script.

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
mod script_texts;
pub(super) mod server;
pub(super) mod settings;
mod socket;
mod subscription;
#[cfg(feature = "tls-no-provider")]
mod tls;
#[cfg(feature = "tls-no-provider")]
pub(super) mod tls_config;
