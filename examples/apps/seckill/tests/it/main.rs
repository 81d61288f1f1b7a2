//! The command, run as a user runs it.

mod combined;
mod command;
#[cfg(feature = "mongodb")]
mod dumps;
mod embedded;
mod failures;
#[cfg(feature = "mongodb")]
mod fleet;
mod inventory;
mod outages;
mod report;
#[cfg(feature = "mongodb")]
#[path = "../../../support/dumps/restore.rs"]
mod restore;
#[cfg(feature = "mongodb")]
mod rights;
mod same_body;
#[cfg(feature = "mongodb")]
mod servers;
#[cfg(all(unix, feature = "mongodb"))]
mod signals;
#[cfg(all(unix, feature = "mongodb", feature = "tls"))]
mod tls;
mod waits;
