//! Stubs for a build without the MongoDB driver, which makes up half of what there is to compile.
//!
//! No connection can be made, so these methods are unreachable.

use example_support::{ServerUrl, Unusable, unusable};

use crate::sale::inventory::LocalInventory;

/// A stub for a connected MongoDB server.
#[derive(Debug, Clone)]
pub(crate) struct Mongo(!);

/// A database on such a server.
#[derive(Debug, Clone)]
pub(crate) struct Database(!);

impl Mongo {
    /// A stub for the server's version.
    #[must_use]
    pub(crate) fn version(&self) -> &str {
        match self.0 {}
    }

    /// A stub for opening a database.
    #[must_use]
    pub(crate) fn database(&self, _name: &str) -> Database {
        match self.0 {}
    }
}

/// Fails, because this build has no driver.
///
/// # Errors
/// [`Unusable`], always; it says how to build with the driver.
pub(crate) async fn mongodb_at(url: &ServerUrl) -> Result<Mongo, Unusable> {
    Err(unusable(
        "MongoDB",
        url,
        "its driver is not in this build; add `--features mongodb` to cargo",
    ))
}

/// Fails like [`mongodb_at`].
pub(crate) async fn mongodb_for(url: &ServerUrl, _database: &str) -> Result<Mongo, Unusable> {
    mongodb_at(url).await
}

/// A stub for the MongoDB inventory.
#[derive(Debug)]
pub(crate) struct MongoInventory;

impl MongoInventory {
    /// A stub for the constructor.
    #[must_use]
    #[expect(clippy::new_ret_no_self, reason = "it stands in for a type that is left out")]
    #[expect(clippy::needless_pass_by_value, reason = "so does its parameter")]
    pub(crate) fn new(database: Database) -> LocalInventory {
        match database.0 {}
    }
}
