//! While a cancelled upsert is stuck on the server, the next upserts under its key wait in the
//! process.

use std::{pin::pin, thread, time::Duration};

use cache_lock::{FenceError, LockGuard, LockManager, LockOptions, MemoryStore};
use mongodb::{
    Client, ClientSession,
    bson::{Document, doc},
};
use test_support::{Direction, Fate, MongoProxy, Proxy, eventually};
use tokio::{runtime, sync::oneshot, time::timeout};

use crate::{
    cancelled::{block, is_probe, is_upsert, items_of},
    common::{HANG, run_cases, until},
    deployments::{Deployment, admin, direct},
    log::Log,
    methods::Method,
    replica_set::Commands,
    rollback::elect,
};

/// A client whose writes of one document wait for the transaction of another client.
struct Blocked {
    /// The client's name, the document's ID and the lock's key.
    name: &'static str,
    client: Client,
    commands: Commands,
    lock: LockGuard,
    rival: Client,
    transaction: ClientSession,
}

async fn lock(namespace: &str, key: &str) -> LockGuard {
    let locks = LockManager::builder().namespace(namespace).in_memory(MemoryStore::new());
    let locks = locks.expect("the namespace is valid");

    locks.acquire(key, &LockOptions::new()).await.expect("the lock is free")
}

impl Blocked {
    /// The transaction has inserted the document, unless the method needs an existing one.
    async fn new(uri: &str, name: &'static str, method: Method) -> Self {
        Self::through(uri, &format!("{uri}/?appName={name}"), name, method).await
    }

    async fn through(uri: &str, own_uri: &str, name: &'static str, method: Method) -> Self {
        let rival = Client::with_uri_str(uri).await.expect("the URI is valid");
        let first = if method.inserts() {
            doc! {}
        } else {
            doc! { "_id": name }
        };
        items_of(&rival).insert_one(first).await.expect("the server replies");

        let transaction = block(&rival, &doc! { "_id": name }).await.expect("the server replies");
        let (client, commands) = Commands::record(own_uri).await;
        Self { name, client, commands, lock: lock("", name).await, rival, transaction }
    }

    /// Counts the client's writes on the server that have this further property.
    async fn running(&self, property: Document) -> usize {
        let mut command =
            doc! { "currentOp": 1, "appName": self.name, "ns": { "$regex": "^shop" } };
        command.extend(property);

        let reply = self.rival.database("admin").run_command(command).await;
        reply.expect("the server replies").get_array("inprog").expect("a list").len()
    }

    async fn write(&self, method: Method) -> Result<bool, FenceError> {
        method.send(self.lock.fenced(&items_of(&self.client)), &doc! { "_id": self.name }).await
    }

    /// Cancels a write once the server runs it.
    async fn cancel(&self, method: Method) {
        self.cancel_beside(method, 0).await;
    }

    async fn cancel_beside(&self, method: Method, stuck: usize) {
        let is_stuck = async || self.running(doc! { "writeConflicts": { "$gt": 0 } }).await > stuck;

        tokio::select! {
            written = self.write(method) => panic!("{written:?}"),
            () = until("the write is stuck", is_stuck) => {}
        }
    }

    /// Cancels these many writes, each after `limit`. Returns the most that ran on the server.
    async fn most_running(&self, method: Method, writes: usize, limit: Duration) -> usize {
        let mut most = 0;

        for _ in 0..writes {
            timeout(limit, self.write(method)).await.expect_err("the document is blocked");
            most = most.max(self.running(doc! {}).await);
        }
        most
    }

    /// Waits for probes, and returns all that the client has sent meanwhile.
    async fn after_probes(&self, probes: usize) -> Vec<Document> {
        let mut sent = self.commands.take();

        eventually("the cleanup probes", || {
            sent.extend(self.commands.take());
            sent.iter().filter(|command| is_probe(command)).count() >= probes
        })
        .await;
        sent
    }

