//! A transaction ends on the server, at whatever point its future is dropped.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{FenceError, LockGuard, LockManager, LockOptions, MemoryStore};
use mongodb::{
    Client, Database,
    bson::{Document, doc},
    event::{EventHandler, command::CommandEvent},
    options::ClientOptions,
};
use test_support::{Direction, Fault, LONG_LEASE, Proxy};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{
    common::{HANG, run_cases, until},
    deployments::{Deployment, admin},
    failures,
    log::Log,
};

const STOCK: i32 = 1000;

struct Shop {
    locks: LockManager,
    db: Database,
    /// `sent` is notified when this many further commands of a sale have started.
    countdown: Arc<AtomicI32>,
    sent: Arc<Notify>,
}

impl Shop {
    async fn open(uri: &str) -> Self {
        let shop = Self::connect(uri).await;
        shop.db.create_collection("orders").await.expect("the collection is new");

        let item = doc! { "_id": 7, "stock": STOCK };
        shop.db.collection("items").insert_one(item).await.expect("the item is new");
        shop
    }

    async fn connect(uri: &str) -> Self {
        Self::with_options(ClientOptions::parse(uri).await.expect("the URI is valid"))
    }

    fn with_options(mut options: ClientOptions) -> Self {
        let countdown = Arc::new(AtomicI32::new(0));
        let sent = Arc::new(Notify::new());
        options.command_event_handler = Some(EventHandler::callback({
            let (countdown, sent) = (Arc::clone(&countdown), Arc::clone(&sent));
            move |event| {
                if let CommandEvent::Started(event) = event
                    && ["update", "insert", "commitTransaction"].contains(&&*event.command_name)
                    && countdown.fetch_sub(1, SeqCst) == 1
                {
                    sent.notify_one();
                }
            }
        }));
        let db = Client::with_options(options).expect("the options are valid").database("shop");
        let builder =
            LockManager::builder().expire(LONG_LEASE).attempt_timeout(Duration::from_secs(30));
        let locks = builder.in_memory(MemoryStore::new()).expect("the settings are valid");
        Self { locks, db, countdown, sent }
    }

    /// Sells an item, and awaits `between` between the two writes.
    async fn sell_with<F>(&self, lock: &LockGuard, between: impl Fn() -> F + Sync)
    where
        F: Future<Output = ()> + Send,
    {
        let (items, orders) =
            (self.db.collection::<Document>("items"), self.db.collection("orders"));
        let sale = lock.transaction::<_, FenceError>(&self.db, async |session| {
            let take = doc! { "$inc": { "stock": -1 } };
            lock.fenced(&items).session(session).update_one(doc! { "_id": 7 }, take).await?;
            between().await;
            Ok(orders.insert_one(doc! {}).session(session).await?)
        });
        timeout(HANG, sale).await.expect("the item is not blocked").expect("the sale succeeds");
    }

    async fn sell(&self) {
        self.sell_with(&self.locks.lock("item").await.expect("the lock is free"), async || ())
            .await;
    }

    /// Drops sales during each of their three commands in turn. Each dropped sale is followed by a
    /// complete one.
    async fn drop_sales(&self) {
        for round in 0..30_u8 {
            self.countdown.store(i32::from(round % 3) + 1, SeqCst);
            let disconnect = async {
                self.sent.notified().await;
                if round >= 15 {
                    sleep(Duration::from_millis(u64::from(round / 3 - 5))).await;
                }
            };
            tokio::select! {
                biased;
                () = disconnect => {}
                () = self.sell() => {}
            }
            self.sell().await;
        }
    }

    async fn drop_sale_between_requests(&self) {
        let lock = self.locks.lock("item").await.expect("the lock is free");
        let halfway = Notify::new();
        let stall = || {
            halfway.notify_one();
            pending()
        };

        tokio::select! {
                () = halfway.notified() => {}
                () = self.sell_with(&lock, stall) => {}
        }
    }

