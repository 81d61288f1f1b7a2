//! The sale's MongoDB servers: they are refilled before each run, and audited afterwards.

use std::{collections::HashSet, time::Duration};

use mongodb::{
    Client, Database,
    bson::{Bson, Document, doc},
};
use serde::Deserialize;
use test_support::MongoServer;

use super::{DATABASE, ITEMS};
use crate::{Error, implementation::Strategy};

/// A private replica set with its default write concern, which is `majority`.
pub(crate) struct Stock {
    pub(super) db: Database,
    uri: String,
    /// Each member, and its own database `admin`.
    members: Vec<(MongoServer, Database)>,
}

#[derive(Deserialize)]
struct Item {
    stock: i32,
    orders: Vec<Order>,
}

#[derive(Deserialize)]
struct Order {
    buyer: u32,
    price: i64,
}

impl Stock {
    /// Starts one member. Returns `None` if the machine has no `mongod`.
    pub(crate) async fn start() -> Result<Option<Self>, Error> {
        let Some(server) = MongoServer::replica_set() else { return Ok(None) };
        Self::on(vec![server]).await.map(Some)
    }

    pub(crate) async fn three_members() -> Result<Self, Error> {
        let servers = [(); 3].map(|()| MongoServer::with(&["--replSet", "sale"]));
        let listed =
            (0..).zip(&servers).map(|(id, server)| doc! { "_id": id, "host": host(server) });
        let config = doc! { "_id": "sale", "members": Vec::from_iter(listed) };

        let stock = Self::on(servers.into()).await?;
        stock.members[0].1.run_command(doc! { "replSetInitiate": config }).await?;
        Ok(stock)
    }

    async fn on(servers: Vec<MongoServer>) -> Result<Self, Error> {
        let uri = format!("mongodb://{}", Vec::from_iter(servers.iter().map(host)).join(","));
        let db = Client::with_uri_str(&uri).await?.database(DATABASE);

        let mut members = Vec::new();
        for server in servers {
            let direct =
                Client::with_uri_str(format!("{}/?directConnection=true", server.uri())).await?;
            members.push((server, direct.database("admin")));
        }

        Ok(Self { db, uri, members })
    }

    pub(crate) fn uri(&self) -> &str {
        &self.uri
    }

    pub(crate) async fn version(&self) -> Result<String, Error> {
        Ok(self.db.run_command(doc! { "buildInfo": 1 }).await?.get_str("version")?.to_owned())
    }

    /// The CPU time that all members have used so far.
    pub(crate) async fn cpu(&self) -> Result<Duration, Error> {
        let mut microseconds = 0;
        for (_, admin) in &self.members {
            let status = admin.run_command(doc! { "serverStatus": 1 }).await?;
            let usage = status.get_document("extra_info")?;
            microseconds += usage.get_i64("user_time_us")? + usage.get_i64("system_time_us")?;
        }

        Ok(Duration::from_micros(microseconds.try_into()?))
    }

    pub(crate) async fn refill(&self, strategy: Strategy, units: u32) -> Result<(), Error> {
        self.db.drop().await?;
        self.db.create_collection("orders").await?;

        let items =
            (0..ITEMS).map(|item| doc! { "_id": id(strategy, item), "stock": units, "orders": [] });
        self.db.collection::<Document>("items").insert_many(items).await?;
        Ok(())
    }

    /// Fails unless an item is sold out, with one order for each unit, and at the right prices.
    pub(crate) async fn audit(
        &self,
        strategy: Strategy,
        item: u32,
        units: u32,
    ) -> Result<(), Error> {
        let found =
            self.db.collection("items").find_one(doc! { "_id": id(strategy, item) }).await?;
        let Item { stock, orders } = found.ok_or("the item is gone")?;

        let buyers = if strategy.has_orders_in_item() {
            orders.iter().map(|order| order.buyer).collect::<HashSet<_>>().len() as u64
        } else {
            self.db.collection::<Document>("orders").count_documents(doc! { "item": item }).await?
        };
        if stock != 0 || buyers != u64::from(units) {
            return Err(
                format!("of {units} units, {stock} are left and {buyers} have an order").into()
            );
        }

        let price = |left| if left > 10 { 45_000 } else { 50_000 };
        if (1..).zip(orders.iter().rev()).any(|(left, order)| order.price != price(left)) {
            return Err("an order has the wrong price".into());
        }
        Ok(())
    }
}

fn host(server: &MongoServer) -> String {
    format!("127.0.0.1:{}", server.port())
}

/// The examples differ in the type of their IDs.
fn id(strategy: Strategy, item: u32) -> Bson {
    if strategy.has_orders_in_item() { item.to_string().into() } else { item.into() }
}
