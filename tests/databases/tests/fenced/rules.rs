//! Ordinary mistakes that fenced writes and transactions refuse or explain.

use std::time::Duration;

use cache_lock::{FenceError, LockGuard, LockManager};
use mongodb::{
    Client, Collection, Database, IndexModel,
    bson::{Document, RawDocumentBuf, doc},
    error::Error,
    options::IndexOptions,
};
use serde_json::json;
use test_support::MongoServer;
use tokio::time::timeout;

use crate::{
    common::{HANG, assert_stale, holders, until},
    deployments::Deployment,
    log::Log,
    methods::Method,
};

type Done = Result<(), FenceError>;

async fn shop(uri: &str) -> Result<(Database, Collection<Document>), Error> {
    let db = Client::with_uri_str(uri).await?.database("shop");
    let items = db.collection("items");

    let unique = IndexOptions::builder().unique(true).sparse(true).build();
    items
        .create_index(IndexModel::builder().keys(doc! { "sku": 1 }).options(unique).build())
        .await?;
    items.insert_one(doc! { "_id": 7, "sku": "a" }).await?;
    Ok((db, items))
}

async fn hold(key: &str) -> LockGuard {
    LockManager::in_memory().lock(key).await.expect("the lock is free")
}

#[tokio::test]
async fn duplicate_in_another_index_is_the_drivers_error() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let log = Log::record();
    let (db, items) = shop(&deployment.uri).await?;
    let lock = hold("duplicate-sku").await;
    let second = doc! { "_id": 8, "sku": "a" };

    let mut session = db.client().start_session().await?;
    for written in [
        Method::Insert.send(lock.fenced(&items), &second).await,
        lock.fenced(&items).session(&mut session).insert_one(&second).await,
        Method::Insert.commit(&lock, &db, lock.fenced(&items), &second).await,
        Method::Upsert.commit(&lock, &db, lock.fenced(&items), &second).await,
    ] {
        let error = written.expect_err("nothing is stored");
        assert!(error.to_string().contains("E11000"), "{error}");
    }

    assert_eq!(log.count(&["duplicate-sku"]), 0, "no error was hidden");
    Ok(())
}

#[tokio::test]
async fn write_in_a_transaction_needs_a_session() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let (db, items) = shop(&deployment.uri).await?;
    let lock = hold("no-session").await;

    for method in Method::ALL {
        let forgotten = lock.transaction::<_, FenceError>(&db, async |_| {
            Ok(method.send(lock.fenced(&items), &doc! { "_id": 7 }).await?)
        });

        let error = forgotten.await.expect_err("it would outlast an abort");
        assert!(error.to_string().contains("`.session(session)`"), "{error}");
    }
    assert_eq!(items.find_one(doc! {}).await?, Some(doc! { "_id": 7, "sku": "a" }));

    let deliberate = lock.transaction::<(), FenceError>(&db, async |_| {
        let mut other = db.client().start_session().await?;
        lock.fenced(&items).session(&mut other).insert_one(&doc! { "_id": 8 }).await?;
        Err(Error::custom("declined"))?
    });
    deliberate.await.expect_err("the body fails");
    assert_eq!(items.count_documents(doc! {}).await?, 2);
    Ok(())
}

#[tokio::test]
async fn lost_lock_commits_only_with_a_fenced_write() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let (db, items) = shop(&deployment.uri).await?;

    for (id, is_fenced, is_lost) in [(1, false, true), (2, true, true), (3, false, false)] {
        let locks = LockManager::in_memory();
        let lock = locks.lock("lost").await.expect("the lock is free");

        let sale = lock.transaction::<_, FenceError>(&db, async |session| {
            if is_fenced {
                lock.fenced(&items).session(session).find_for_update(doc! { "_id": 7 }).await?;
            }
            items.insert_one(doc! { "_id": id }).session(session).await?;

            if is_lost {
                locks.force_release("lost").await.expect("the store replies");
                lock.lost().await;
            }
            Ok(())
        });

        let error = sale.await.err().map(|error| error.to_string());
        let commits = is_fenced || !is_lost;
        assert_eq!(error.is_some_and(|error| error.contains("lock `lost` was lost")), !commits);
        assert_eq!(items.count_documents(doc! { "_id": id }).await?, u64::from(commits));
    }
    Ok(())
}

