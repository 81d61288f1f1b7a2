//! The examples lose no confirmed sale in an election, and make none twice.

use std::{
    collections::BTreeSet,
    sync::{Mutex, mpsc},
};

use cache_lock::LockManager;
use mongodb::{Client, Database, bson::doc};
use test_support::{RedisServer, Running};
use tokio::{
    sync::oneshot,
    task::{JoinHandle, block_in_place},
    time::timeout,
};

use crate::{
    common::{HANG, until},
    deployments::{Deployment, admin},
    sale_functions::{Error, Example, client_with_hook, has_unreplicated_write},
    sale_processes::{Job, Seller},
};

const STALE_BUYER: u32 = 1;
const VALID_BUYER: u32 = 2;

/// A holder that has stopped just before a request. It has a store of its own, so it excludes no
/// other holder.
struct Paused {
    purchase: JoinHandle<Result<bool, Error>>,
    gate: mpsc::Sender<()>,
}

impl Paused {
    async fn before(command: &'static str, example: Example, uri: &str, buyer: u32) -> Self {
        let (arrive, arrival) = oneshot::channel();
        let (gate, opening) = mpsc::channel();
        let first_time = Mutex::new(Some((arrive, opening)));

        let client = client_with_hook(uri, command, move || {
            let Some((arrive, opening)) = first_time.lock().expect("no panic").take() else {
                return;
            };
            arrive.send(()).expect("the test waits");
            let _ = block_in_place(|| opening.recv());
        });
        let db = client.await.default_database().expect("the URI names it");

        let locks = LockManager::in_memory();
        let purchase = tokio::spawn(async move { locks.scope(example.buy(&db, buyer)).await });
        timeout(HANG, arrival).await.expect("it does not hang").expect("it sends the command");

        Self { purchase, gate }
    }

    fn resume(self) -> JoinHandle<Result<bool, Error>> {
        drop(self.gate);
        self.purchase
    }
}

/// A stale and a valid holder compete for the last unit, and an election rolls back the valid
/// holder's `command`. Returns the buyers whose sale was confirmed, and those that have an order.
async fn compete(
    deployment: &Deployment,
    example: Example,
    command: &'static str,
    concern: &str,
) -> Result<[BTreeSet<u32>; 2], Error> {
    let name = format!("{example:?}_{command}_{concern}");
    let db = Client::with_uri_str(&deployment.uri).await?.database(&name);
    example.stock(&db, 1).await;

    // Inside its transaction, the stale holder would only make the valid one wait.
    let late_command = if example == Example::GroupSale { "findAndModify" } else { "update" };
    let uri = format!("{}/{name}?w={concern}", deployment.uri);
    let stale = Paused::before(late_command, example, &uri, STALE_BUYER).await;
    let valid = Paused::before(command, example, &uri, VALID_BUYER).await;

    let unreplicated = deployment.stop_replication().await;
    let valid = valid.resume();
    until("the primary has the write", || has_unreplicated_write(&db)).await;
    if concern == "1" {
        until("the sale is confirmed", async || valid.is_finished()).await;
    }
    unreplicated.roll_back().await;

    let mut confirmed = BTreeSet::new();
    for (buyer, result) in [(VALID_BUYER, valid.await?), (STALE_BUYER, stale.resume().await?)] {
        let has_unit = match result {
            Ok(has_unit) => has_unit,
            Err(_) => LockManager::in_memory().scope(example.buy(&db, buyer)).await?,
        };
        if has_unit {
            confirmed.insert(buyer);
        }
    }

    Ok([confirmed, example.audit(&db, 1).await?])
}

async fn flash_sale_ignores_lagging_secondaries(deployment: &Deployment) -> Result<(), Error> {
    let redis = RedisServer::start();
    let items =
        Client::with_uri_str(&deployment.uri).await?.database("flash_sale").collection("items");
    items.insert_one(doc! { "_id": "phone", "stock": 30 }).await?;
    deployment.stop_replication().await;

    let url = format!("REDIS_URL={}", redis.url());
    let uri = format!("MONGODB_URI={}/?w=1&readPreference=secondaryPreferred", deployment.uri);
    let sale = Running::start("env", &[&url, &uri, env!("CARGO_BIN_EXE_flash-sale-locked")]);

    assert_eq!(sale.finish().stdout, "sold 30, left 0\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn last_unit_is_sold_once_through_a_rollback_unless_w_is_1() -> Result<(), Error> {
    let Some(deployment) = Deployment::three_members().await else { return Ok(()) };

    for (example, command) in [
        (Example::Checkout, "findAndModify"),
        (Example::Checkout, "update"),
        (Example::HotCheckout, "findAndModify"),
        (Example::HotCheckout, "update"),
        (Example::GroupSale, "commitTransaction"),
    ] {
        let [confirmed, stored] = compete(&deployment, example, command, "majority").await?;
        assert_eq!(confirmed, stored, "{example:?}, {command}");
    }

    let [confirmed, stored] = compete(&deployment, Example::Checkout, "findAndModify", "1").await?;
    assert_eq!(confirmed, [STALE_BUYER, VALID_BUYER].into());
    assert_eq!(stored, [STALE_BUYER].into());

    flash_sale_ignores_lagging_secondaries(&deployment).await
}

/// Four processes, and the buyers that they have served.
struct Sale {
    sellers: [Seller; 4],
    next_buyer: u32,
    confirmed: BTreeSet<u32>,
}

impl Sale {
    fn send_to_each_seller(&mut self, buyers: u32) {
        for seller in &mut self.sellers {
            seller.serve(self.next_buyer..self.next_buyer + buyers);
            self.next_buyer += buyers;
        }
    }

    async fn collect_replies(&mut self) {
        for seller in &mut self.sellers {
            self.confirmed.extend(seller.confirmed().await);
        }
    }

    async fn sell_through_election(&mut self, deployment: &Deployment, db: &Database) {
        self.send_to_each_seller(20);
        self.confirmed.extend(self.sellers[0].confirmed().await);

        let unreplicated = deployment.stop_replication().await;
        self.send_to_each_seller(10);
        until("the primary has a write", || has_unreplicated_write(db)).await;

        unreplicated.roll_back().await;
        self.collect_replies().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn four_processes_sell_the_stock_through_two_rollbacks_and_a_killed_holder()
-> Result<(), Error> {
    const STOCK: u32 = 300;

    let Some(deployment) = Deployment::three_members().await else { return Ok(()) };
    for member in &deployment.members {
        admin(member, doc! { "setParameter": 1, "transactionLifetimeLimitSeconds": 5 }).await;
    }

    for example in [Example::Checkout, Example::HotCheckout, Example::GroupSale] {
        let redis = RedisServer::start();
        let database = format!("{example:?}");
        let db = Client::with_uri_str(&deployment.uri).await?.database(&database);
        example.stock(&db, STOCK).await;

        let job = Job { example, redis: redis.url(), mongodb: deployment.uri.clone(), database };
        let sellers = [(); 4].map(|()| Seller::start(&job));
        let mut sale = Sale { sellers, next_buyer: 0, confirmed: BTreeSet::new() };
        sale.sell_through_election(&deployment, &db).await;

        // That buyer retries as the first of the next ones.
        sale.sellers[0].kill_while_it_serves(sale.next_buyer).await;
        sale.sellers[0] = Seller::start(&job);
        sale.sell_through_election(&deployment, &db).await;

        sale.send_to_each_seller(25);
        sale.collect_replies().await;
        assert_eq!(example.audit(&db, STOCK).await?, sale.confirmed, "{example:?}");
    }
    Ok(())
}
