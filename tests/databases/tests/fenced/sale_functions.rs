//! The functions of the examples behind one signature. Each sells item 7 of its database.

use std::{collections::BTreeSet, time::Duration};

use mongodb::{
    Client, Database,
    bson::{Bson, Document, doc},
    event::{EventHandler, command::CommandEvent},
    options::{ClientOptions, ReadConcern},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;

#[expect(dead_code, reason = "other tests run `main`")]
mod checkout {
    include!(concat!(env!("OUT_DIR"), "/checkout.rs"));

    pub(super) async fn call(db: &mongodb::Database, buyer: u32) -> Result<bool, Error> {
        buy(&Shop { items: db.collection("items") }, "7", buyer).await
    }
}

#[expect(dead_code, reason = "other tests run `main`")]
mod hot_checkout {
    include!(concat!(env!("OUT_DIR"), "/hot_checkout.rs"));

    pub(super) async fn call(db: &mongodb::Database, buyer: u32) -> Result<bool, Error> {
        Ok(buy(Shop { items: db.collection("items") }, "7".to_owned(), vec![buyer]).await?[0])
    }
}

#[expect(dead_code, reason = "other tests run `main`")]
mod group_sale {
    include!(concat!(env!("OUT_DIR"), "/group_sale.rs"));

    pub(super) async fn call(db: &Database, buyer: u32) -> Result<bool, Error> {
        let sales = sell(db.clone(), 7, vec![buyer]).await?;
        Ok(matches!(sales[..], [Sale::Bought | Sale::AlreadyBought]))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Example {
    Checkout,
    HotCheckout,
    GroupSale,
}

impl Example {
    /// Returns whether the buyer has a unit.
    pub(crate) async fn buy(self, db: &Database, buyer: u32) -> Result<bool, Error> {
        match self {
            Self::Checkout => checkout::call(db, buyer).await,
            Self::HotCheckout => hot_checkout::call(db, buyer).await,
            Self::GroupSale => group_sale::call(db, buyer).await,
        }
    }

    pub(crate) async fn buy_with_retries(self, db: &Database, buyer: u32) -> bool {
        loop {
            match self.buy(db, buyer).await {
                Ok(has_unit) => return has_unit,
                Err(error) => eprintln!("buyer {buyer} retries: {error}"),
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    pub(crate) async fn stock(self, db: &Database, stock: u32) {
        let id = if self == Self::GroupSale { Bson::from(7) } else { Bson::from("7") };
        let item = doc! { "_id": id, "stock": stock };

        db.create_collection("orders").await.expect("the collection is new");
        db.collection("items").insert_one(item).await.expect("the item is new");
    }

    /// Checks that the stock is sold out, one unit to each buyer, and returns those buyers.
    pub(crate) async fn audit(self, db: &Database, stock: u32) -> Result<BTreeSet<u32>, Error> {
        let (collection, field) = match self {
            Self::GroupSale => ("orders", "_id"),
            _ => ("items", "orders.buyer"),
        };

        let mut buyers = BTreeSet::new();
        for buyer in db.collection::<Document>(collection).distinct(field, doc! {}).await? {
            buyers.insert(match buyer {
                Bson::String(order) => order.trim_start_matches("7/").parse()?,
                number => number.to_string().parse()?,
            });
        }

        let left = item(db, ReadConcern::local()).await.get_i32("stock")?;
        assert_eq!((left, buyers.len()), (0, stock as usize), "{}", db.name());
        Ok(buyers)
    }
}

async fn item(db: &Database, concern: ReadConcern) -> Document {
    let found = db.collection("items").find_one(doc! {}).read_concern(concern).await;
    found.expect("the primary replies").expect("the item exists")
}

pub(crate) async fn has_unreplicated_write(db: &Database) -> bool {
    item(db, ReadConcern::local()).await != item(db, ReadConcern::majority()).await
}

/// Returns a client that calls `hook` whenever it is about to send this command.
pub(crate) async fn client_with_hook(
    uri: &str,
    command: &'static str,
    hook: impl Fn() + Send + Sync + 'static,
) -> Client {
    let mut options = ClientOptions::parse(uri).await.expect("the URI is valid");
    options.command_event_handler = Some(EventHandler::callback(move |event| {
        if matches!(event, CommandEvent::Started(started) if started.command_name == command) {
            hook();
        }
    }));

    Client::with_options(options).expect("the options are valid")
}
