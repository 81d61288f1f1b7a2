//! A running service, and helpers to call it.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::Duration;

use booking::auth::{Secret, Tokens};
use booking::client::{Client, Response};
use booking::clock::Clock;
use booking::domain::{Day, Role, UserId};
use booking::replica::Replica;
use booking::repository::MongoRepository;
use example_support::mongodb_at;
use hyper::Method;
use serde_json::{Value, json};
use test_support::{MongoServer, RedisServer, TempDir};
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, Time};

/// The secret of all services under test, so that tests can make tokens.
pub(crate) const SECRET: &str = "7f3a9c1e5b8d2046f1e0a4c87b6d93525ce8";

/// The password of all users.
pub(crate) const PASSWORD: &str = "correct horse battery";

/// The metric that counts the slots whose booking has begun.
pub(crate) const SECTIONS: &str = r#"cache_lock_wait_seconds_count{prefix="booking:slot"}"#;

/// The metric that counts the acquisitions of slots or users with this outcome.
pub(crate) fn locks(what: &str, outcome: &str) -> String {
    format!(r#"cache_lock_acquisitions_total{{prefix="booking:{what}",outcome="{outcome}"}}"#)
}

/// The variable that overrides the fixed start time of each service under test.
/// `scripts/test-hours.sh` sets it.
const TEST_NOW: &str = "BOOKING_TEST_NOW";
pub(crate) static NOW: LazyLock<String> =
    LazyLock::new(|| std::env::var(TEST_NOW).unwrap_or_else(|_| "2027-06-15T12:00:00Z".to_owned()));

/// When all services under test begin.
pub(crate) fn now() -> OffsetDateTime {
    OffsetDateTime::parse(&NOW, &Rfc3339).expect("it is a time")
}

/// A process of the service.
pub(crate) struct Service {
    pub(crate) replica: Replica,
}

impl Service {
    /// A service inside one process.
    pub(crate) async fn embedded(arguments: &[&str]) -> Self {
        Self::start(arguments, "", "", Stdio::null()).await
    }

    /// A service on servers, in a database of its own.
    pub(crate) async fn served(redis: &str, database: &str, arguments: &[&str]) -> Self {
        let arguments = [&["--database", database], arguments].concat();
        let mongodb = MongoServer::start();

        let directory = TempDir::new("booking");
        let log = directory.path().join("stderr");
        let stderr = File::create(&log).expect("the directory is writable");

        let service = Self::try_start(&NOW, &arguments, redis, mongodb.uri(), stderr.into()).await;
        service.unwrap_or_else(|error| panic!("{error}: {:?}", fs::read_to_string(&log)))
    }

    pub(crate) async fn start(
        arguments: &[&str],
        redis: &str,
        mongodb: &str,
        stderr: Stdio,
    ) -> Self {
        Self::start_at(&NOW, arguments, redis, mongodb, stderr).await
    }

    /// A service that begins at another time than all others.
    pub(crate) async fn start_at(
        now: &str,
        arguments: &[&str],
        redis: &str,
        mongodb: &str,
        stderr: Stdio,
    ) -> Self {
        Self::try_start(now, arguments, redis, mongodb, stderr).await.expect("the service starts")
    }

    async fn try_start(
        now: &str,
        arguments: &[&str],
        redis: &str,
        mongodb: &str,
        stderr: Stdio,
    ) -> io::Result<Self> {
        let program = Path::new(env!("CARGO_BIN_EXE_booking"));
        let arguments = [&["--now", now], arguments].concat();
        let variables =
            [("REDIS_URL", redis), ("MONGODB_URI", mongodb), ("BOOKING_JWT_SECRET", SECRET)];
        let replica = Replica::start(program, &arguments, variables, stderr).await?;
        Ok(Self { replica })
    }

    /// A new connection.
    pub(crate) async fn client(&self) -> Client {
        Client::connect(self.replica.address()).await.expect("it listens")
    }

    /// Sends a request on a new connection.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        token: Option<&str>,
        body: Option<&Value>,
    ) -> Response {
        let response = self.client().await.call(method, path, token, body).await;
        response.expect("the request succeeds")
    }

    pub(crate) async fn get(&self, path: &str, token: Option<&str>) -> Response {
        self.call(Method::GET, path, token, None).await
    }

    pub(crate) async fn post(&self, path: &str, token: Option<&str>, body: &Value) -> Response {
        self.call(Method::POST, path, token, Some(body)).await
    }

    pub(crate) async fn book(&self, slot: &str, token: &str) -> Response {
        self.call(Method::POST, &format!("/slots/{slot}/book"), Some(token), None).await
    }

    pub(crate) async fn cancel(&self, slot: &str, token: &str) -> Response {
        self.call(Method::DELETE, &format!("/slots/{slot}/booking"), Some(token), None).await
    }

    /// Deletes a slot.
    pub(crate) async fn delete(&self, slot: &str, token: &str) -> Response {
        self.call(Method::DELETE, &format!("/slots/{slot}"), Some(token), None).await
    }

    /// Creates a slot that starts some hours after the next midnight, and returns its id.
    pub(crate) async fn slot(&self, hours: i64) -> String {
        let response = self.post("/slots", Some(&token(Role::Organiser)), &slot_in(hours)).await;
        assert_eq!(response.status, 201, "{response:?}");
        response.json()["id"].as_str().expect("it has an id").to_owned()
    }

    /// The value of a line of `/metrics`.
    pub(crate) async fn metric(&self, name: &str) -> f64 {
        let text = self.get("/metrics", None).await.body;
        let text = String::from_utf8(text.to_vec()).expect("it is text");
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.map_or(0.0, |number| number.parse().expect("it is a number"))
    }

    /// Waits until a metric reaches `at_least`.
    pub(crate) async fn wait_for_metric(&self, name: &str, at_least: f64) {
        for _ in 0..6000 {
            if self.metric(name).await >= at_least {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("waited in vain for {name} to be {at_least}");
    }
}

/// The request body for a slot that starts `hours` after the next midnight. Counting from midnight
/// keeps slots on the same day, whatever the current time.
pub(crate) fn slot_in(hours: i64) -> Value {
    let time = |hours| {
        let midnight = Day::of(now()).next().date().with_time(Time::MIDNIGHT).assume_utc();
        let time = midnight + time::Duration::hours(hours);
        time.format(&Rfc3339).expect("it is a time")
    };
    json!({ "title": "Yoga", "starts": time(hours), "ends": time(hours + 1) })
}

/// A token of a new user.
pub(crate) fn token(role: Role) -> String {
    let tokens = tokens(Duration::from_mins(10));
    tokens.issue(UserId::random(), role).expect("it signs").text
}

/// Like `token`, for a service whose clock starts at `time`.
pub(crate) fn token_at(time: &str, role: Role) -> String {
    let time = OffsetDateTime::parse(time, &Rfc3339).expect("it is a time");
    let tokens = tokens_at(time, Duration::from_mins(10));
    tokens.issue(UserId::random(), role).expect("it signs").text
}

/// An issuer of tokens that the services accept, which last for `lifetime` after [`now`].
pub(crate) fn tokens(lifetime: Duration) -> Tokens {
    tokens_at(now(), lifetime)
}

fn tokens_at(time: OffsetDateTime, lifetime: Duration) -> Tokens {
    let secret = Secret::new(SECRET).expect("it is strong");
    Tokens::new(&secret, lifetime, Clock::set_to(time)).expect("it is a secret")
}

pub(crate) fn credentials(email: &str, password: &str) -> Value {
    json!({ "email": email, "password": password })
}

/// A database that no other test uses.
pub(crate) fn database() -> String {
    format!("booking_test_{}", uuid::Uuid::new_v4().simple())
}

/// The repository of the services on `database`.
pub(crate) async fn repository(database: &str) -> MongoRepository {
    let url = MongoServer::start().uri().to_owned().into();
    let mongodb = mongodb_at(&url).await.expect("it is reachable");
    MongoRepository::open(mongodb.database(database)).await.expect("the request succeeds")
}

/// Removes a database.
pub(crate) async fn discard(database: &str) {
    repository(database).await.discard().await.expect("it goes");
}

/// What is in Redis besides fences, which stay for a day.
pub(crate) fn locks_in(redis: &RedisServer) -> Vec<String> {
    let keys = redis.cli(&["KEYS", "*"]);
    keys.lines().filter(|key| !key.ends_with(":fence")).map(str::to_owned).collect()
}

/// Asserts that a response is a problem with `status`, and returns its body.
pub(crate) fn problem(response: &Response, status: u16) -> Value {
    assert_eq!(response.status, status, "{response:?}");
    assert_eq!(response.header("content-type"), Some("application/problem+json"), "{response:?}");
    let problem = response.json();
    assert_eq!(problem["status"], status, "{problem}");
    for member in ["type", "title", "detail"] {
        assert!(problem[member].as_str().is_some_and(|text| !text.is_empty()), "{problem}");
    }
    problem
}

/// The fields that a 400 names.
pub(crate) fn fields(response: &Response) -> Vec<String> {
    let problem = problem(response, 400);
    let errors = problem["errors"].as_array().cloned().unwrap_or_default();
    let field = |error: &Value| error["field"].as_str().unwrap_or_default().to_owned();
    errors.iter().map(field).collect()
}
