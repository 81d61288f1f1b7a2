//! Runs on a MongoDB with access control, which no other test uses.

use mongodb::Client;
use mongodb::bson::{Document, doc};
use test_support::{MongoServer, Output, leave_out};

use crate::command::{seckill, sound_row};

const ITEMS: i64 = 50;

fn uri(server: &MongoServer, user: &str) -> String {
    format!("mongodb://{user}:sesame@127.0.0.1:{}", server.port())
}

async fn admin(uri: &str, command: Document) -> Document {
    let client = Client::with_uri_str(uri).await.expect("the URI is valid");
    client.database("admin").run_command(command).await.expect("the command succeeds")
}

/// Runs a sale as a new user with this role.
async fn run_with(server: &MongoServer, role: &str, database: &str) -> Output {
    let roles = [doc! { "role": role, "db": database }];
    let user = doc! { "createUser": role, "pwd": "sesame", "roles": roles.to_vec() };
    admin(&uri(server, "root"), user).await;

    let count = ITEMS.to_string();
    let uri = uri(server, role);
    seckill(&[
        "--json",
        "--mode",
        "atomic",
        "--items",
        &count,
        "--buyers",
        &count,
        "--mongodb",
        &uri,
    ])
}

async fn databases_left(root: &str) -> Vec<String> {
    let client = Client::with_uri_str(root).await.expect("the URI is valid");
    let mut names = client.list_database_names().await.expect("the server replies");

    names.retain(|name| name.starts_with("seckill"));
    names
}

async fn documents_read(root: &str) -> i64 {
    let status = admin(root, doc! { "serverStatus": 1 }).await;
    let queries = status.get_document("metrics").and_then(|all| all.get_document("queryExecutor"));
    queries.and_then(|queries| queries.get_i64("scannedObjects")).expect("a count")
}

#[tokio::test]
async fn each_user_gets_a_report_or_a_clear_refusal() {
    if !MongoServer::has_mongod() {
        return leave_out("access control needs mongod");
    }
    let server = MongoServer::with(&["--auth"]);
    admin(server.uri(), doc! { "createUser": "root", "pwd": "sesame", "roles": ["root"] }).await;
    let root = uri(&server, "root");

    let everywhere = run_with(&server, "readWriteAnyDatabase", "admin").await;
    assert_eq!(sound_row(&everywhere)["sold"], ITEMS);
    assert_eq!(everywhere.stderr, "");
    assert_eq!(databases_left(&root).await, [""; 0]);

    let read = documents_read(&root).await;
    assert!(read < 10 * ITEMS, "the audit is not linear: {read} documents");

    let one_database = run_with(&server, "readWrite", "shop").await;
    assert_eq!((one_database.code, &*one_database.stdout), (Some(2), ""));
    assert!(one_database.stderr.contains("`readWriteAnyDatabase`"), "{one_database:?}");
    assert!(!one_database.stderr.contains("sesame"), "{one_database:?}");

    let actions = ["find", "insert", "update", "remove", "listCollections"].to_vec();
    let privilege = doc! { "resource": { "db": "", "collection": "" }, "actions": actions };
    admin(&root, doc! { "createRole": "noDrop", "privileges": [privilege], "roles": [] }).await;

    let without_drop = run_with(&server, "noDrop", "admin").await;
    assert_eq!(sound_row(&without_drop)["sold"], ITEMS);
    let warning = format!("warning: the database {} is left", databases_left(&root).await[0]);
    assert!(without_drop.stderr.contains(&warning), "{without_drop:?}");
}
