//! Fenced writes need no sessions, no further privileges and no timer.

use std::{
    assert_matches, fs::OpenOptions, io::Write as _, os::unix::fs::OpenOptionsExt as _, sync::Arc,
    thread,
};

use cache_lock::FenceError;
use mongodb::{Client, bson::doc};
use test_support::{Direction, Fate, MongoProxy, MongoServer, Proxy, TempDir, eventually};
use tokio::{runtime, sync::oneshot, time::timeout};

use crate::{
    cancelled::{is_probe, items_of},
    common::{HANG, assert_stale, holders},
    deployments::{Deployment, admin, mongod},
    methods::Method,
    replica_set::Commands,
};

#[tokio::test(flavor = "multi_thread")]
async fn server_without_sessions_accepts_each_write() -> Result<(), FenceError> {
    let server = MongoServer::private();
    let proxy = MongoProxy::start(server.port());
    proxy.hide_sessions();

    let (client, commands) = Commands::record(&proxy.uri()).await;
    let items = items_of(&client);
    let [older, newer] = holders().await;

    for method in Method::ALL {
        let which = doc! { "_id": format!("{method:?}") };
        assert!(Method::Upsert.send(newer.fenced(&items), &which).await?);

        assert_stale(method.send(older.fenced(&items), &which).await, &older);
        assert_eq!(method.send(newer.fenced(&items), &which).await?, method != Method::Insert);
    }

    assert!(!commands.take().iter().any(|command| command.contains_key("lsid")));
    Ok(())
}

/// The driver's retry finds no sessions, and fails as if the write had never been sent.
#[tokio::test(flavor = "multi_thread")]
async fn sent_write_is_not_repeated_without_its_session() -> Result<(), FenceError> {
    let Some(deployment) = Deployment::one_member() else { return Ok(()) };
    let proxy = Arc::new(MongoProxy::start(deployment.members[0].port()));
    let items = items_of(&Client::with_uri_str(proxy.uri()).await?);
    let which = doc! { "_id": 1 };
    items.insert_one(&which).await?;

    let mut first_update = Some(Arc::clone(&proxy));
    proxy.set_rule(move |request| match first_update.take_if(|_| request.contains("$inc")) {
        Some(proxy) => {
            proxy.hide_sessions();
            Fate::LosesItsReply
        }
        None => Fate::Passes,
    });

    let [lock, _] = holders().await;
    let written = Method::Update.send(lock.fenced(&items), &which).await;

    let item = items.find_one(which).await?.expect("it exists");
    assert_eq!(item.get_i32("sold").ok(), Some(1));
    assert_matches!(written, Err(FenceError::MongoDb(_)));
    Ok(())
}

/// Starts a replica set with the user `clerk`, who may only insert.
async fn with_clerk(dir: &TempDir) -> Option<MongoServer> {
    let key_file = dir.join("key");
    let file = OpenOptions::new().create_new(true).write(true).mode(0o400).open(&key_file);
    file.expect("the file is new").write_all(b"sharedkey").expect("the disk has room");

    let key_file = key_file.to_str().expect("the path is UTF-8");
    let server = mongod(&["--replSet", "test", "--keyFile", key_file])?.initiated();
    admin(&server, doc! { "createUser": "root", "pwd": "root", "roles": ["root"] }).await;

    let uri = format!("mongodb://root:root@127.0.0.1:{}", server.port());
    let root = Client::with_uri_str(uri).await.expect("the URI is valid");
    let insert = doc! { "resource": { "db": "shop", "collection": "" }, "actions": ["insert"] };
    for command in [
        doc! { "createRole": "clerk", "privileges": [insert], "roles": [] },
        doc! { "createUser": "clerk", "pwd": "clerk", "roles": ["clerk"] },
    ] {
        root.database("admin").run_command(command).await.expect("root may do so");
    }
    Some(server)
}

#[tokio::test(flavor = "multi_thread")]
async fn cleanup_ends_for_a_user_who_may_only_insert() {
    let dir = TempDir::new("key-file");
    let Some(server) = with_clerk(&dir).await else { return };
    let proxy = Proxy::start(server.port());
    let uri = format!("mongodb://clerk:clerk@127.0.0.1:{}/?directConnection=true", proxy.port());
    let (client, commands) = Commands::record(&uri).await;

    let items = items_of(&client);
    let [lock, _] = holders().await;
    let which = doc! { "_id": 1 };
    proxy.hold_one_from(Direction::Replies, "documents");
    tokio::select! {
        written = Method::Insert.send(lock.fenced(&items), &which) => panic!("{written:?}"),
        () = eventually("the reply is held", || proxy.has_held()) => {}
    }

    timeout(HANG, client.shutdown()).await.expect("the session is returned");
    assert_eq!(commands.take().iter().filter(|command| is_probe(command)).count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn cleanup_works_on_a_runtime_without_a_timer() {
    let Some(deployment) = Deployment::one_member() else { return };
    let proxy = Proxy::start(deployment.members[0].port());
    let uri = format!("mongodb://127.0.0.1:{}/?directConnection=true", proxy.port());
    let (client, commands) = Commands::record(&uri).await;

    // The driver itself needs a timer until it knows the server.
    let items = items_of(&client);
    items.insert_one(doc! {}).await.expect("the server replies");
    let [lock, _] = holders().await;
    proxy.hold_one_from(Direction::Requests, "documents");

    let (cancel, cancelled) = oneshot::channel();
    let caller = thread::spawn(move || {
        let runtime = runtime::Builder::new_current_thread().enable_io().build();
        let [first, second] = [doc! { "_id": 1 }, doc! { "_id": 2 }];

        runtime.expect("a runtime").block_on(async {
            tokio::select! {
                written = Method::Insert.send(lock.fenced(&items), &first) => panic!("{written:?}"),
                _ = cancelled => {}
            }
            Method::Insert.send(lock.fenced(&items), &second).await
        })
    });

    eventually("the write is held", || proxy.has_held()).await;
    cancel.send(()).expect("the caller waits");
    eventually("the second write ends", || caller.is_finished()).await;

    assert!(caller.join().expect("no panic").expect("the server replies"));
    assert!(commands.take().iter().any(is_probe));
}
