//! The responses, and a sale through disconnects and deploys.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use test_support::{Data, wait_until};
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::client::{first_order_of, order, send, status};
use crate::restore;
use crate::servers::{Servers, assert_stops_cleanly, stop};

/// The releases that have a dump of the shop.
const RELEASES: [&str; 2] = ["8673af64", "4d596b92"];

#[tokio::test(flavor = "multi_thread")]
async fn each_request_gets_its_status() {
    let Some(servers) = Servers::start().await else { return };
    servers.stock(2, 6).await;
    let (shop, address) = servers.shop();
    for (item, body, expected) in [
        (2, order("a", "ann", 4), 201),
        (2, order("a", "ann", 4), 200),
        (2, order("a", "bob", 1), 409),
        (2, order("b", "ann", 2), 409),
        (2, order("c", "bob", 3), 409),
        (2, order("c", "bob", 2), 201),
        (1, order("a", "ann", 5), 201),
        (3, order("d", "ann", 1), 404),
        (1, order("", "bob", 1), 422),
        (1, order("e", "bob", 0), 422),
        (1, order("e", "bob", -1), 422),
        (1, order("e", &"b".repeat(2000), 1), 413),
        (1, "{".to_owned(), 400),
    ] {
        assert_eq!(
            status(send(&address, item, &body).await).await,
            Some(expected),
            "{item}: {body}"
        );
    }
    assert_eq!(servers.all("orders").await.len(), 3);
    stop(shop);
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_continues_from_the_dumps_of_releases() {
    for release in RELEASES {
        let Some(servers) = Servers::start().await else { return };
        restore::load(release, "shop", &servers.db, &servers.redis).await;
        let dumped = servers.all("orders").await;

        let (shop, address) = servers.shop();
        for (body, expected) in [
            // The stored orders are recognised, and keep their IDs.
            (order("a", "ann", 3), 200),
            (order("b", "ann", 2), 200),
            (order("c/1", "zoe\u{308}", 4), 200),
            (order("a", "bob", 1), 409),
            // They also count towards each buyer's limit.
            (order("d", "ann", 1), 409),
            (order("d", "zoe\u{308}", 2), 409),
            (order("d", "zoe\u{308}", 1), 201),
        ] {
            let status = status(send(&address, 1, &body).await).await;
            assert_eq!(status, Some(expected), "{release}: {body}");
        }
        stop(shop);

        let orders = servers.all("orders").await;
        assert_eq!(orders.len(), 4, "{release}: three dumped orders and a new one");
        assert!(dumped.iter().all(|order| orders.contains(order)), "{release}: {orders:?}");
        assert_eq!(servers.all("items").await[0].get_i64("stock"), Ok(990));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_of_disconnected_clients_count_towards_the_bound() {
    let Some(servers) = Servers::start().await else { return };
    let (shop, address) = servers.shop();
    let held = servers.hold_item().await;
    let mut streams = Vec::new();
    for number in 0..500 {
        streams.push(send(&address, 1, &first_order_of(number)).await);
    }
    servers.wait_for_posted_orders(500);
    for mut stream in streams.into_iter().flatten() {
        // The server drops the handler and closes the connection when it sees the disconnect.
        stream.shutdown().await.expect("the connection is open");
        assert_eq!(status(Some(stream)).await, None);
    }
    assert_eq!(status(send(&address, 1, &first_order_of(500)).await).await, Some(503));
    drop(held);
    stop(shop);
    assert_eq!(servers.all("orders").await.len(), 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_leader_serves_its_own_orders_and_those_of_another_process() {
    let Some(servers) = Servers::start().await else { return };
    let [(leader, first), (member, second)] = [servers.shop(), servers.shop()];
    let held = servers.hold_item().await;
    let mut requests = JoinSet::new();
    for (number, address) in [&first, &second, &first, &second].into_iter().enumerate() {
        requests.spawn(status(send(address, 1, &first_order_of(number)).await));
        servers.wait_for_posted_orders(number + 1);
    }
    leader.process.signal("TERM");
    wait_until("the leader stops listening", || std::net::TcpStream::connect(&first).is_err());
    drop(held);
    assert_eq!(requests.join_all().await, [Some(201); 4]);
    assert_stops_cleanly(leader);
    stop(member);
    assert_eq!(servers.all("orders").await.len(), 4);
}

#[derive(Default)]
struct Clients {
    addresses: Mutex<[String; 2]>,
    disconnects: AtomicU32,
    /// The responses with status 500 or 503.
    failures: AtomicU32,
    has_ended: AtomicBool,
}

impl Clients {
    async fn send(&self, body: &str) -> Option<TcpStream> {
        let address = self.addresses.lock().expect("no panic")[fastrand::usize(..2)].clone();
        send(&address, 1, body).await
    }

    /// Places orders, each after some requests that disconnect. Returns the quantities of the
    /// confirmed orders.
    async fn buy(self: Arc<Self>, client: u32) -> Vec<(String, i64)> {
        let mut confirmed = Vec::new();
        for number in (0..).take_while(|_| !self.has_ended.load(SeqCst)) {
            // Each buyer's three orders may exceed the limit.
            let id = format!("{client}-{number}");
            let quantity = fastrand::i64(1..=3);
            let body = order(&id, &format!("{client}-{}", number / 3), quantity);
            for _ in 0..fastrand::u8(..6) {
                let stream = self.send(&body).await;
                let response =
                    timeout(Duration::from_micros(fastrand::u64(..20_000)), status(stream)).await;
                self.disconnects.fetch_add(response.is_err().into(), SeqCst);
            }
            loop {
                match status(self.send(&body).await).await {
                    Some(200 | 201) => break confirmed.push((format!("1/{id}"), quantity)),
                    Some(409) => break,
                    status @ (Some(500 | 503) | None) => {
                        self.failures.fetch_add(status.is_some().into(), SeqCst);
                        sleep(Duration::from_millis(10)).await;
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        confirmed
    }

    fn wait_for_disconnects(&self, further: u32) {
        let enough = self.disconnects.load(SeqCst) + further;
        wait_until("the clients make progress", || self.disconnects.load(SeqCst) >= enough);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_survives_disconnects_a_rolling_restart_and_a_restart_of_redis() {
    const STOCK: i64 = 100_000;
    let Some(servers) = Servers::start().await else { return };
    servers.stock(1, STOCK).await;
    let clients = Arc::new(Clients::default());
    let start = |place: usize| {
        let (shop, address) = servers.shop();
        clients.addresses.lock().expect("no panic")[place] = address;
        (place, shop)
    };
    let old = [0, 1].map(start);
    // With few clients, many groups lose all of their callers.
    let buying: JoinSet<_> = (0..4).map(|client| Arc::clone(&clients).buy(client)).collect();
    let new = old.map(|(place, shop)| {
        clients.wait_for_disconnects(250);
        stop(shop);
        start(place).1
    });
    clients.wait_for_disconnects(250);
    assert_eq!(clients.failures.load(SeqCst), 0, "the rolling restart fails no order");
    servers.redis.restart(Data::Lose);
    clients.wait_for_disconnects(250);
    clients.has_ended.store(true, SeqCst);
    let confirmed =
        timeout(Duration::from_mins(1), buying.join_all()).await.expect("the item is not blocked");
    for shop in new {
        stop(shop);
    }

    let mut stored = HashMap::new();
    let mut bought = HashMap::<_, i64>::new();
    for order in servers.all("orders").await {
        let text = |field| order.get_str(field).expect("a string").to_owned();
        let quantity = order.get_i64("quantity").expect("a number");
        stored.insert(text("_id"), quantity);
        *bought.entry(text("buyer")).or_default() += quantity;
    }
    assert_eq!(stored, confirmed.into_iter().flatten().collect());
    assert_eq!(bought.values().max(), Some(&5));
    assert_eq!(
        servers.all("items").await[0].get_i64("stock"),
        Ok(STOCK - stored.values().sum::<i64>())
    );
}
