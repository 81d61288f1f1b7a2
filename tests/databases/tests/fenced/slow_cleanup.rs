//! One dropped request stops no sale, even if its cleanup is slow or gets no reply.
//!
//! In each case, no probe of the cleanup can succeed in time. A write that waited for one would
//! take 120 s, and so outlast [`HANG`].

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use cache_lock::{FenceError, LockGuard, LockManager};
use mongodb::{
    Client,
    bson::{Document, doc},
};
use test_support::{Fate, MongoProxy, MongoRequest, eventually};
use tokio::{
    runtime,
    sync::Notify,
    task::{self, JoinSet},
    time::{self, timeout},
};

use crate::{
    cancelled::{block, is_probe, is_upsert, items_of},
    common::{HANG, run_cases, until},
    deployments::{Deployment, admin},
    methods::Method,
    replica_set::Commands,
};

/// A client that reaches the server through a proxy, and sells one item.
struct Shop {
    proxy: MongoProxy,
    client: Client,
    commands: Commands,
    lock: LockGuard,
    item: Document,
}

fn is_probe_request(request: &MongoRequest) -> bool {
    request.contains("cache_lock")
}

impl Shop {
    /// `name` is also the client's name, the item's ID and the lock's key.
    async fn open(port: u16, name: &str, options: &str) -> Self {
        let proxy = MongoProxy::start(port);
        let uri = format!("{}&appName={name}{options}", proxy.uri());
        let (client, commands) = Commands::record(&uri).await;

        let item = doc! { "_id": name };
        items_of(&client).insert_one(&item).await.expect("the server replies");

        let lock = LockManager::in_memory().lock(name).await.expect("the lock is free");
        Self { proxy, client, commands, lock, item }
    }

    /// The manual's purchase.
    async fn buy(&self) -> Result<bool, FenceError> {
        let items = items_of(&self.client);
        let items = self.lock.fenced(&items);

        items.find_for_update(self.item.clone()).await?;
        items.update_one(self.item.clone(), doc! { "$inc": { "sold": 1 } }).await
    }

    /// A purchase that is sent as an upsert, since its document is new.
    async fn insert(&self) -> Result<bool, FenceError> {
        let new = doc! { "_id": fastrand::i64(..) };
        Method::Upsert.send(self.lock.fenced(&items_of(&self.client)), &new).await
    }

    /// Drops `call` once its first request with `marker` is sent. That request is lost, and `rule`
    /// applies to all others.
    async fn drop_during(
        &self,
        call: impl Future<Output = Result<bool, FenceError>>,
        marker: &'static str,
        mut rule: impl FnMut(&MongoRequest) -> Fate + Send + 'static,
    ) {
        let sent = Arc::new(Notify::new());
        let mut notifier = Some(Arc::clone(&sent));
        self.proxy.set_rule(move |request| match notifier.take_if(|_| request.contains(marker)) {
            Some(notifier) => {
                notifier.notify_one();
                Fate::IsLost
            }
            None => rule(request),
        });

        tokio::select! {
            ended = call => panic!("{ended:?}"),
            () = sent.notified() => {}
        }
    }
}

const UPDATE: &str = "$inc";
/// The BSON of `upsert: true`.
const UPSERT: &str = "\x08upsert\0\x01";

fn lose_probes(request: &MongoRequest) -> Fate {
    if is_probe_request(request) { Fate::IsLost } else { Fate::Passes }
}

async fn succeeds(call: impl Future<Output = Result<bool, FenceError>>) {
    let written = timeout(HANG, call).await.expect("it does not wait for the cleanup");
    assert!(written.expect("the server replies"));
}

/// A holder with a short `max_hold` on a distant server has no time for a probe's round trip.
async fn purchase_waits_for_no_probe(port: u16) {
    let shop = Shop::open(port, "distant", "").await;
    shop.drop_during(shop.buy(), UPDATE, lose_probes).await;

    succeeds(shop.buy()).await;
    succeeds(shop.insert()).await;
}

/// Each purchase is dropped if its request is lost, as `max_hold` would do.
async fn silent_connections_cost_one_purchase_each(port: u16) {
    const POOL: usize = 10;
    let shop = Shop::open(port, "silent", &format!("&minPoolSize={POOL}")).await;
    eventually("the pool is full", || shop.proxy.connections() > POOL).await;

    let first_new = shop.proxy.connections();
    let lost = Arc::new(Notify::new());
    let notifier = Arc::clone(&lost);
    shop.proxy.set_rule(move |request| {
        if request.connection >= first_new || !request.contains("findAndModify") {
            return lose_probes(request);
        }

        if !is_probe_request(request) {
            notifier.notify_one();
        }
        Fate::IsLost
    });

    for _ in 0..=POOL {
        tokio::select! {
            () = succeeds(shop.buy()) => return,
            () = lost.notified() => {}
        }
    }
    panic!("more purchases were lost than the pool has connections");
}

