//! A filter must identify its document, and a miss raises that document's fence.

use std::assert_matches;

use cache_lock::FenceError;
use mongodb::{
    Client, Collection, IndexModel,
    bson::{Document, doc, oid::ObjectId},
};
use test_support::MongoServer;

use crate::{
    common::{assert_stale, holders, until},
    deployments::Deployment,
    methods::Method,
    replica_set::Commands,
};

type Done = Result<(), FenceError>;

async fn collection(documents: &[Document]) -> Result<Collection<Document>, FenceError> {
    let client = Client::with_uri_str(MongoServer::start().uri()).await?;
    let collection = client.database("filters").collection(&ObjectId::new().to_hex());

    collection.insert_many(documents).await?;
    Ok(collection)
}

async fn free_seats() -> Result<Collection<Document>, FenceError> {
    collection(&[1, 2].map(|seat| doc! { "_id": seat, "show": 1, "seat": seat, "state": "free" }))
        .await
}

fn take() -> Document {
    doc! { "$set": { "state": "taken" } }
}

#[tokio::test]
async fn filter_without_an_identity_is_refused() -> Done {
    let seats = free_seats().await?;
    let [older, newer] = holders().await;
    assert!(newer.fenced(&seats).update_one(doc! { "_id": 1 }, take()).await?);

    for filter in [
        doc! { "state": "free" },
        doc! { "show": 1, "state": "free" },
        doc! { "$and": [{ "show": 1 }, { "state": "free" }] },
        doc! { "seat": 2, "state": { "$ne": "taken" } },
        doc! { "seat": { "$gt": 0 } },
        doc! { "_id": { "$in": [1, 2] } },
        doc! { "$or": [{ "_id": 1 }, { "_id": 2 }] },
        doc! { "fence": null },
        doc! {},
    ] {
        for method in Method::ALL.into_iter().filter(|method| *method != Method::Insert) {
            let written = method.send(older.fenced(&seats), &filter).await;
            let Err(FenceError::Unfenceable { problem, .. }) = &written else {
                panic!("{method:?} of {filter}: {written:?}");
            };
            assert!(problem.contains("`.unique_key(&[..])`"), "{problem}");
            assert!(problem.contains("partial or sparse"), "{problem}");
        }
    }

    let untouched = doc! { "state": "free", "fence": null };
    assert_eq!(seats.count_documents(untouched).await?, 1);
    Ok(())
}

#[tokio::test]
async fn unique_key_allows_conditions_only_if_it_is_complete() -> Done {
    let seats = free_seats().await?;
    let [older, newer] = holders().await;
    let [late, current] =
        [&older, &newer].map(|lock| lock.fenced(&seats).unique_key(&["show", "seat"]));
    let free = doc! { "show": 1, "seat": 1, "state": "free" };

    assert!(current.update_one(free.clone(), take()).await?);
    assert!(!current.update_one(free.clone(), take()).await?);
    assert_stale(late.update_one(free, take()).await, &older);

    let incomplete = late.update_one(doc! { "show": 1, "state": "free" }, take()).await;
    assert_matches!(incomplete, Err(FenceError::Unfenceable { .. }));
    Ok(())
}

#[tokio::test]
async fn shard_key_identifies_no_document() -> Done {
    let seats = free_seats().await?;
    let [lock, _] = holders().await;

    for filter in [doc! { "show": 1 }, doc! { "show": 1, "seat": 2 }] {
        let written = lock.fenced(&seats).shard_key(&["show"]).update_one(filter, take()).await;
        assert_matches!(written, Err(FenceError::Unfenceable { .. }));
    }
    Ok(())
}

/// Bob's lock has the higher token, and his request names Ann's cart.
#[tokio::test]
async fn key_that_lists_the_id_protects_another_owner() -> Done {
    let carts = collection(&[doc! { "_id": 1, "owner": "ann" }]).await?;
    let [of_ann, of_bob] = holders().await;
    let [ann, bob] =
        [&of_ann, &of_bob].map(|lock| lock.fenced(&carts).unique_key(&["_id", "owner"]));
    let own = doc! { "_id": 1, "owner": "ann" };
    assert!(ann.find_for_update(own.clone()).await?.is_some());

    for filter in
        [doc! { "_id": 1, "owner": "bob" }, doc! { "_id": 1, "owner": "bob", "state": "open" }]
    {
        assert!(!bob.update_one(filter.clone(), take()).await?);
        assert!(bob.find_for_update(filter.clone()).await?.is_none());
        assert!(!bob.delete_one(filter).await?);
    }
    let without_owner = bob.update_one(doc! { "_id": 1, "n": 5 }, take()).await;
    let error = without_owner.expect_err("it could be any owner's");
    assert_matches!(error, FenceError::Unfenceable { .. });
    assert!(error.to_string().contains("`owner`"), "{error}");

    let duplicate = bob.insert_one(&doc! { "_id": 1, "owner": "bob" }).await;
    assert!(duplicate.is_err_and(|error| error.to_string().contains("E11000")));

    assert!(ann.update_one(own.clone(), take()).await?);

    // A key without `_id` is an alternative to it, so this miss raises the fence.
    let by_id = of_bob.fenced(&carts).unique_key(&["owner"]);
    assert!(!by_id.update_one(doc! { "_id": 1, "owner": "bob" }, take()).await?);
    assert_stale(ann.update_one(own, take()).await, &of_ann);
    Ok(())
}

