//! Data that earlier releases stored with `--keep` can be read in full. See
//! `examples/apps/support/dumps`.

use std::time::Duration;

use cache_lock::LockManager;
use mongodb::bson::{Document, to_document};
use seckill::harness::cli::Mode;
use seckill::harness::shop::{Pause, Shop};
use seckill::sale::Purchase;
use seckill::sale::inventory::{Inventory, MongoInventory};

use crate::restore::{RELEASES, Restored};

fn dumps(release: &str) -> impl Iterator<Item = &'static str> {
    let has_groups = !["af5cf83", "07581bf"].contains(&release);
    ["seckill", "seckill-crashed"].into_iter().chain(has_groups.then_some("seckill-crashed-group"))
}

fn id(document: &Document) -> &str {
    document.get_str("_id").expect("it has an id")
}

#[tokio::test(flavor = "multi_thread")]
async fn each_stored_document_is_read_with_all_of_its_fields() {
    for (release, dump) in
        RELEASES.into_iter().flat_map(|release| dumps(release).map(move |d| (release, d)))
    {
        let restored = Restored::from_dump(release, dump).await;
        let inventory = MongoInventory::new(restored.database.clone());
        let items = restored.documents("items").await;
        assert!(!items.is_empty(), "{release}: {dump}");

        let mut orders = Vec::new();
        for stored in &items {
            let item = inventory.item(id(stored)).await.expect("it reads");
            assert_eq!(&to_document(&item).expect("it is a document"), stored);
            orders.extend(inventory.orders_of(&item.id).await.expect("it reads"));
        }

        orders.sort_by(|a, b| a.id.cmp(&b.id));
        let orders: Result<Vec<_>, _> = orders.iter().map(to_document).collect();
        assert_eq!(orders.expect("they are documents"), restored.documents("orders").await);
        restored.discard().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_sale_goes_on_under_rising_fences_and_completes_pending_orders() {
    let modes = [Mode::Fenced, Mode::Combined, Mode::Fleet];
    for (release, mode) in RELEASES.into_iter().flat_map(|release| modes.map(|m| (release, m))) {
        let mut completed = 0;
        for dump in dumps(release) {
            let restored = Restored::from_dump(release, dump).await;
            let locks = LockManager::connect(&restored.redis.url()).await.expect("it connects");
            let inventory = MongoInventory::new(restored.database.clone());
            let shop = Shop { inventory, think: Duration::ZERO, crash_after: None };
            for stored in restored.documents("items").await {
                let before = shop.inventory.item(id(&stored)).await.expect("it reads");
                let mut orders = shop.inventory.orders_of(&before.id).await.expect("it reads");
                completed += before.pending.iter().count();
                orders.extend(before.pending.into_iter().chain(before.pending_group));

                let buy = shop.buy(mode, &before.id, 1000, Pause::Think);
                assert_eq!(locks.scope(buy).await.expect("it is free"), Purchase::Bought);

                let after = shop.inventory.item(&before.id).await.expect("it reads");
                assert_eq!((after.stock, after.pending), (before.stock - 1, None), "{stored}");
                assert_eq!(after.pending_group, [], "{stored}");
                assert!(after.fence > before.fence, "{stored}");
                let now = shop.inventory.orders_of(&before.id).await.expect("it reads");
                assert_eq!(now.len(), orders.len() + 1, "{stored}");
                assert!(orders.iter().all(|order| now.contains(order)), "{stored}");
            }
            restored.discard().await;
        }
        assert!(completed > 0, "{release} has left a pending order");
    }
}