    /// Ends the transaction, and checks that writes succeed again and that no session is kept.
    async fn recover(mut self) {
        self.transaction.commit_transaction().await.expect("the server replies");

        does_not_wait(self.write(Method::Update)).await;
        does_not_wait(insert(Method::Upsert, &self.lock, &self.client)).await;
        timeout(HANG, self.client.shutdown()).await.expect("the sessions are returned");
    }
}

/// Makes the commands of one client fail as `data` says.
async fn fail(deployment: &Deployment, data: Document) {
    let command = doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": data };
    admin(&deployment.members[0], command).await;
}

async fn upserts_do_not_stall_the_server(uri: String) {
    let blocked = Blocked::new(&uri, "upserts", Method::Upsert).await;
    blocked.cancel(Method::Upsert).await;

    // Ten would stall the server, so the test would hang.
    let most = blocked.most_running(Method::Upsert, 7, Duration::from_millis(300)).await;
    assert!(most <= 3, "{most} writes were running");

    blocked.recover().await;
}

async fn updates_do_not_pile_up(uri: String) {
    let blocked = Blocked::new(&uri, "updates", Method::Update).await;

    let most = blocked.most_running(Method::Update, 60, Duration::from_millis(50)).await;
    assert!(most <= 10, "{most} writes were running");

    blocked.recover().await;
}

/// Inserts a new document.
async fn insert(method: Method, lock: &LockGuard, client: &Client) -> Result<bool, FenceError> {
    method.send(lock.fenced(&items_of(client)), &doc! { "_id": fastrand::i64(..) }).await
}

async fn does_not_wait(write: impl Future<Output = Result<bool, FenceError>>) {
    assert!(timeout(HANG, write).await.expect("it does not wait").expect("the server replies"));
}

async fn only_upserts_of_its_client_and_key_wait(uri: String) {
    let log = Log::record();
    let mut blocked = Blocked::new(&uri, "others", Method::Upsert).await;
    blocked.cancel(Method::Upsert).await;

    does_not_wait(insert(Method::Insert, &blocked.lock, &blocked.client)).await;
    does_not_wait(insert(Method::Upsert, &blocked.lock, &blocked.rival)).await;
    does_not_wait(insert(Method::Upsert, &lock("tenant", "others").await, &blocked.client)).await;
    for key in 0..600 {
        let other_key = lock("", &key.to_string()).await;
        does_not_wait(insert(Method::Upsert, &other_key, &blocked.client)).await;
    }

    // The second of these finds its document, and so is not sent as an upsert.
    let items = items_of(&blocked.client.clone());
    let mut session = blocked.client.start_session().await.expect("a session");
    let (fenced, own) = (blocked.lock.fenced(&items).upsert(true), doc! { "_id": "in a session" });
    let change = doc! { "$set": { "seen": true } };
    does_not_wait(fenced.session(&mut session).update_one(own.clone(), change.clone())).await;
    does_not_wait(fenced.update_one(own, change)).await;

    // Four probes take longer than a gate stays closed without a reply.
    blocked.commands.take();
    let next_holder = lock("", "others").await;
    let client = blocked.client.clone();
    let mut waiting = pin!(insert(Method::Upsert, &next_holder, &client));
    let sent = tokio::select! {
        inserted = &mut waiting => panic!("{inserted:?}"),
        sent = blocked.after_probes(4) => sent,
    };
    assert!(!sent.iter().any(is_upsert), "{sent:?}");
    assert_eq!(log.count(&["a cancelled upsert", "others"]), 1);

    blocked.transaction.commit_transaction().await.expect("the server replies");
    does_not_wait(waiting).await;
}

