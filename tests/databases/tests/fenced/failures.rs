//! Bodies and client settings that make a transaction fail. The cases share their deployments.

use std::{
    fmt,
    sync::atomic::{AtomicU32, Ordering::SeqCst},
};

use cache_lock::{Abort, FenceError, LockGuard, LockManager};
use mongodb::{
    Client, Database,
    bson::{Document, doc},
    error::Error,
    options::{ClientOptions, ServerApi, ServerApiVersion},
};
use tokio::time::timeout;

use crate::{
    common::{HANG, run_cases},
    deployments::Deployment,
    log::Log,
};

async fn connect(uri: &str) -> Database {
    Client::with_uri_str(uri).await.expect("the URI is valid").database("failures")
}

async fn hold(key: &str) -> LockGuard {
    LockManager::in_memory().lock(key).await.expect("the lock is free")
}

#[tokio::test]
async fn failures_end_and_are_explained_on_one_member() {
    let Some(deployment) = Deployment::one_member() else { return };
    run_cases!(
        ignored_duplicate_ends_after_five_attempts(deployment.uri.clone()),
        only_hidden_conflicts_are_logged(deployment.uri.clone()),
        linearizable_client_shuts_down(deployment.uri.clone()),
    );
}

pub(crate) async fn ignored_duplicate_ends_after_five_attempts(uri: String) {
    let db = connect(&uri).await;
    let lock = hold("duplicate").await;
    let orders = db.collection("orders");
    orders.insert_one(doc! { "_id": 1 }).await.expect("the order is new");

    for reads_afterwards in [false, true] {
        let duplicates = AtomicU32::new(0);
        let sale = lock.transaction::<_, Error>(&db, async |session| {
            let inserted = orders.insert_one(doc! { "_id": 1 }).session(&mut *session).await;
            inserted.expect_err("the order exists");
            assert!(duplicates.fetch_add(1, SeqCst) < 5, "too many attempts");

            if reads_afterwards {
                orders.find_one(doc! {}).session(session).await?;
            }
            Ok(())
        });

        let error = sale.await.expect_err("the server has aborted the transaction");
        assert!(error.to_string().contains("such as a duplicate key"), "{error}");
        assert!(error.labels().is_empty(), "{error}");
    }
}

/// Like `anyhow::Error`, it prints its cause only with `{:#}`.
struct Context(Error);

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() { write!(f, "no sale: {}", self.0) } else { f.write_str("no sale") }
    }
}

impl From<Error> for Context {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

async fn only_hidden_conflicts_are_logged(uri: String) {
    type Boxed = Box<dyn std::error::Error + Send + Sync>;

    let log = Log::record();
    let warnings = || log.count(&["WARN", "conflicting-item", "not retried"]);
    let db = connect(&uri).await;
    let lock = hold("conflicting-item").await;
    let items = db.collection("items");
    items.insert_one(doc! { "_id": 1 }).await.expect("the item is new");

    let mut rival = db.client().start_session().await.expect("the server replies");
    rival.start_transaction().await.expect("the server is a replica set");
    items.delete_one(doc! {}).session(&mut rival).await.expect("nothing conflicts");

    let with_context = lock.transaction::<_, Context>(&db, async |session| {
        Ok(items.delete_one(doc! {}).session(session).await.map_err(Context)?)
    });
    assert!(with_context.await.is_err());
    assert_eq!(warnings(), 1);

    // Each case has its own manager, since a manager only counts a repeated warning.
    let lock = hold("conflicting-item").await;

    let replaced = lock.transaction::<_, Boxed>(&db, async |session| {
        let deleted = lock.fenced(&items).session(session).delete_one(doc! { "_id": 1 }).await;
        Ok(deleted.map_err(|_| "no sale")?)
    });
    assert!(replaced.await.is_err());
    assert_eq!(warnings(), 2);

    // Visible conflicts are retried beyond the limit for aborted transactions.
    let lock = hold("conflicting-item").await;
    let attempts = AtomicU32::new(0);
    let refused = lock.transaction::<(), Boxed>(&db, async |session| {
        if attempts.fetch_add(1, SeqCst) < 7 {
            lock.fenced(&items).session(session).delete_one(doc! { "_id": 1 }).await?;
        }
        Err(Abort::new("sold out".into()))
    });
    assert_eq!(refused.await.expect_err("the body fails").to_string(), "sold out");
    assert_eq!(warnings(), 2);
}

async fn linearizable_client_shuts_down(uri: String) {
    fail_and_shut_down(connect(&format!("{uri}/?readConcernLevel=linearizable")).await).await;
}

pub(crate) async fn strict_options(uri: &str) -> ClientOptions {
    let mut options = ClientOptions::parse(uri).await.expect("the URI is valid");
    options.server_api =
        Some(ServerApi::builder().version(ServerApiVersion::V1).strict(true).build());
    options
}

pub(crate) async fn strict_client_shuts_down(uri: String) {
    let client = Client::with_options(strict_options(&uri).await).expect("the options are valid");
    fail_and_shut_down(client.database("failures")).await;
}

async fn fail_and_shut_down(db: Database) {
    let lock = hold("shutdown").await;
    let failed = lock.transaction::<(), Error>(&db, async |session| {
        db.collection::<Document>("missing").find_one(doc! {}).session(session).await?;
        Err(Error::custom("declined"))?
    });
    failed.await.expect_err("the body fails");

    timeout(HANG, db.client().clone().shutdown()).await.expect("the cleanup stops");
}

pub(crate) async fn missing_document_fails_if_all_connections_are_pinned(balanced_uri: String) {
    let db = connect(&format!("{balanced_uri}&maxPoolSize=1")).await;
    let lock = hold("missing").await;
    let items = db.collection::<Document>("missing");

    let sale = lock.transaction::<_, FenceError>(&db, async |session| {
        Ok(lock.fenced(&items).session(session).update_one(doc! { "_id": 1 }, doc! {}).await?)
    });

    let result = timeout(HANG, sale).await.expect("the write does not hang");
    let error = result.expect_err("no connection is free");
    assert!(error.to_string().contains("maxPoolSize"), "{error}");
}
