//! Each fenced method through an election that rolls its write back.

use std::{assert_matches, sync::Arc};

use cache_lock::{FenceError, LockGuard};
use mongodb::{
    Client, Collection, Database,
    bson::{Document, doc},
};

use crate::{
    common::{assert_stale, holders, until},
    deployments::Deployment,
    methods::Method,
};

/// The control, which must lose confirmed writes.
const W_1: &str = "w=1";
const WITHOUT_RETRY: &str = "w=majority&retryWrites=false";

/// One write, which has a document of its own.
#[derive(Clone)]
struct Case {
    db: Database,
    options: &'static str,
    method: Method,
    is_transaction: bool,
}

impl Case {
    fn items(&self) -> Collection<Document> {
        self.db.collection("items")
    }

    fn filter(&self) -> Document {
        let Self { options, method, is_transaction, .. } = self;
        doc! { "_id": format!("{method:?}, {options}, transaction: {is_transaction}") }
    }

    fn is_control(&self) -> bool {
        self.options == W_1 && !self.is_transaction
    }

    fn before(&self) -> Option<Document> {
        (!self.method.inserts()).then(|| self.filter())
    }

    /// The document once the write has been applied exactly once.
    fn after(&self, lock: &LockGuard) -> Option<Document> {
        let mut item = self.filter();
        item.insert("fence", lock.token().as_i64());

        match self.method {
            Method::Delete => return None,
            Method::FindForUpdate | Method::Insert => {}
            _ => item.extend(doc! { "sold": 1 }),
        }
        Some(item)
    }

    async fn stored(&self) -> Option<Document> {
        self.items().find_one(self.filter()).await.expect("the primary replies")
    }

    async fn write(self, lock: Arc<LockGuard>) -> Result<bool, FenceError> {
        let items = self.items();

        if self.is_transaction {
            self.method.commit(&lock, &self.db, lock.fenced(&items), &self.filter()).await
        } else {
            self.method.send(lock.fenced(&items), &self.filter()).await
        }
    }

    async fn check(&self, written: Result<bool, FenceError>, older: &LockGuard, newer: &LockGuard) {
        let which = self.filter();
        let stored = self.stored().await;
        let late = Method::Upsert.send(older.fenced(&self.items()), &which).await;

        if self.is_control() {
            assert_matches!((written, late), (Ok(true), Ok(true)), "{which}");
            assert_eq!(stored, self.before(), "{which}");
            return;
        }

        if self.options == WITHOUT_RETRY && !self.is_transaction {
            assert_matches!(written, Err(FenceError::MongoDb(_)), "{which}: {written:?}");
            assert_eq!(stored, self.before(), "{which}");
            return;
        }

        assert_matches!(written, Ok(true), "{which}: {written:?}");
        assert_eq!(stored, self.after(newer), "{which}");
        if self.method != Method::Delete {
            assert_stale(late, older);
        }
    }
}

async fn all_cases(uri: &str) -> Vec<Case> {
    let mut cases = Vec::new();

    for options in ["w=majority", WITHOUT_RETRY, W_1] {
        for method in Method::ALL {
            for is_transaction in [false, true] {
                // In a shared client, the failure of one write could use up another's only retry.
                let client = Client::with_uri_str(format!("{uri}/?{options}")).await;
                let db = client.expect("the URI is valid").database("shop");
                cases.push(Case { db, options, method, is_transaction });
            }
        }
    }
    cases
}

#[tokio::test(flavor = "multi_thread")]
async fn confirmed_write_and_its_fence_survive_a_rollback_unless_w_is_1() {
    let Some(deployment) = Deployment::three_members().await else { return };
    let [older, newer] = holders().await.map(Arc::new);
    let cases = all_cases(&deployment.uri).await;
    let existing = cases.iter().filter_map(Case::before);
    cases[0].items().insert_many(existing).await.expect("the items are new");

    // An upsert's first request misses, and would itself wait for a majority.
    let unreplicated = deployment.stop_replication().await;
    let is_applied = |case: &Case| case.method != Method::Upsert || case.is_transaction;

    let mut writes = Vec::new();
    for case in &cases {
        let write = tokio::spawn(case.clone().write(Arc::clone(&newer)));

        if case.is_control() {
            until("the write is confirmed", async || write.is_finished()).await;
        } else if is_applied(case) {
            until("the primary has it", async || case.stored().await == case.after(&newer)).await;
        }
        writes.push(write);
    }
    unreplicated.roll_back().await;

    for (case, write) in cases.iter().zip(writes) {
        case.check(write.await.expect("no panic"), &older, &newer).await;
    }
}
