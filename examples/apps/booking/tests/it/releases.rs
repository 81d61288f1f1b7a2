//! Flags, requests, metrics and log fields that a release offered keep working.

use std::fs::{self, File};
use std::path::Path;

use booking::domain::Role;
use booking::replica::Replica;
use hyper::Request;
use serde_json::{Value, json};
use test_support::{RedisServer, TempDir};

use crate::service::{
    PASSWORD, Service, credentials, database, discard, fields, problem, slot_in, token,
};

fn slot_called(title: &str) -> Value {
    let mut slot = slot_in(24);
    slot["title"] = title.into();
    slot
}

#[tokio::test(flavor = "multi_thread")]
async fn per_day_and_connections_take_any_number_of_their_type() {
    let most = ["--per-day", &u64::MAX.to_string(), "--connections", &u32::MAX.to_string()];
    let service = Service::embedded(&most).await;
    assert_eq!(service.book(&service.slot(24).await, &token(Role::Guest)).await.status, 201);

    let closed = Service::embedded(&["--per-day", "0"]).await;
    let refused = closed.book(&closed.slot(24).await, &token(Role::Guest)).await;
    assert_eq!(problem(&refused, 409)["type"], "/docs#limit-reached");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_may_start_at_any_time_ahead_unless_there_is_a_horizon() {
    let olga = token(Role::Organiser);
    let far = json!({ "title": "Yoga", "starts": "9998-12-31T09:00:00Z", "ends": "9998-12-31T10:00:00Z" });
    let service = Service::embedded(&[]).await;
    assert_eq!(service.post("/slots", Some(&olga), &far).await.status, 201);

    let limited = Service::embedded(&["--horizon-days", "366"]).await;
    assert_eq!(fields(&limited.post("/slots", Some(&olga), &far).await), ["starts"]);
    limited.slot(24 * 364).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_title_may_have_invisible_characters_or_grow_in_nfc() {
    let (redis, database) = (RedisServer::start(), database());
    let service = Service::served(&redis.url(), &database, &[]).await;
    let olga = token(Role::Organiser);
    let grows = format!("\u{95b}{}", "x".repeat(99));
    for title in ["Physio\u{ad}therapy", "Yo\u{200b}ga", "\u{5d0}\u{200f}!", "\u{2800}", &grows] {
        let created = service.post("/slots", Some(&olga), &slot_called(title)).await;
        assert_eq!(created.status, 201, "{title:?}: {created:?}");
        let read = service.get(created.header("location").expect("it has one"), None).await;
        assert_eq!(read.json()["title"], title);
    }
    let shrinks = slot_called(&"e\u{301}".repeat(100));
    let created = service.post("/slots", Some(&olga), &shrinks).await;
    assert_eq!(created.json()["title"], "\u{e9}".repeat(100));
    discard(&database).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_meets_the_rules_as_typed_or_in_nfc() {
    let service = Service::embedded(&[]).await;
    for (email, password) in [
        ("twelve-as-typed@example.org", "eleven cafe\u{301}".to_owned()),
        ("longest-as-typed@example.org", format!("\u{95b}{}c", "ab".repeat(63))),
        ("longest-in-nfc@example.org", "e\u{301}a".repeat(64)),
    ] {
        let account = credentials(email, &password);
        assert_eq!(service.post("/register", None, &account).await.status, 201, "{email}");
        assert_eq!(service.post("/login", None, &account).await.status, 200, "{email}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_spelling_does_not_reveal_whether_an_account_exists() {
    let service = Service::embedded(&["--dev"]).await;
    let hashed = "booking_passwords_hashed_total";
    for email in ["ann@example.org", "nobody@example.org"] {
        let before = service.metric(hashed).await;
        let wrong = credentials(email, "a wrong cafe\u{301} password");
        problem(&service.post("/login", None, &wrong).await, 401);
        assert_eq!(service.metric(hashed).await - before, 2.0, "{email}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_value_of_a_repeated_parameter_counts() {
    let service = Service::embedded(&["--dev"]).await;
    let page = service.get("/slots?limit=1&limit=2", None).await.json();
    assert_eq!(page["slots"].as_array().map(Vec::len), Some(2), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_value_of_a_repeated_field_counts() {
    let service = Service::embedded(&[]).await;
    let body = format!(r#"{{"email": "a@b.org", "email": "c@d.org", "password": "{PASSWORD}"}}"#);
    let request = Request::post("/register").header("content-type", "application/json");
    let request = request.body(body.into()).expect("it is a request");
    let account = service.client().await.send(request).await.expect("the request succeeds").json();
    assert_eq!(account["email"], "c@d.org", "{account}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_of_af5cf83_are_there_from_the_start_and_count() {
    let redis = RedisServer::start();
    let service = Service::start(&[], &redis.url(), "", std::process::Stdio::null()).await;
    let metrics = service.get("/metrics", None).await.body;
    let metrics = String::from_utf8_lossy(&metrics);
    let counters = ["acquired", "contended", "failed", "lost", "handed_over"];
    let buckets = [
        "0.001", "0.0025", "0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1.0", "2.5",
        "10.0", "+Inf",
    ];
    let others = ["lock_wait_seconds_sum", "lock_wait_seconds_count", "passwords_hashed_total"];
    let series = (counters.iter().map(|name| format!("locks_{name}_total")))
        .chain(buckets.map(|le| format!("lock_wait_seconds_bucket{{le=\"{le}\"}}")))
        .chain(others.map(str::to_owned));
    for name in series {
        assert!(metrics.contains(&format!("\nbooking_{name} 0\n")), "{name} is missing: {metrics}");
    }

    let (free, held) = (service.slot(24).await, service.slot(25).await);
    assert_eq!(service.book(&free, &token(Role::Guest)).await.status, 201);
    redis.cli(&["SET", &format!("booking:slot:{held}"), "another holder"]);
    problem(&service.book(&held, &token(Role::Guest)).await, 423);
    // The locks of both users and of the free slot.
    assert_eq!(service.metric("booking_locks_acquired_total").await, 3.0);
    assert_eq!(service.metric("booking_locks_contended_total").await, 1.0);
    assert_eq!(service.metric("booking_lock_wait_seconds_count").await, 1.0);
}

/// The log of a service with this secret that has served one request through a proxy.
async fn log_with(secret: &str) -> String {
    let dir = TempDir::new("log");
    let log = File::create(dir.join("log")).expect("there is room");
    let program = Path::new(env!("CARGO_BIN_EXE_booking"));
    let variables = [("REDIS_URL", ""), ("MONGODB_URI", ""), ("BOOKING_JWT_SECRET", secret)];
    let replica = Replica::start(program, &["--trust-proxy"], variables, log.into()).await;
    let mut service = Service { replica: replica.expect("the service starts") };
    let request = Request::get("/healthz").header("x-forwarded-for", "10.0.0.1");
    let request = request.body(Default::default()).expect("it is a request");
    service.client().await.send(request).await.expect("the request succeeds");
    service.replica.terminate().expect("it runs");
    service.replica.wait().await.expect("it ends");
    fs::read_to_string(dir.join("log")).expect("it is text")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_access_log_has_the_peer_beside_the_client() {
    let log = log_with(crate::service::SECRET).await;
    assert!(log.contains(r#""peer":"127.0.0.1""#), "{log}");
    assert!(log.contains(r#""client":"10.0.0.1""#), "{log}");
    assert!(!log.contains("is weak"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_of_consecutive_characters_starts_the_service_with_a_warning() {
    let secret = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJK";
    let log = log_with(secret).await;
    assert!(log.contains("BOOKING_JWT_SECRET is weak") && !log.contains(secret), "{log}");
}
