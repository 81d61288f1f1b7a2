//! Each write of an order is dropped, applied without a reply, or applied late.

use std::sync::Arc;

use test_support::{Trial, fail_each_write};
use tokio::task::spawn_blocking;

use crate::client::{buy, final_status};
use crate::servers::{Servers, start_shop};

/// Two buyers compete for the last unit of an item.
async fn check(servers: Arc<Servers>, trial: Trial) {
    let item = trial.number();
    servers.stock(item, 1).await;

    let redis = servers.redis.url();
    let mongo = trial.uri();
    let started = spawn_blocking(move || start_shop(&redis, &mongo)).await;
    let (_shop, address) = started.expect("the shop starts");

    let first = trial.disturb(buy(&address, item, 1)).await;
    let rival_has_it = is_placed(&address, item, 2).await;
    let buyer_has_it = is_placed(&address, item, 1).await;
    trial.deliver().await;

    assert_ne!(buyer_has_it, rival_has_it);
    assert_eq!(servers.books(item).await, (0, 1));
    match first {
        Some(201) => assert!(buyer_has_it),
        Some(503) => assert!(rival_has_it, "the order was said not to be processed"),
        other => assert_eq!(other, Some(500)),
    }
}

async fn is_placed(address: &str, item: u32, buyer: usize) -> bool {
    final_status(address, item, buyer).await != 409
}

#[tokio::test(flavor = "multi_thread")]
async fn last_unit_is_sold_once() {
    let Some(servers) = Servers::start().await else { return };
    let servers = Arc::new(servers);

    fail_each_write(&servers.members[0], 4, |trial| check(Arc::clone(&servers), trial)).await;
}
