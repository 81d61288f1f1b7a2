//! One process fails at each of its requests, and the others keep selling.

use std::time::Duration;

use mongodb::bson::{Document, doc};
use test_support::{Direction, wait_until};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::client::{buy, buy_until_confirmed, get};
use crate::servers::{Fault, HANG, Servers, admin, start_shop, stop};

/// A text from each request of a purchase, in their order.
const REQUESTS: [&str; 5] = ["findAndModify", "buyer", "$inc", "$merge", "$unset"];

async fn wait_until_ready(address: &str) {
    let ready = async {
        while get(address, "/ready").await.0 != 200 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(HANG, ready).await.expect("the process recovers");
}

/// An order waits for 10 s, so it outlasts neither `max_hold` nor an open transaction.
async fn sale_goes_on(fault: Fault) {
    let Some(servers) = Servers::start().await else { return };
    let (_healthy, address) = servers.shop();

    for (item, request) in (2..).zip(REQUESTS) {
        servers.stock(item, 10).await;
        let victim = servers.victim().await;
        victim.mongo.hold_from(request);
        let interrupted = tokio::spawn(buy(&victim.address, item, 0));
        victim.fail(fault);

        assert_eq!(buy(&address, item, 1).await, Some(201), "{request}");

        let was_placed = matches!(request, "$merge" | "$unset");
        let of_retry = if was_placed { 200 } else { 201 };
        assert_eq!(buy(&address, item, 0).await, Some(of_retry), "{request}");
        assert_eq!(servers.books(item).await, (8, 2), "{request}");

        if fault == Fault::LosesMongoDb {
            let expected = if was_placed || request == "$inc" { 500 } else { 503 };
            assert_eq!(interrupted.await.expect("no panic"), Some(expected), "{request}");
            assert_eq!(buy(&victim.address, item, 2).await, Some(503));
            assert_eq!(get(&victim.address, "/ready").await.0, 503);
            assert_eq!(get(&victim.address, "/items/1").await.0, 503);
        }

        // Neither the late request nor the next sale brings back a deleted order.
        let orders = servers.db.collection::<Document>("orders");
        orders.delete_many(doc! {}).await.expect("MongoDB runs");
        victim.recover();

        let seller = if fault == Fault::Killed { &address } else { &victim.address };
        wait_until_ready(seller).await;
        buy_until_confirmed(seller, item, 2).await;
        assert_eq!(servers.books(item).await, (7, 1), "{request}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_goes_on_without_a_killed_holder() {
    sale_goes_on(Fault::Killed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_goes_on_without_a_frozen_holder() {
    sale_goes_on(Fault::Frozen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_goes_on_without_a_holder_that_has_lost_mongodb() {
    sale_goes_on(Fault::LosesMongoDb).await;
}

/// Without a repeat, the order would get 500 at `max_hold`.
#[tokio::test(flavor = "multi_thread")]
async fn request_on_a_silent_connection_is_repeated_and_takes_effect_once() {
    let Some(servers) = Servers::start().await else { return };
    let victim = servers.victim().await;

    let silent = REQUESTS.map(|request| (Direction::Requests, request));
    let silent = silent.into_iter().chain([(Direction::Replies, "$inc")]);

    for (item, (direction, request)) in (2..).zip(silent) {
        servers.stock(item, 10).await;
        victim.mongo.hold_one_from(direction, request);
        assert_eq!(buy(&victim.address, item, 0).await, Some(201), "{request}");
        assert!(victim.mongo.has_held());

        // The first request arrives late, while the fence still has its token.
        let closed = || victim.mongo.accepted() - victim.mongo.open() as u64;
        let closed_before = closed();
        victim.mongo.pass();
        if direction == Direction::Requests {
            wait_until("the silent connection has ended", || closed() > closed_before);
        }
        assert_eq!(servers.books(item).await, (9, 1), "{request}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_catch_up_without_a_buyer() {
    let Some(servers) = Servers::start().await else { return };
    let victim = servers.victim().await;

    victim.mongo.hold_from("$merge");
    tokio::spawn(buy(&victim.address, 1, 0));
    victim.fail(Fault::Killed);
    assert_eq!(servers.all("orders").await, []);

    let _next = servers.shop();
    assert_eq!(servers.books(1).await, (999, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn books_agree_after_a_step_down_beside_a_killed_holder() {
    let Some(servers) = Servers::with_members(3).await else { return };
    let shops = [servers.shop(), servers.shop()];
    let old_primary = servers.primary_port().await;

    let victim = servers.victim().await;
    servers.stock(2, 10).await;
    victim.mongo.hold_from("$merge");
    tokio::spawn(buy(&victim.address, 2, 0));
    victim.fail(Fault::Killed);

    let mut clients = JoinSet::new();
    for (client, (_, address)) in (0..8).zip(shops.iter().cycle()) {
        let address = address.clone();
        clients.spawn(async move {
            for buyer in 25 * client..25 * (client + 1) {
                buy_until_confirmed(&address, 1, buyer).await;
            }
        });
    }

    buy_until_confirmed(&shops[0].1, 1, 200).await;
    servers.step_down().await;
    clients.join_all().await;
    buy_until_confirmed(&shops[0].1, 2, 1).await;

    assert_eq!(servers.books(1).await, (799, 201));
    assert_eq!(servers.books(2).await, (8, 2));
    assert_ne!(servers.primary_port().await, old_primary);
}

/// The sale takes the only connection of its pool, for twice as long as its lease.
#[tokio::test(flavor = "multi_thread")]
async fn slow_sale_with_a_full_pool_stays_ready_and_keeps_its_lease() {
    let Some(servers) = Servers::start().await else { return };
    let (shop, address) =
        start_shop(&servers.redis.url(), &format!("{}&maxPoolSize=1", servers.uri));

    admin(servers.db.client(), doc! { "fsync": 1, "lock": true }).await;
    let purchases: JoinSet<_> = (0..400).map(|buyer| buy(&address, 1, buyer)).collect();
    wait_until("a sale runs", || servers.redis.cli(&["EXISTS", "shop:item:1"]) == "1");

    sleep(Duration::from_secs(3)).await;
    assert_eq!(get(&address, "/ready").await.0, 200);
    admin(servers.db.client(), doc! { "fsyncUnlock": 1 }).await;

    assert_eq!(purchases.join_all().await, [Some(201); 400]);
    assert_eq!(servers.books(1).await, (600, 400));
    stop(shop);
}

#[tokio::test(flavor = "multi_thread")]
async fn stock_may_be_a_whole_double_and_may_be_raised_during_a_sale() {
    let Some(servers) = Servers::start().await else { return };
    let victim = servers.victim().await;
    let address = &victim.address;
    servers.change_item(2, doc! { "$set": { "stock": 2.0 } }).await;
    servers.change_item(3, doc! { "$set": { "stock": 2.5 } }).await;

    victim.mongo.hold_from("$inc");
    tokio::spawn(buy(address, 2, 0));
    victim.fail(Fault::LosesMongoDb);
    servers.change_item(2, doc! { "$inc": { "stock": 100 } }).await;
    victim.recover();

    buy_until_confirmed(address, 2, 0).await;
    assert_eq!(get(address, "/items/2").await, (200, r#"{"stock":101}"#.to_owned()));
    assert_eq!(buy(address, 3, 0).await, Some(500));
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_write_to_a_blocked_item_blocks_no_other_item() {
    let Some(servers) = Servers::start().await else { return };
    let (_shop, address) = servers.shop();
    servers.stock(2, 10).await;

    let mut session = servers.db.client().start_session().await.expect("MongoDB runs");
    session.start_transaction().await.expect("the session is new");
    let items = servers.db.collection::<Document>("items");
    items.delete_one(doc! { "_id": 2 }).session(&mut session).await.expect("MongoDB runs");

    let blocked = tokio::spawn(buy(&address, 2, 0));
    wait_until("the sale loses its lock", || servers.redis.cli(&["DEL", "shop:item:2"]) == "1");
    assert_eq!(blocked.await.expect("no panic"), Some(500));

    for buyer in 0..3 {
        assert_eq!(buy(&address, 1, buyer).await, Some(201));
    }
}