#[tokio::test]
async fn miss_creates_no_parent_of_the_fence() -> Done {
    let seat = doc! { "_id": 1, "state": "free" };
    let seats = collection(std::slice::from_ref(&seat)).await?;
    let [lock, _] = holders().await;

    for field in ["hold.fence", "fences.0", "hold.by.fence"] {
        let held = doc! { "_id": 1, "state": "held" };
        assert!(!lock.fenced(&seats).field(field).update_one(held, take()).await?);
        assert_eq!(seats.find_one(doc! {}).await?.as_ref(), Some(&seat), "{field}");
    }
    Ok(())
}

#[tokio::test]
async fn miss_leaves_an_array_on_the_path_of_the_fence_alone() -> Done {
    for hold in [
        mongodb::bson::bson!({ "A1": [] }),
        mongodb::bson::bson!({ "A1": [{}] }),
        mongodb::bson::bson!([{ "A1": {} }]),
        mongodb::bson::bson!([]),
    ] {
        let seat = doc! { "_id": 1, "state": "free", "hold": hold };
        let seats = collection(std::slice::from_ref(&seat)).await?;
        let [lock, _] = holders().await;

        let held = doc! { "_id": 1, "state": "held" };
        assert!(!lock.fenced(&seats).field("hold.A1.fence").update_one(held, take()).await?);
        assert_eq!(seats.find_one(doc! {}).await?, Some(seat));
    }
    Ok(())
}

#[tokio::test]
async fn filter_with_a_distance_may_miss() -> Done {
    let point = |east| doc! { "type": "Point", "coordinates": [east, 0] };
    let bikes = collection(&[doc! { "_id": 1, "at": point(0) }]).await?;
    bikes.create_index(IndexModel::builder().keys(doc! { "at": "2dsphere" }).build()).await?;
    let [lock, _] = holders().await;

    for operator in ["$near", "$nearSphere", "$geoNear"] {
        let near =
            doc! { "_id": 1, "at": { operator: { "$geometry": point(90), "$maxDistance": 5 } } };
        assert!(!lock.fenced(&bikes).update_one(near, take()).await?, "{operator}");
    }
    Ok(())
}

#[tokio::test]
async fn miss_shuts_out_an_older_holder() -> Done {
    let push = doc! { "$push": { "lines": { "sku": "a" } } };

    for method in [Method::FindForUpdate, Method::FindAndUpdate, Method::Update, Method::Delete] {
        // The server cannot negate the second condition.
        for condition in [doc! { "lines.sku": "a" }, doc! { "$text": { "$search": "a" } }] {
            let baskets = collection(&[doc! { "_id": 7, "lines": [] }]).await?;
            baskets
                .create_index(IndexModel::builder().keys(doc! { "note": "text" }).build())
                .await?;
            let [older, newer] = holders().await;

            let with_line = doc! { "$and": [{ "_id": 7 }, condition] };
            assert!(!method.send(newer.fenced(&baskets), &with_line).await?);

            let late = older.fenced(&baskets).update_one(doc! { "_id": 7 }, push.clone()).await;
            assert_stale(late, &older);
        }
    }
    Ok(())
}

#[tokio::test]
async fn filter_that_names_the_fence_raises_nothing() -> Done {
    let seats = free_seats().await?;
    let [lock, _] = holders().await;
    let token = lock.token().as_i64();

    for filter in [
        doc! { "_id": 1, "fence": token },
        doc! { "_id": 1, "$or": [{ "fence": token }, { "state": "taken" }] },
        doc! { "_id": 1, "$expr": { "$eq": ["$fence", token] } },
    ] {
        assert!(!lock.fenced(&seats).update_one(filter.clone(), take()).await?);
        assert_eq!(seats.count_documents(doc! { "fence": null }).await?, 2, "{filter}");
    }
    Ok(())
}

/// The older holder writes between the newer one's miss and the request that raises the fence.
#[tokio::test]
async fn write_is_repeated_if_its_filter_matches_before_the_fence_is_raised() -> Done {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let (slow, commands) = Commands::record(&format!("{}/?appName=slow", deployment.uri)).await;
    let other = Client::with_uri_str(&deployment.uri).await?;
    let [of_newer, of_older] =
        [&slow, &other].map(|client| client.database("shop").collection::<Document>("baskets"));
    of_older.insert_one(doc! { "_id": 7, "lines": [] }).await?;
    let [older, newer] = holders().await;

    // The first request is a `findAndModify`, so this holds back only the second.
    let held_back = doc! {
        "configureFailPoint": "failCommand",
        "mode": { "times": 1 },
        "data": { "failCommands": ["update"], "appName": "slow", "blockConnection": true, "blockTimeMS": 5000 },
    };
    other.database("admin").run_command(held_back).await?;

    let baskets = newer.fenced(&of_newer);
    let increment = doc! { "$inc": { "lines.$.count": 1 } };
    let incremented = baskets.find_one_and_update(doc! { "_id": 7, "lines.sku": "a" }, increment);
    let pushed = async {
        let is_raising = async || commands.take().iter().any(|sent| sent.contains_key("update"));
        until("the write has missed", is_raising).await;

        let push = doc! { "$push": { "lines": { "sku": "a", "count": 1 } } };
        older.fenced(&of_older).update_one(doc! { "_id": 7 }, push).await
    };

    let (basket, is_pushed) = tokio::try_join!(incremented, pushed)?;
    assert!(is_pushed);
    let token = newer.token().as_i64();
    assert_eq!(
        basket,
        Some(doc! { "_id": 7, "lines": [{ "sku": "a", "count": 2 }], "fence": token })
    );
    Ok(())
}