    /// Checks that stock and orders agree, and returns the number of orders.
    async fn audit(&self, deployment: &Deployment) -> u64 {
        self.locks.shutdown().await;
        timeout(HANG, deployment.wait_until_none_is_open())
            .await
            .expect("no transaction stays open");
        let item = self.db.collection::<Document>("items").find_one(doc! {}).await;
        let stock = item.expect("the server replies").expect("the item exists").get_i32("stock");
        let orders = self.db.collection::<Document>("orders").count_documents(doc! {}).await;
        let orders = orders.expect("the server replies");
        assert_eq!(u64::try_from(STOCK - stock.expect("a number")), Ok(orders));
        orders
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_sales_block_no_successor_on_one_member() {
    let Some(deployment) = Deployment::one_member() else { return };
    let shop = Shop::open(&deployment.uri).await;
    shop.drop_sales().await;
    assert!((30..60).contains(&shop.audit(&deployment).await));
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_and_failed_sales_end_on_two_shards() {
    let log = Log::record();
    let Some(deployment) = Deployment::two_shards().await else { return };
    let balanced_uri = deployment.balanced_uri.clone().expect("the cluster has a balancer");

    let shop = Shop::open(&deployment.uri).await;
    shop.drop_sales().await;
    assert!((30..60).contains(&shop.audit(&deployment).await));
    assert_eq!(log.count(&["loadBalanced"]), 0);

    run_cases!(
        failures::ignored_duplicate_ends_after_five_attempts(deployment.uri.clone()),
        failures::strict_client_shuts_down(deployment.uri.clone()),
        strict_client_aborts_a_dropped_sale(deployment.uri.clone()),
        failed_kill_is_repeated(deployment.uri.clone()),
        failures::missing_document_fails_if_all_connections_are_pinned(balanced_uri.clone()),
        dropped_sales_leave_no_unread_reply(balanced_uri),
    );
    assert!((62..122).contains(&shop.audit(&deployment).await));
    assert_eq!(log.count(&["ERROR", "loadBalanced"]), 1);
}

/// It cannot kill the session, so only the abort reaches the item's shard.
async fn strict_client_aborts_a_dropped_sale(uri: String) {
    let shop = Shop::with_options(failures::strict_options(&uri).await);
    shop.drop_sale_between_requests().await;

    // A sale of the same client could reuse the session, and so end the dropped transaction.
    Shop::connect(&uri).await.sell().await;
}

async fn failed_kill_is_repeated(uri: String) {
    let mut options = ClientOptions::parse(&uri).await.expect("the URI is valid");
    options.app_name = Some("refused".to_owned());
    let shop = Shop::with_options(options);

    let admin = shop.db.client().database("admin");
    let count_and_set = async |mode: Document| {
        let data = doc! { "failCommands": ["killSessions"], "appName": "refused", "errorCode": 8 };
        let command = doc! { "configureFailPoint": "failCommand", "mode": mode, "data": data };
        let reply = admin.run_command(command).await.expect("the router has fail points");
        reply.get_i32("count").expect("the number of failed commands")
    };

    count_and_set(doc! { "times": 2 }).await;
    shop.drop_sale_between_requests().await;
    shop.locks.shutdown().await;

    assert_eq!(count_and_set(doc! { "times": 0 }).await, 2);
}

async fn dropped_sales_leave_no_unread_reply(balanced_uri: String) {
    // With one connection, the next request would get such a reply.
    let shop = Shop::connect(&format!("{balanced_uri}&maxPoolSize=1")).await;
    shop.drop_sales().await;

    // A drop between two requests leaves the connection open, so mongos aborts nothing by itself.
    shop.drop_sale_between_requests().await;
    shop.sell().await;
    shop.locks.shutdown().await;

    let items = shop.db.collection::<Document>("items");
    for id in [7, 8, 7] {
        let found = items.find_one(doc! { "_id": id }).await.expect("the reply is that of a query");
        assert_eq!(found.is_some(), id == 7);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sales_are_retried_and_dropped_through_step_downs() {
    let Some(deployment) = Deployment::three_members().await else { return };
    let shop = Shop::open(&deployment.uri).await;
    let (admin, attempts) = (shop.db.client().database("admin"), AtomicI32::new(0));
    let step_down = || async {
        let command = doc! { "replSetStepDown": 30, "secondaryCatchUpPeriodSecs": 30 };
        admin.run_command(command).await.expect("a secondary can take over");
    };
    let in_first_attempt = || async {
        if attempts.fetch_add(1, SeqCst) == 0 {
            step_down().await;
        }
    };
    shop.sell_with(&shop.locks.lock("item").await.expect("the lock is free"), in_first_attempt)
        .await;
    assert!(attempts.load(SeqCst) > 1);
    tokio::join!(shop.drop_sales(), step_down());
    assert!((31..61).contains(&shop.audit(&deployment).await));
}

/// The MongoDB driver does not abort a transaction whose first request has had no reply.
#[tokio::test(flavor = "multi_thread")]
async fn shutdown_waits_until_the_transaction_of_a_cancelled_body_has_ended() {
    let Some(deployment) = Deployment::one_member() else { return };
    let proxy = Proxy::start(deployment.members[0].port());
    let shop =
        Shop::open(&format!("mongodb://127.0.0.1:{}/?directConnection=true", proxy.port())).await;
    // This opens several connections, so that the sale needs no handshake while replies are held.
    tokio::join!(shop.sell(), shop.db.list_collection_names().into_future())
        .1
        .expect("the server replies");
    proxy.set(Direction::Replies, Fault::Hold);
    let sale = async {
        let body = async |lock: &LockGuard| shop.sell_with(lock, pending).await;
        assert!(
            shop.locks
                .run("item", &LockOptions::new(), body)
                .await
                .is_err_and(|error| error.is_lost())
        );
        // A shutdown that did not wait would return during this pause.
        sleep(Duration::from_millis(500)).await;
        proxy.pass();
    };
    let deploy = async {
        while deployment.open_transactions().await == 0 {}
        shop.locks.shutdown().await;
        assert_eq!(deployment.open_transactions().await, 0);
    };
    tokio::join!(sale, deploy);
    assert_eq!(shop.audit(&deployment).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_that_is_dropped_in_an_outage_ends_after_it() {
    let Some(deployment) = Deployment::one_member() else { return };
    let proxy = Proxy::start(deployment.members[0].port());
    let uri = format!("mongodb://127.0.0.1:{}/?directConnection=true", proxy.port());
    Shop::open(&uri).await;

    // The server must not end the transaction by itself.
    admin(
        &deployment.members[0],
        doc! { "setParameter": 1, "transactionLifetimeLimitSeconds": 600 },
    )
    .await;
    let shop = Shop::connect(&format!("{uri}&serverSelectionTimeoutMS=400")).await;
    until("it is connected", async || shop.db.list_collection_names().await.is_ok()).await;

    let lock = shop.locks.lock("item").await.expect("the lock is free");
    let outage = async {
        until("it is open", async || deployment.open_transactions().await == 1).await;
        proxy.refuse();
    };
    tokio::select! {
        () = shop.sell_with(&lock, pending) => panic!("it never ends"),
        () = outage => {}
    }

    // Several attempts of the cleanup fail meanwhile.
    sleep(Duration::from_secs(2)).await;
    proxy.pass();
    until("it has ended", async || deployment.open_transactions().await == 0).await;
}