#[tokio::test]
async fn only_a_match_under_the_lost_lock_excuses_its_loss() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let (db, items) = shop(&deployment.uri).await?;
    items.insert_one(doc! { "_id": 8, "fence": i64::MAX }).await?;
    let other = hold("other").await;

    for (case, id) in [("missing", 9), ("stale", 8), ("of another lock", 7)] {
        let locks = LockManager::in_memory();
        let lock = locks.lock("lost").await.expect("the lock is free");
        let guard = if id == 7 { &other } else { &lock };

        let sale = lock.transaction::<_, FenceError>(&db, async |session| {
            let _ = guard.fenced(&items).session(session).find_for_update(doc! { "_id": id }).await;
            items.insert_one(doc! { "_id": case }).session(session).await?;

            locks.force_release("lost").await.expect("the store replies");
            lock.lost().await;
            Ok(())
        });

        let error = sale.await.expect_err(case).to_string();
        assert!(error.contains("lock `lost` was lost"), "{case}: {error}");
        assert_eq!(items.count_documents(doc! { "_id": case }).await?, 0);
    }
    Ok(())
}

#[tokio::test]
async fn shutdown_lets_a_finishing_body_commit() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let (db, items) = shop(&deployment.uri).await?;
    let locks = LockManager::in_memory();
    let options = cache_lock::LockOptions::new().on_lost(cache_lock::OnLost::Finish);

    let sell = async |lock: &LockGuard| {
        lock.transaction::<_, FenceError>(&db, async |session| {
            items.insert_one(doc! { "_id": 1 }).session(session).await?;
            locks.shutdown().await;
            Ok(())
        })
        .await
    };

    locks.run("sale", &options, sell).await.expect("the lock is held")?;
    assert_eq!(items.count_documents(doc! { "_id": 1 }).await?, 1);
    Ok(())
}

#[tokio::test]
async fn json_with_dollar_fields_is_stored_as_the_driver_stores_it() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let db = Client::with_uri_str(&deployment.uri).await?.database("json");
    let lock = hold("json").await;
    let [fenced, plain] = ["fenced", "plain"].map(|name| db.collection(name));

    let payloads = [
        json!({ "amount": 5, "$numberLong": "7" }),
        json!({ "$code": "x" }),
        json!({ "$oid": "no" }),
    ];
    for (id, payload) in (0..).zip(payloads) {
        let event = json!({ "_id": id, "fence": lock.token().as_i64(), "payload": payload });
        plain.insert_one(&event).await?;
        assert!(lock.fenced(&fenced).insert_one(&event).await?);

        let stored = async |events: &Collection<serde_json::Value>| {
            events.clone_with_type::<RawDocumentBuf>().find_one(doc! { "_id": id }).await
        };
        assert_eq!(stored(&fenced).await?, stored(&plain).await?);
    }
    Ok(())
}

#[tokio::test]
async fn transaction_is_ended_if_its_body_cancels_the_first_request() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let (db, items) = shop(&deployment.uri).await?;
    let lock = hold("cancelled-first").await;

    let sale = lock.transaction::<_, FenceError>(&db, async |session| {
        let slow = doc! { "_id": 7, "$where": "sleep(1000) || true" };
        let write = items.update_one(slow, doc! { "$inc": { "sold": 1 } }).session(session);

        tokio::select! {
            written = write => panic!("{written:?}"),
            () = until("it has arrived", async || deployment.open_transactions().await > 0) => {}
        }
        Ok(())
    });
    sale.await?;

    timeout(HANG, deployment.wait_until_none_is_open()).await.expect("the transaction is ended");
    assert_eq!(items.count_documents(doc! { "sold": 1 }).await?, 0);
    Ok(())
}

