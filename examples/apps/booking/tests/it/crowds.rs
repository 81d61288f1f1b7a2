//! Large numbers of clients must not deny service to others.

use std::sync::Arc;
use std::time::Duration;
use std::{assert_matches, net::IpAddr};

use booking::accounts;
use booking::app::{AppState, Settings};
use booking::auth::Secret;
use booking::domain::{Email, Password, Role};
use booking::error::ApiError;
use booking::limits::{Rate, Rates};
use booking::repository::LocalRepository;
use cache_lock::LockManager;
use hyper::Request;
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::service::{PASSWORD, Service, credentials, locks, problem, token};

const WRONG: &str = "another long password";

/// Logs in as a client of this address, behind a proxy that is trusted.
async fn login(service: &Service, address: &str, body: &Value) -> u16 {
    post(service, "/login", address, body).await
}

async fn post(service: &Service, path: &str, address: &str, body: &Value) -> u16 {
    let request = Request::post(path)
        .header("content-type", "application/json")
        .header("x-forwarded-for", address)
        .body(body.to_string().into());
    let response = service.client().await.send(request.expect("a request")).await;
    response.expect("the request succeeds").status.as_u16()
}

/// Fails to log in to an account from many addresses, until it is closed to strangers.
async fn exhaust(service: &Service, email: &str) {
    let wrong = credentials(email, WRONG);
    for number in 0..100 {
        if login(service, &format!("10.1.{number}.1"), &wrong).await == 429 {
            return;
        }
        login(service, &format!("10.1.{number}.1"), &wrong).await;
    }
    panic!("nobody stops it");
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_who_guess_do_not_keep_the_owner_out() {
    let service = Service::embedded(&["--dev", "--trust-proxy"]).await;
    let right = credentials("ann@example.org", PASSWORD);
    assert_eq!(login(&service, "10.0.0.1", &right).await, 200);
    assert_eq!(login(&service, "[2001:db8::1]:4711", &right).await, 200);
    exhaust(&service, "ann@example.org").await;
    let wrong = credentials("ann@example.org", WRONG);
    assert_eq!(login(&service, "10.2.0.1", &wrong).await, 429, "it is closed to strangers");
    assert_eq!(login(&service, "10.2.0.1", &right).await, 429, "whatever they guess");
    for _ in 0..20 {
        assert_eq!(login(&service, "10.0.0.1", &right).await, 200, "the owner is none");
    }
    assert_eq!(login(&service, "2001:db8::2", &right).await, 200, "nor on the other line");
    // Guesses from that network are limited too.
    for _ in 0..5 {
        assert_eq!(login(&service, "10.0.0.1", &wrong).await, 401);
    }
    assert_eq!(login(&service, "10.0.0.1", &wrong).await, 429);
    let bob = credentials("bob@example.org", PASSWORD);
    assert_eq!(login(&service, "10.2.0.1", &bob).await, 200, "other accounts are open");
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_do_not_keep_a_new_owner_out() {
    let service = Service::embedded(&["--dev", "--trust-proxy"]).await;
    let dora = credentials("dora@example.org", "a password of her own");
    assert_eq!(post(&service, "/register", "10.0.0.1", &dora).await, 201);
    exhaust(&service, "dora@example.org").await;
    assert_eq!(login(&service, "10.2.0.1", &dora).await, 429, "it is closed to strangers");
    assert_eq!(login(&service, "10.0.0.1", &dora).await, 200, "she has registered there");
}

// The paused clock stands still during a hash, so a slow machine causes no timeout in the queue.
#[tokio::test(start_paused = true)]
async fn concurrent_valid_logins_do_not_block_each_other() {
    let (state, _) = with_ann(Rates::default()).await;
    let bobs = IpAddr::from([10, 2, 0, 1]);
    let bob = Email::parse("bob@example.org").expect("an address");
    let password = Password::attempt(PASSWORD);
    accounts::register(&state, bobs, bob, password, None).await.expect("it is free");

    let office = IpAddr::from([10, 3, 0, 1]);
    let mut logins = JoinSet::new();
    for email in ["ann@example.org", "bob@example.org"].repeat(10) {
        let state = state.clone();
        let password = Password::attempt(PASSWORD);
        logins.spawn(async move { accounts::login(&state, office, email, password).await });
    }

    for outcome in logins.join_all().await {
        outcome.expect("the password is right");
    }
}

#[tokio::test]
async fn abandoned_logins_do_not_block_the_next_login() {
    let (state, home) = with_ann(Rates::default()).await;
    let login = || accounts::login(&state, home, "ann@example.org", Password::attempt(PASSWORD));
    for _ in 0..20 {
        // Dropped while its password is compared.
        assert!(futures_util::poll!(std::pin::pin!(login())).is_pending());
    }
    login().await.expect("none of them has failed");
}

/// A service, and the address from which ann has registered.
async fn with_ann(rates: Rates) -> (AppState, IpAddr) {
    let repository = Arc::new(LocalRepository::new());
    let locks = LockManager::in_memory();
    let metrics = PrometheusBuilder::new().build_recorder().handle();
    let secret = Secret::random();
    let state = AppState::new(
        repository,
        locks,
        metrics,
        &secret,
        Settings { rates, ..Settings::default() },
    )
    .await;
    let state = state.expect("it starts");
    let home = IpAddr::from([10, 0, 0, 1]);
    let email = Email::parse("ann@example.org").expect("an address");
    let password = Password::attempt(PASSWORD);
    accounts::register(&state, home, email, password, None).await.expect("it is free");
    (state, home)
}

// On one thread, so that each login waits for its turn before the next one begins.
#[tokio::test]
async fn a_login_from_a_known_network_does_not_queue_behind_a_flood() {
    const FLOOD: u8 = 80;
    let (state, home) = with_ann(Rates::default()).await;
    let bobs = IpAddr::from([10, 2, 0, 1]);
    let bob = Email::parse("bob@example.org").expect("an address");
    let password = Password::attempt(PASSWORD);
    accounts::register(&state, bobs, bob, password, None).await.expect("it is free");
    let stranger = |number| ([10, 1, 0, number].into(), format!("user{number}@example.org"), WRONG);
    // Wrong ones from many networks, and right ones from one that its account knows.
    let right = |_| (bobs, "bob@example.org".to_owned(), PASSWORD);
    let floods: [&dyn Fn(u8) -> (IpAddr, String, &'static str); 2] = [&stranger, &right];
    for flood in floods {
        let mut logins = JoinSet::new();
        let owner = (home, "ann@example.org".to_owned(), PASSWORD);
        for (address, email, password) in (0..FLOOD).map(flood).chain([owner]) {
            let state = state.clone();
            logins.spawn(async move {
                let password = Password::attempt(password);
                let outcome = accounts::login(&state, address, &email, password).await;
                outcome.is_ok() && address == home
            });
        }
        let mut before = 0;
        while !logins.join_next().await.expect("the owner logs in").expect("no login panics") {
            before += 1;
        }
        assert!(before < FLOOD / 2, "{before} others were served before the owner");
    }
}

#[tokio::test]
async fn password_spraying_is_stopped_and_valid_logins_spend_no_budget() {
    // The budget regains no attempt during the test.
    let failures_by_address = Rate::new(3, Duration::from_hours(24));
    let (state, home) = with_ann(Rates { failures_by_address, ..Rates::default() }).await;
    let login = async |address, email: &str| {
        accounts::login(&state, address, email, Password::attempt(PASSWORD)).await.map(drop)
    };
    let (bobs, bob) = (IpAddr::from([10, 3, 0, 1]), "bob@example.org");
    let (email, password) = (Email::parse(bob).expect("an address"), Password::attempt(PASSWORD));
    accounts::register(&state, bobs, email, password, None).await.expect("it is free");
    for number in 0..3 {
        login(home, "ann@example.org").await.expect("the password is right");
        let sprayed = login(home, &format!("user{number}@example.org")).await;
        assert_matches!(sprayed, Err(ApiError::WrongCredentials));
    }
    assert_matches!(login(home, bob).await, Err(ApiError::TooMany(_)));
    login(home, "ann@example.org").await.expect("her account knows the address");
    login(bobs, bob).await.expect("other addresses have their own budgets");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_with_many_connections_leaves_the_places_to_others() {
    let service = Arc::new(Service::embedded(&["--dev", "--think-ms", "3000"]).await);
    let ann = token(Role::Guest);
    let slot = service.slot(24).await;
    let mut requests = JoinSet::new();
    for _ in 0..300 {
        let (service, slot, ann) = (service.clone(), slot.clone(), ann.clone());
        requests.spawn(async move { service.book(&slot, &ann).await });
    }
    let all = requests.join_all().await;
    let booked =
        all.iter().filter(|response| [200, 201].contains(&response.status.as_u16())).count();
    let busy: Vec<_> = all.iter().filter(|response| response.status == 423).collect();
    assert!(booked >= 1 && booked + busy.len() == all.len(), "{all:?}");
    assert_eq!(problem(busy[0], 423)["type"], "/docs#busy");
    // The booking that requests the user's lock holds a place.
    let contended = service.metric(&locks("user", "contended")).await;
    assert_eq!(contended, 0.0, "they waited without one");
}

/// Opens a stream, and returns its head.
async fn stream(service: &Service, day: &str) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(service.replica.address()).await.expect("it listens");
    let head = format!("GET /page/days/{day}/events HTTP/1.1\r\nhost: x\r\n\r\n");
    stream.write_all(head.as_bytes()).await.expect("it reads");
    let mut response = vec![0; 4096];
    let count = stream.read(&mut response).await.expect("the request succeeds");
    (stream, String::from_utf8_lossy(&response[..count]).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_of_far_days_do_not_disable_updates() {
    let service = Service::embedded(&[]).await;
    let mut open = Vec::new();
    for number in 0..200 {
        let day = format!("{}-02-{:02}", 2028 + number / 28 * 100, number % 28 + 1);
        let (stream, head) = stream(&service, &day).await;
        assert!(head.starts_with("HTTP/1.1 200"), "{day}: {head}");
        open.push(stream);
    }
    let (today, head) = stream(&service, "2027-06-15").await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    // The streams of one address are limited.
    let mut refused = String::new();
    while refused.is_empty() && open.len() < 1000 {
        let (stream, head) = stream(&service, "2027-06-15").await;
        if head.starts_with("HTTP/1.1 200") {
            open.push(stream);
        } else {
            refused = head;
        }
    }
    assert!(refused.starts_with("HTTP/1.1 429"), "{refused}");
    assert!(refused.contains("retry-after"), "{refused}");
    drop((open, today));
}
