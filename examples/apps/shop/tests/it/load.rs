//! Viewers and the orders of other items do not stop a sale.

use std::time::Duration;

use mongodb::bson::{Document, doc};
use test_support::{Proxy, wait_until};
use tokio::{task::JoinSet, time::timeout};

use crate::client::{buy, get};
use crate::servers::{HANG, Servers, direct, start_shop};

#[tokio::test(flavor = "multi_thread")]
async fn popular_item_leaves_places_for_another() {
    let Some(servers) = Servers::start().await else { return };
    let (_shop, address) = servers.shop();
    servers.stock(2, 10).await;

    let _held = servers.hold_item().await;
    let _waiting: JoinSet<_> = (0..500).map(|buyer| buy(&address, 1, buyer)).collect();
    servers.wait_for_posted_orders(500);

    assert_eq!(buy(&address, 1, 500).await, Some(503));
    assert_eq!(buy(&address, 2, 0).await, Some(201));
}

#[tokio::test(flavor = "multi_thread")]
async fn full_pool_refuses_further_items_but_serves_viewers() {
    let Some(servers) = Servers::start().await else { return };
    let (_shop, address) =
        start_shop(&servers.redis.url(), &format!("{}&maxPoolSize=1", servers.uri));
    servers.stock(2, 10).await;

    // The sale of item 2 occupies the only connection while it waits for this transaction.
    let mut session = servers.db.client().start_session().await.expect("MongoDB runs");
    session.start_transaction().await.expect("the session is new");
    let items = servers.db.collection::<Document>("items");
    items.delete_one(doc! { "_id": 2 }).session(&mut session).await.expect("MongoDB runs");

    let blocked = tokio::spawn(buy(&address, 2, 0));
    wait_until("the sale runs", || servers.redis.cli(&["EXISTS", "shop:item:2"]) == "1");

    assert_eq!(get(&address, "/items/1").await.0, 200);
    assert_eq!(buy(&address, 1, 0).await, Some(503));

    session.abort_transaction().await.expect("MongoDB runs");
    assert_eq!(blocked.await.expect("no panic"), Some(201));
    assert_eq!(buy(&address, 1, 0).await, Some(201));
}

/// The queue takes 4 s, which is longer than a silent request may.
#[tokio::test(flavor = "multi_thread")]
async fn each_viewer_of_a_long_queue_gets_a_response() {
    let Some(servers) = Servers::start().await else { return };
    let far = Proxy::with_latency(servers.primary_port().await, Duration::from_millis(10));
    let (_shop, address) =
        start_shop(&servers.redis.url(), &format!("{}&maxPoolSize=1", direct(far.port())));

    let view = |address: String| async move { get(&address, "/items/1").await.0 };
    let viewers: JoinSet<_> = (0..200).map(|_| view(address.clone())).collect();

    assert_eq!(timeout(HANG, viewers.join_all()).await.expect("no viewer hangs"), [200; 200]);
}
