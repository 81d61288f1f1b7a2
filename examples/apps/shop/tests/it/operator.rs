//! What an operator does to the database, during a sale and between starts.

use mongodb::bson::{Document, doc};
use test_support::{Direction, wait_until};

use crate::client::{buy, get};
use crate::servers::{Servers, stop};

#[tokio::test(flavor = "multi_thread")]
async fn order_is_confirmed_only_if_it_is_stored() {
    let Some(servers) = Servers::start().await else { return };
    let victim = servers.victim().await;
    let items = servers.db.collection::<Document>("items");

    let earlier = doc! { "_id": "4/earlier", "item": 4, "buyer": "ann", "quantity": 1 };
    for (item, replacement) in [
        (2, None),
        (3, Some(doc! { "stock": 50 })),
        (4, Some(doc! { "stock": 50, "outbox": [earlier] })),
    ] {
        servers.stock(item, 10).await;
        victim.mongo.hold_one_from(Direction::Requests, "$merge");
        let purchase = tokio::spawn(buy(&victim.address, item, 0));
        wait_until("the order is in the outbox", || victim.mongo.has_held());

        let which = doc! { "_id": item };
        let changed = match replacement {
            Some(replacement) => items.replace_one(which, replacement).await.map(drop),
            None => items.delete_one(which).await.map(drop),
        };
        changed.expect("MongoDB runs");
        victim.mongo.pass();

        let status = purchase.await.expect("no panic");
        let orders = servers.all("orders").await;
        let is_stored = orders.iter().any(|order| order.get_str("_id") == Ok(&format!("{item}/0")));
        assert!(status == Some(500) || is_stored, "item {item}: {status:?} without an order");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_item_stays_deleted() {
    let Some(servers) = Servers::start().await else { return };
    let (first, address) = servers.shop();
    assert_eq!(get(&address, "/items/1").await.0, 200);
    stop(first);

    servers.db.collection::<Document>("items").delete_many(doc! {}).await.expect("MongoDB runs");

    let (_second, address) = servers.shop();
    assert_eq!(get(&address, "/items/1").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_index_does_not_wait_for_a_member_that_is_down() {
    let Some(mut servers) = Servers::with_members(3).await else { return };
    // An index of an empty collection waits for no member.
    servers.stock(1, 10).await;

    let primary = servers.primary_port().await;
    let secondary = servers.members.iter().position(|member| member.port() != primary);
    servers.members.remove(secondary.expect("there are three"));

    let (_shop, address) = servers.shop();
    assert_eq!(buy(&address, 1, 0).await, Some(201));
}
