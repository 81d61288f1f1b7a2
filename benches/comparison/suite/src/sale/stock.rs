//! The sale's MongoDB server: it is refilled before each run, and audited afterwards.

use std::time::Duration;

use mongodb::{
    Client, Database,
    bson::{Document, doc},
};
use test_support::MongoServer;

use super::{DATABASE, ITEM, WARM_UP_ITEM};
use crate::Error;

/// A private replica set of one member, with its default write concern.
pub(crate) struct Stock {
    pub(super) db: Database,
    /// The stock of each item at the start of a run.
    pub(super) units: i64,
    server: MongoServer,
}

impl Stock {
    /// Starts the server. Returns `None` if the machine has no `mongod`.
    pub(crate) async fn start() -> Result<Option<Self>, Error> {
        let Some(server) = MongoServer::replica_set() else { return Ok(None) };
        let db = Client::with_uri_str(server.uri()).await?.database(DATABASE);
        Ok(Some(Self { db, units: 1_000_000_000, server }))
    }

    pub(crate) fn uri(&self) -> &str {
        self.server.uri()
    }

    pub(crate) async fn version(&self) -> Result<String, Error> {
        Ok(self.db.run_command(doc! { "buildInfo": 1 }).await?.get_str("version")?.to_owned())
    }

    /// The CPU time that the server has used so far.
    pub(crate) async fn cpu(&self) -> Result<Duration, Error> {
        let status = self.db.run_command(doc! { "serverStatus": 1 }).await?;
        let usage = status.get_document("extra_info")?;
        let microseconds = usage.get_i64("user_time_us")? + usage.get_i64("system_time_us")?;
        Ok(Duration::from_micros(microseconds.try_into()?))
    }

    pub(crate) async fn refill(&self) -> Result<(), Error> {
        self.db.drop().await?;
        self.db.create_collection("orders").await?;
        let items = [WARM_UP_ITEM, ITEM].map(|item| doc! { "_id": item, "stock": self.units });
        self.db.collection::<Document>("items").insert_many(items).await?;
        Ok(())
    }

    /// Fails unless each confirmed purchase has taken one unit and left one order.
    pub(crate) async fn audit(&self, purchases: u64) -> Result<(), Error> {
        let item = self.db.collection::<Document>("items").find_one(doc! { "_id": ITEM }).await?;
        let taken = self.units - item.ok_or("the item is gone")?.get_i64("stock")?;
        let orders = self.db.collection::<Document>("orders");
        let orders = orders.count_documents(doc! { "item": ITEM }).await?;
        if u64::try_from(taken) == Ok(purchases) && orders == purchases {
            return Ok(());
        }
        Err(format!("{purchases} purchases took {taken} units and left {orders} orders").into())
    }
}