#[tokio::test]
async fn lasting_conflicts_are_explained_once() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let log = Log::record();
    let warnings = || log.count(&["WARN", "blocked-wallet", "`transactionLifetimeLimitSeconds`"]);
    let (db, items) = shop(&deployment.uri).await?;
    let lock = hold("blocked-wallet").await;
    let which = doc! { "_id": 7 };

    let mut killed = db.client().start_session().await?;
    killed.start_transaction().await?;
    items.update_one(which.clone(), doc! { "$inc": { "sold": 1 } }).session(&mut killed).await?;

    // The warning names the lock of the document, and not this guard.
    let first_of_set = hold("seat").await;
    let blocked = Method::Update.commit(&first_of_set, &db, lock.fenced(&items), &which);
    let ended = async {
        until("it warns", async || warnings() > 0).await;
        // The driver retries at least twice a second.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        Ok(killed.abort_transaction().await?)
    };

    assert_eq!(tokio::try_join!(blocked, ended)?, (true, ()));
    assert_eq!(warnings(), 1);
    Ok(())
}

#[tokio::test]
async fn transaction_on_a_standalone_server_names_the_replica_set() -> Done {
    let log = Log::record();
    let server = MongoServer::private();
    let (db, items) = shop(server.uri()).await?;
    let locks = LockManager::in_memory();
    let lock = locks.lock("standalone").await.expect("the lock is free");

    let fenced = Method::Update.commit(&lock, &db, lock.fenced(&items), &doc! { "_id": 7 }).await;
    let plain = lock.transaction::<_, FenceError>(&db, async |session| {
        Ok(items.find_one(doc! {}).session(session).await?.is_some())
    });

    for written in [fenced, plain.await] {
        let error = written.expect_err("it has no transactions").to_string();
        assert!(error.contains("needs a replica set") && !error.contains("retryWrites"), "{error}");
    }

    timeout(HANG, db.client().clone().shutdown()).await.expect("the cleanup ends");
    assert_eq!(log.count(&["standalone", "could not be ended"]), 0);
    Ok(())
}

#[tokio::test]
async fn session_of_a_linearizable_client_inserts() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let (db, items) = shop(&format!("{}/?readConcernLevel=linearizable", deployment.uri)).await?;
    let [older, newer] = holders().await;
    let mut session = db.client().start_session().await?;

    for (id, is_new) in [(8, true), (9, true), (8, false)] {
        let inserted =
            newer.fenced(&items).session(&mut session).insert_one(&doc! { "_id": id }).await;
        assert_eq!(inserted?, is_new);
    }

    let late = older.fenced(&items).session(&mut session).insert_one(&doc! { "_id": 8 }).await;
    assert_stale(late, &older);
    Ok(())
}

#[tokio::test]
async fn commit_of_the_body_is_not_denied_after_a_loss() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let (db, items) = shop(&deployment.uri).await?;
    let locks = LockManager::in_memory();
    let lock = locks.lock("lost").await.expect("the lock is free");

    let sale = lock.transaction::<_, FenceError>(&db, async |session| {
        items.insert_one(doc! { "_id": 1 }).session(&mut *session).await?;
        session.commit_transaction().await?;

        locks.force_release("lost").await.expect("the store replies");
        lock.lost().await;
        Ok(())
    });

    sale.await?;
    assert_eq!(items.count_documents(doc! { "_id": 1 }).await?, 1);
    Ok(())
}

#[tokio::test]
async fn miss_invents_no_entry_of_a_map() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let (_, shows) = shop(&deployment.uri).await?;
    let show = doc! { "_id": 1, "seats": { "B2": 5 } };
    shows.insert_one(&show).await?;
    let lock = LockManager::in_memory().lock("seat").await.expect("the lock is free");

    for seat in ["A1", "B2"] {
        let [fence, state] = ["fence", "state"].map(|name| format!("seats.{seat}.{name}"));
        let fenced = lock.fenced(&shows).field(&fence);

        let sold = doc! { "$set": { &state: "sold" } };
        assert!(!fenced.update_one(doc! { "_id": 1, &state: "held" }, sold).await?);
        assert_eq!(shows.find_one(doc! { "_id": 1 }).await?.as_ref(), Some(&show));
    }
    Ok(())
}
