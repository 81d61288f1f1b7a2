//! The mode `fleet`: when it runs, and which buyers get the last units.

use std::time::Duration;

use cache_lock::LockManager;
use futures_util::future::{join, join_all};
use seckill::harness::cli::Mode;
use seckill::harness::shop::{Pause, Shop};
use seckill::sale::Purchase;
use seckill::sale::Purchase::{Bought, SoldOut};
use seckill::sale::inventory::{Inventory, MongoInventory};
use seckill::sale::model::Item;
use test_support::{RedisServer, wait_until};

use crate::command::{json, number};
use crate::servers::on;

/// Four units of one item, and two managers that stand for two processes.
struct Sale {
    redis: RedisServer,
    shop: Shop<MongoInventory>,
    processes: [LockManager; 2],
}

impl Sale {
    async fn open() -> Self {
        let redis = RedisServer::start();
        let inventory = crate::inventory::mongodb().await;
        inventory.add_items(&[Item::new("item".to_owned(), 4)]).await.expect("the item is new");

        let connect = async || LockManager::connect(&redis.url()).await.expect("Redis runs");
        let processes = [connect().await, connect().await];
        let shop = Shop { inventory, think: Duration::ZERO, crash_after: None };
        Self { redis, shop, processes }
    }

    /// Buys in the first process if `buyer` is even, and in the second otherwise.
    fn buy(&self, mode: Mode, buyer: u32) -> impl Future<Output = Purchase> + use<> {
        let shop = self.shop.clone();
        let locks = self.processes[buyer as usize % 2].clone();

        async move {
            let purchase = locks.scope(shop.buy(mode, "item", buyer, Pause::Think));
            purchase.await.expect("the buyer is served")
        }
    }

    /// The number of buyers in the groups in Redis. An empty group has room for 1,000.
    fn posted_buyers(&self) -> u32 {
        let buyers = |group: &str| {
            let room = self.redis.cli(&["HGET", group, "room"]);
            room.trim().parse().map_or(0, |room: u32| 1000 - room)
        };
        self.redis.cli(&["KEYS", "*.group:result"]).lines().map(buyers).sum()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fleet_gives_the_last_units_to_the_first_buyers_of_any_process() {
    let sale = Sale::open().await;
    let other = LockManager::connect(&sale.redis.url()).await.expect("Redis runs");
    let held = other.lock("seckill:item").await.expect("the lock is free");

    let mut buyers = Vec::new();
    for buyer in 0..8 {
        buyers.push(tokio::spawn(sale.buy(Mode::Fleet, buyer)));
        wait_until("the buyer has joined a group", || sale.posted_buyers() == buyer + 1);
    }

    drop(held);
    let purchases: Vec<_> = join_all(buyers).await.into_iter().flatten().collect();
    assert_eq!(purchases, [[Bought; 4], [SoldOut; 4]].concat());
    assert_eq!(sale.processes.each_ref().map(|locks| locks.stats().went_local), [0, 0]);
    sale.shop.inventory.discard().await.expect("MongoDB runs");
}

#[tokio::test]
async fn combined_gives_the_last_units_to_one_process() {
    let sale = Sale::open().await;
    let other = LockManager::connect(&sale.redis.url()).await.expect("Redis runs");
    let held = other.lock("seckill:item").await.expect("the lock is free");
    let buyers = join_all((0..8).map(|buyer| sale.buy(Mode::Combined, buyer)));
    let (purchases, ()) = join(buyers, async { drop(held) }).await;
    let one_process_wins = [[Bought, SoldOut].repeat(4), [SoldOut, Bought].repeat(4)];
    assert!(one_process_wins.contains(&purchases), "{purchases:?}");
    sale.shop.inventory.discard().await.expect("MongoDB runs");
}

#[test]
fn a_run_with_several_processes_ends_with_fleet() {
    let sale = ["--processes", "3", "--buyers", "90", "--stock", "20", "--spread", "20ms"];
    let output = on(&RedisServer::start(), &[&sale[..], &["--json"]].concat());
    let report = json(&output);
    let rows = report["modes"].as_array().expect("the modes are an array");
    let names: Vec<_> = rows.iter().map(|row| row["mode"].as_str().unwrap_or("?")).collect();
    assert_eq!(names, ["naive", "lock", "fenced", "atomic", "combined", "fleet"]);
    let columns = ["sold", "left", "oversold", "lost", "turned_away", "errors"];
    assert_eq!(columns.map(|name| number(&rows[5], name)), [40, 0, 0, 0, 50, 0], "{report}");
    assert_eq!(output.code, Some(0), "{output:?}");
}
