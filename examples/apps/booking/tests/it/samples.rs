//! The sample accounts of `--dev`, whose password is published.

use std::fs::{self, File};

use mongodb::bson::{Document, doc};
use test_support::{MongoServer, RedisServer, TempDir, wait_until};

use crate::service::{PASSWORD, Service, credentials, database, discard};

const ACCOUNTS: [&str; 3] = ["organiser@example.org", "ann@example.org", "bob@example.org"];

async fn login(service: &Service, email: &str) -> u16 {
    service.post("/login", None, &credentials(email, PASSWORD)).await.status.as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn production_refuses_them_with_a_warning_and_deletes_nothing() {
    let redis = RedisServer::start();
    let database = database();
    let earlier = Service::served(&redis.url(), &database, &[]).await;
    let development = Service::served(&redis.url(), &database, &["--dev"]).await;

    let directory = TempDir::new("booking");
    let log = directory.path().join("stderr");
    let stderr = File::create(&log).expect("the directory is writable").into();
    let mongodb = MongoServer::start().uri();
    let production =
        Service::start(&["--database", &database], &redis.url(), mongodb, stderr).await;

    for email in ACCOUNTS {
        assert_eq!(login(&production, email).await, 401, "{email}");
        assert_eq!(login(&development, email).await, 200, "{email}");
    }
    assert_eq!(login(&earlier, "Organiser@example.org").await, 401);

    let logged = || fs::read_to_string(&log).expect("it can be read");
    wait_until("each account is named", || ACCOUNTS.iter().all(|email| logged().contains(email)));
    assert!(!logged().contains(PASSWORD));

    let client = mongodb::Client::with_uri_str(mongodb).await.expect("the URI is valid");
    let users = client.database(&database).collection::<Document>("users");
    let deleted = users.delete_one(doc! { "email": ACCOUNTS[0] }).await.expect("it replies");
    assert_eq!(deleted.deleted_count, 1);

    let without_organiser = Service::served(&redis.url(), &database, &[]).await;
    assert_eq!(login(&without_organiser, ACCOUNTS[1]).await, 401);

    discard(&database).await;
}
