//! The fleet of `docs/combine.md`, and the cache of `docs/single-flight.md`.

use std::{cell::Cell, time::Duration};

use cache_lock::{
    LockError, LockKey, LockManager, SingleFlight, cache_lock, single_flight::Recorded,
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::common::{
    simulated::{ms, simulated},
    store::TestStore,
};

simulated! {
    [redis]:
        orders_of_four_processes_share_a_group,
        title_is_loaded_once_for_four_processes;
}

#[derive(Serialize, Deserialize)]
struct Order {
    id: String,
    units: u32,
}

/// Returns for each order whether it is placed.
#[cache_lock(
    prefix = "stock", key = "{item}", timeout = "5s", max_hold = "15s",
    combine = orders, fleet = "sell-v1"
)]
async fn sell(item: u32, orders: Vec<Order>) -> Result<Vec<bool>, LockError> {
    Ok(place_orders(item, orders).await)
}

const TITLES: SingleFlight<Recorded> =
    SingleFlight::new().record(Duration::from_mins(5)).repeatable();

async fn title(locks: &LockManager, id: u32) -> anyhow::Result<String> {
    let key = LockKey::new("title").part(id);
    let title = locks.single_flight(key, &TITLES, async || load_title(id).await).await;
    title.map_err(|error| error.into_inner())
}

thread_local! {
    static RUNS: Cell<u32> = const { Cell::new(0) };
}

async fn place_orders(_item: u32, orders: Vec<Order>) -> Vec<bool> {
    RUNS.set(RUNS.get() + 1);
    orders.iter().map(|order| order.units == 1).collect()
}

async fn load_title(id: u32) -> anyhow::Result<String> {
    RUNS.set(RUNS.get() + 1);
    sleep(ms(100)).await;
    Ok(format!("title {id}"))
}

async fn orders_of_four_processes_share_a_group(store: TestStore) {
    let processes = join_all((0..4).map(|_| store.manager())).await;
    let held = store.manager().await.lock("stock:7").await.expect("it is free");

    let sales = processes.iter().zip(1..).map(async |(locks, units)| {
        let order = Order { id: format!("order {units}"), units };
        locks.scope(sell(7, vec![order])).await.expect("its group runs")
    });
    let release = async {
        sleep(ms(300)).await;
        drop(held);
    };

    let (results, ()) = tokio::join!(biased; join_all(sales), release);
    assert_eq!((results.concat(), RUNS.get()), (vec![true, false, false, false], 1));
}

async fn title_is_loaded_once_for_four_processes(store: TestStore) {
    let processes = join_all((0..4).map(|_| store.manager())).await;

    for found in join_all(processes.iter().cycle().take(20).map(|locks| title(locks, 7))).await {
        assert_eq!(found.expect("it is loaded"), "title 7");
    }
    assert_eq!(RUNS.get(), 1);
}