/// Each upsert gives up long before the gate's silence has ended.
async fn silent_gate_opens_for_short_callers(port: u16) {
    let shop = Shop::open(port, "short", "").await;
    shop.drop_during(shop.insert(), UPSERT, lose_probes).await;
    shop.commands.take();

    until("an upsert is sent", async || {
        let _ = timeout(Duration::from_millis(500), shop.insert()).await;
        shop.commands.take().iter().any(is_upsert)
    })
    .await;
}

async fn body_commits_after_its_upsert_has_waited_for_its_own_transaction(port: u16) {
    let shop = Shop::open(port, "own", "").await;
    let items = items_of(&shop.client);
    let new = doc! { "_id": "inserted by its own transaction" };
    let mut transaction = block(&shop.client, &new).await.expect("the server replies");

    let is_waiting = async || {
        let command = doc! { "currentOp": 1, "appName": "own", "writeConflicts": { "$gt": 0 } };
        let reply = shop.client.database("admin").run_command(command).await;
        !reply.expect("the server replies").get_array("inprog").expect("a list").is_empty()
    };
    tokio::select! {
        written = Method::Upsert.send(shop.lock.fenced(&items), &new) => panic!("{written:?}"),
        () = until("the upsert waits", is_waiting) => {}
    }

    succeeds(shop.buy()).await;
    transaction.commit_transaction().await.expect("the transaction is still open");
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_goes_on_without_a_reply_to_the_cleanup() {
    let Some(deployment) = Deployment::one_member() else { return };
    let port = deployment.members[0].port();

    run_cases!(
        purchase_waits_for_no_probe(port),
        silent_connections_cost_one_purchase_each(port),
        silent_gate_opens_for_short_callers(port),
        body_commits_after_its_upsert_has_waited_for_its_own_transaction(port),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_goes_on_if_each_write_takes_over_a_second() {
    let Some(deployment) = Deployment::one_member() else { return };
    let shop = Shop::open(deployment.members[0].port(), "slow", "").await;

    let data = doc! {
        "failCommands": ["findAndModify", "update"],
        "blockConnection": true,
        "blockTimeMS": 1100,
    };
    let slow = doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": data };
    admin(&deployment.members[0], slow).await;

    shop.drop_during(shop.buy(), "findAndModify", |_| Fate::Passes).await;
    succeeds(shop.buy()).await;

    shop.drop_during(shop.insert(), UPSERT, |_| Fate::Passes).await;
    succeeds(shop.insert()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_goes_on_behind_a_long_queue_for_the_pool() {
    let Some(deployment) = Deployment::one_member() else { return };
    let shop = Shop::open(deployment.members[0].port(), "queue", "&maxPoolSize=1").await;

    // These fill the queue while the dropped request still occupies the only connection.
    let mut queries = JoinSet::new();
    let admin = shop.client.database("admin");
    let fill_queue = async {
        eventually("the request is sent", || !shop.commands.take().is_empty()).await;

        for admin in std::iter::repeat_n(admin, 7) {
            let query = doc! { "sleep": 1, "millis": 1000, "lock": "none" };
            queries.spawn(async move { while admin.run_command(query.clone()).await.is_ok() {} });
        }
        time::sleep(Duration::from_millis(100)).await;
    };

    // The drop makes the pool connect again, and a lost handshake would block it for good.
    shop.proxy.set_rule(|request| {
        let is_purchase = request.contains("findAndModify") && !is_probe_request(request);
        if is_purchase { Fate::IsLost } else { Fate::Passes }
    });
    shop.commands.take();
    tokio::select! {
        written = shop.buy() => panic!("{written:?}"),
        () = fill_queue => shop.proxy.set_rule(|_| Fate::Passes),
    }

    succeeds(shop.buy()).await;
}

/// The cleanup runs on a runtime whose clock the test moves, and the client's own tasks do not.
#[tokio::test(flavor = "multi_thread")]
async fn lost_kill_delays_the_shutdown_only_until_the_cleanup_ends() {
    let Some(deployment) = Deployment::one_member() else { return };
    let mut shop = Shop::open(deployment.members[0].port(), "kill", "").await;

    let lost_kills = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&lost_kills);
    let rule = move |request: &MongoRequest| {
        if !request.contains("killSessions") {
            return lose_probes(request);
        }

        counted.fetch_add(1, SeqCst);
        Fate::IsLost
    };

    let cleanup = async move || {
        let _clock = cache_lock::testing::use_tokio_clock();
        shop.lock = LockManager::in_memory().lock("kill").await.expect("the lock is free");

        shop.drop_during(shop.buy(), UPDATE, rule).await;
        eventually("the kill is lost", || lost_kills.load(SeqCst) > 0).await;
        assert!(shop.commands.take().iter().any(is_probe));

        time::pause();
        time::advance(Duration::from_mins(2)).await;
        time::resume();

        timeout(HANG, shop.client.clone().shutdown()).await.expect("no session is kept");
    };

    let runtime = runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let thread = thread::spawn(move || runtime.block_on(cleanup()));
    task::spawn_blocking(|| thread.join()).await.expect("it ends").expect("no panic");
}
