//! A fence may be any number. A field of another type is never overwritten.

use cache_lock::FenceError;
use mongodb::bson::{Bson, DateTime, Document, bson, doc};
use serde::Deserialize;

use crate::{
    common::{assert_stale, holders},
    methods::Method,
    replica_set::ReplicaSet,
};

fn item_with(path: &str, value: &Bson) -> Document {
    match path {
        "fence" => doc! { "_id": 7, "fence": value },
        "about.fence" => doc! { "_id": 7, "about": { "fence": value } },
        "list.1" => doc! { "_id": 7, "list": [{}, value, "other"] },
        _ => doc! { "_id": 7, "seats": [{}, { "fence": value }, { "fence": "other" }] },
    }
}

#[tokio::test]
async fn field_of_a_wrong_type_is_named_and_left_alone() -> Result<(), FenceError> {
    let Some(server) = ReplicaSet::start().await else { return Ok(()) };
    let db = server.client.database("shop");
    let items = db.collection::<Document>("items");
    let [older, lock] = holders().await;
    let which = doc! { "_id": 7 };

    for path in ["fence", "about.fence", "list.1", "seats.1.fence"] {
        let fenced = || lock.fenced(&items).field(path);
        let is_possible = |method: &Method| *method != Method::Insert || path == "fence";

        for (value, name) in [
            (bson!("of wood"), "String"),
            (bson!(true), "Boolean"),
            (bson!([1, 2]), "Array"),
            (bson!([null]), "Array"),
            (bson!([]), "Array"),
            (bson!({ "height": 2 }), "EmbeddedDocument"),
            (Bson::MinKey, "MinKey"),
            (DateTime::now().into(), "DateTime"),
        ] {
            let item = item_with(path, &value);
            items.replace_one(which.clone(), &item).upsert(true).await?;

            for method in Method::ALL.into_iter().filter(is_possible) {
                let plain = method.send(fenced(), &which).await;
                let committed = method.commit(&lock, &db, fenced(), &which).await;

                for written in [plain, committed] {
                    let error = written.expect_err(&format!("{method:?} of {item}"));
                    let problem = format!("`{path}` has the type {name}");
                    assert!(error.is_stale(), "{method:?} of {item}: {error}");
                    assert!(error.to_string().contains(&problem), "{method:?} of {item}: {error}");
                }
            }
            assert_eq!(items.find_one(which.clone()).await?, Some(item));
        }

        for value in [bson!(null), bson!(1), bson!(1_i64), bson!(1.0)] {
            items.replace_one(which.clone(), item_with(path, &value)).await?;
            assert!(Method::Update.send(fenced(), &which).await?, "{path}, {value}");

            let late = Method::Update.send(older.fenced(&items).field(path), &which).await;
            assert!(late.is_err_and(|error| error.to_string().contains("a newer holder")));
        }
    }
    Ok(())
}

#[tokio::test]
async fn fence_of_nan_is_named_each_time() -> Result<(), FenceError> {
    let Some(server) = ReplicaSet::start().await else { return Ok(()) };
    let items = server.client.database("shop").collection::<Document>("items");
    items.insert_one(doc! { "_id": 7, "fence": f64::NAN }).await?;

    for lock in holders().await {
        let found = lock.fenced(&items).find_for_update(doc! { "_id": 7 }).await;
        assert!(found.is_err_and(|error| error.to_string().contains("`fence` is NaN")));
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StrictItem {
    _id: i32,
    fence: Option<f64>,
}

#[tokio::test]
async fn advised_type_and_validator_accept_a_fence_that_became_a_double() -> Result<(), FenceError>
{
    let Some(server) = ReplicaSet::start().await else { return Ok(()) };
    let db = server.client.database("shop");
    let fields = doc! { "_id": {}, "fence": { "bsonType": "number" } };
    let schema = doc! { "$jsonSchema": { "properties": fields, "additionalProperties": false } };
    db.create_collection("items").validator(schema).await?;

    let items = db.collection::<StrictItem>("items");
    let [older, newer] = holders().await;
    let token = newer.token().as_i64() as f64;
    db.collection("items").insert_one(doc! { "_id": 7, "fence": token }).await?;

    let as_double = items.find_one(doc! { "_id": 7 }).await?;
    assert_stale(older.fenced(&items).find_for_update(doc! { "_id": 7 }).await, &older);
    let as_integer = newer.fenced(&items).find_for_update(doc! { "_id": 7 }).await?;

    assert_eq!([as_double, as_integer].map(|item| item?.fence), [Some(token); 2]);
    Ok(())
}