async fn reply_after_a_silence_closes_the_gate_again(uri: String, port: u16) {
    let proxy = MongoProxy::start(port);
    let own_uri = format!("{}&appName=again", proxy.uri());
    let blocked = Blocked::through(&uri, &own_uri, "again", Method::Upsert).await;

    proxy.set_rule(|request| match request.contains("cache_lock") {
        true => Fate::IsLost,
        false => Fate::Passes,
    });
    blocked.cancel(Method::Upsert).await;
    does_not_wait(insert(Method::Upsert, &blocked.lock, &blocked.client)).await;

    // The second probe from now is sent after the reply to the first.
    proxy.set_rule(|_| Fate::Passes);
    blocked.commands.take();
    blocked.after_probes(2).await;

    tokio::select! {
        inserted = insert(Method::Upsert, &blocked.lock, &blocked.client) => panic!("{inserted:?}"),
        _ = blocked.after_probes(1) => {}
    }
    blocked.recover().await;
}

/// The first runtime stays idle after it has spawned the cleanup.
async fn idle_runtime_blocks_no_other(uri: String) {
    let blocked = Blocked::new(&uri, "idle", Method::Upsert).await;
    let (cancelled, receiver) = oneshot::channel();

    thread::spawn(move || {
        let idle = runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        idle.block_on(blocked.cancel(Method::Upsert));
        assert!(cancelled.send((blocked, idle)).is_ok());
    });
    let (blocked, idle) = receiver.await.expect("the write is cancelled");

    let inserted = timeout(HANG, insert(Method::Upsert, &blocked.lock, &blocked.client)).await;
    idle.shutdown_background();
    assert!(inserted.expect("the wait ends").expect("the server replies"));
}

async fn refuse_kills(deployment: &Deployment) {
    fail(deployment, doc! { "failCommands": ["killSessions"], "errorCode": 8000 }).await;
}

async fn refused_kills_leave_one_upsert(deployment: &Deployment) {
    refuse_kills(deployment).await;

    let blocked = Blocked::new(&deployment.uri, "free", Method::Upsert).await;
    blocked.cancel(Method::Upsert).await;
    blocked.most_running(Method::Upsert, 40, Duration::from_millis(50)).await;

    blocked.commands.take();
    let sent = blocked.after_probes(2).await;
    assert_eq!(blocked.running(doc! { "writeConflicts": { "$gt": 0 } }).await, 1);
    assert!(sent.iter().filter(|command| !is_probe(command)).count() <= 1, "{sent:?}");

    blocked.recover().await;
}

async fn refused_kills_leave_one_update_for_each_cancelled_one(deployment: &Deployment) {
    const UPDATES: usize = 20;
    /// Each probe occupies a connection of the pool, and ends at its time limit.
    const MOST_PROBES: usize = 10;
    refuse_kills(deployment).await;

    let blocked = Blocked::new(&deployment.uri, "stay", Method::Update).await;
    for stuck in 0..UPDATES {
        blocked.cancel_beside(Method::Update, stuck).await;
    }

    blocked.commands.take();
    blocked.after_probes(3 * UPDATES).await;
    let running = blocked.running(doc! {}).await;
    assert!(running <= UPDATES + MOST_PROBES, "{running} writes are running");

    blocked.recover().await;
}

/// Long probes would each wait for the others, or else fill the pool.
async fn many_stuck_keys_get_brief_probes(deployment: &Deployment) {
    const KEYS: usize = 30;
    refuse_kills(deployment).await;

    let mut blocked = Blocked::new(&deployment.uri, "many", Method::Update).await;
    for key in 0..KEYS {
        blocked.lock = lock("many", &key.to_string()).await;
        blocked.cancel_beside(Method::Update, key).await;
    }

    blocked.commands.take();
    let sent = blocked.after_probes(4 * KEYS).await;
    let is_long = |probe: &&Document| probe.get_i32("maxTimeMS").is_ok_and(|limit| limit > 100);
    let long = sent.iter().filter(is_long).count();
    assert!(long < 2 * KEYS, "{long} probes were long");

    blocked.recover().await;
}

