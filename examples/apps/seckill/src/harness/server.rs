//! MongoDB, or stubs if the `mongodb` feature is off, and the hints for a run without servers.

#[cfg(not(feature = "mongodb"))]
pub(crate) use super::without_mongodb::{Mongo, MongoInventory, mongodb_at, mongodb_for};
#[cfg(feature = "mongodb")]
pub(crate) use {
    crate::sale::inventory::MongoInventory,
    example_support::{Mongo, mongodb_at, mongodb_for},
};

/// The hint on how to use a database instead of the in-memory inventory.
pub(crate) const DATABASE_HINT: &str = if cfg!(feature = "mongodb") {
    "use --mongodb URL for a database"
} else {
    "for a database, build with --features mongodb and use --mongodb URL"
};

/// The same for Redis instead of the in-memory locks.
pub(crate) const REDIS_HINT: &str = if cfg!(feature = "redis") {
    "use --redis URL to share them between processes"
} else {
    "to share them between processes, build with --features redis and use --redis URL"
};
