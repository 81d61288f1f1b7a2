//! A replica set with an arbiter, whose default write concern is `w=1`.

use cache_lock::FenceError;
use futures_util::future::join_all;
use mongodb::{
    Client,
    bson::{Document, doc},
};
use tokio::time::timeout;

use crate::{
    common::{HANG, holders},
    deployments::{admin, direct, mongod},
    methods::Method,
    replica_set::{Commands, ReplicaSet},
    rollback::elect,
};

/// A write that is not confirmed here is not undone after its confirmation either.
#[tokio::test]
async fn write_is_not_confirmed_while_only_the_primary_has_it() -> Result<(), FenceError> {
    let members = (0..3).map(|_| mongod(&["--replSet", "test"])).collect::<Option<Vec<_>>>();
    let Some(members) = members else { return Ok(()) };

    let hosts = Vec::from_iter(members.iter().map(|member| format!("127.0.0.1:{}", member.port())));
    let listed = [
        doc! { "_id": 0, "host": &hosts[0] },
        doc! { "_id": 1, "host": &hosts[1], "priority": 0 },
        doc! { "_id": 2, "host": &hosts[2], "arbiterOnly": true },
    ];
    let settings = doc! { "electionTimeoutMillis": 3_600_000, "heartbeatIntervalMillis": 500 };
    let config = doc! { "_id": "test", "members": listed.to_vec(), "settings": settings };
    admin(&members[0], doc! { "replSetInitiate": config }).await;
    elect(&[direct(&members[0]).await]).await;

    let items = async |options: &str| {
        let client =
            Client::with_uri_str(format!("mongodb://{}/?{options}", hosts.join(","))).await?;
        Ok::<_, FenceError>(client.database("shop").collection::<Document>("items"))
    };
    let existing = (0..6).map(|id| doc! { "_id": id });
    items("w=2").await?.insert_many(existing).await?;

    admin(&members[1], doc! { "configureFailPoint": "stopReplProducer", "mode": "alwaysOn" }).await;
    let [lock, _] = holders().await;
    let unset = items("appName=unset").await?;

    let write = async |(id, method): (i32, Method)| {
        let id = if method == Method::Insert { 100 } else { id };
        method.send(lock.fenced(&unset), &doc! { "_id": id }).await
    };
    let in_session = async {
        let mut session = unset.client().start_session().await?;
        lock.fenced(&unset).session(&mut session).insert_one(&doc! { "_id": 101 }).await
    };
    let all = async { tokio::join!(join_all((0..).zip(Method::ALL).map(write)), in_session) };

    let (plain, in_session) = timeout(HANG, all).await.expect("the wait is bounded");
    for written in plain.into_iter().chain([in_session]) {
        let error = written.expect_err("an election could undo it").to_string();
        assert!(error.contains("add `w=1`"), "{error}");
    }

    assert!(Method::Update.send(lock.fenced(&items("w=1").await?), &doc! { "_id": 0 }).await?);
    Ok(())
}

#[tokio::test]
async fn majority_is_added_only_to_what_the_user_has_set() -> Result<(), FenceError> {
    let Some(server) = ReplicaSet::start().await else { return Ok(()) };
    let [lock, _] = holders().await;

    for (options, concern) in [
        ("appName=unset", doc! { "w": "majority", "wtimeout": 10_000 }),
        ("wtimeoutMS=77000&journal=true", doc! { "w": "majority", "wtimeout": 77_000, "j": true }),
        ("w=majority", doc! { "w": "majority" }),
        ("w=1", doc! { "w": 1 }),
    ] {
        let (client, commands) = Commands::record(&format!("{}/?{options}", server.uri())).await;
        let items = client.database("shop").collection("items");

        assert!(Method::Insert.send(lock.fenced(&items), &doc! { "_id": options }).await?);
        assert_eq!(commands.take()[0].get_document("writeConcern"), Ok(&concern));
    }
    Ok(())
}