async fn lost_probe_delays_no_write_where_kills_are_refused(deployment: &Deployment) {
    refuse_kills(deployment).await;
    let proxy = Proxy::start(deployment.members[0].port());
    let uri = format!("mongodb://127.0.0.1:{}/?directConnection=true&appName=lost", proxy.port());

    let blocked = Blocked::through(&deployment.uri, &uri, "lost", Method::Upsert).await;
    blocked.cancel(Method::Upsert).await;
    blocked.after_probes(3).await;

    proxy.hold_one_from(Direction::Requests, "findAndModify");
    eventually("a probe is lost", || proxy.has_held()).await;

    blocked.recover().await;
}

async fn unanswered_kill_delays_no_write(deployment: &Deployment) {
    let silence = doc! {
        "failCommands": ["killSessions"],
        "appName": "silent",
        "blockConnection": true,
        "blockTimeMS": 600_000,
    };
    fail(deployment, silence).await;

    let mut blocked = Blocked::new(&deployment.uri, "silent", Method::Upsert).await;
    blocked.cancel(Method::Upsert).await;
    let sent = blocked.after_probes(3).await;
    let stuck_session = sent[0].get("lsid");

    blocked.transaction.commit_transaction().await.expect("the server replies");
    does_not_wait(insert(Method::Upsert, &blocked.lock, &blocked.client)).await;

    // The kill may still arrive.
    assert_ne!(blocked.commands.take().last().expect("the write").get("lsid"), stuck_session);
}

/// As before MongoDB 8, for a filter without the shard key.
async fn refused_probe_is_replaced(deployment: &Deployment) {
    let refusal = doc! { "failCommands": ["findAndModify"], "appName": "old", "errorCode": 61 };
    fail(deployment, refusal).await;

    let blocked = Blocked::new(&deployment.uri, "old", Method::Upsert).await;
    blocked.cancel(Method::Upsert).await;
    tokio::select! {
        inserted = insert(Method::Upsert, &blocked.lock, &blocked.client) => panic!("{inserted:?}"),
        // These take longer than a gate stays closed without a reply.
        _ = blocked.after_probes(5) => {}
    }

    blocked.recover().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upserts_wait_for_a_stuck_one() {
    let Some(deployment) = Deployment::one_member() else { return };

    run_cases!(
        only_upserts_of_its_client_and_key_wait(deployment.uri.clone()),
        upserts_do_not_stall_the_server(deployment.uri.clone()),
        updates_do_not_pile_up(deployment.uri.clone()),
        reply_after_a_silence_closes_the_gate_again(
            deployment.uri.clone(),
            deployment.members[0].port()
        ),
        idle_runtime_blocks_no_other(deployment.uri.clone()),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cleanup_copes_with_failing_commands() {
    let Some(deployment) = Deployment::one_member() else { return };

    refused_kills_leave_one_upsert(&deployment).await;
    refused_kills_leave_one_update_for_each_cancelled_one(&deployment).await;
    many_stuck_keys_get_brief_probes(&deployment).await;
    lost_probe_delays_no_write_where_kills_are_refused(&deployment).await;
    refused_probe_is_replaced(&deployment).await;
    unanswered_kill_delays_no_write(&deployment).await;
}

/// The client's old connections go silent, as when their server is cut off.
#[tokio::test(flavor = "multi_thread")]
async fn wait_ends_after_a_failover_on_three_members() {
    let Some(deployment) = Deployment::three_members().await else { return };
    let proxy = Proxy::start(deployment.members[0].port());
    let uri = format!("mongodb://127.0.0.1:{}/?directConnection=true&appName=cut", proxy.port());

    let blocked = Blocked::through(&deployment.uri, &uri, "cut", Method::Upsert).await;
    blocked.cancel(Method::Upsert).await;
    blocked.after_probes(3).await;

    proxy.swallow();
    elect(&[direct(&deployment.members[1]).await]).await;
    proxy.lead_to(deployment.members[1].port());
    proxy.pass();

    let written = timeout(HANG, blocked.write(Method::Upsert)).await.expect("the wait ends");
    assert!(written.expect("the new primary replies"));
}
