//! Queries to a Prometheus server.

use std::net::SocketAddr;
use std::time::Duration;

use booking::client::Client;
use hyper::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;

pub(super) struct Monitor(SocketAddr);

#[derive(Deserialize)]
struct Response<T> {
    data: T,
}

#[derive(Deserialize)]
struct Found<T> {
    result: Vec<T>,
}

/// A time, and a number as text.
type Sample = (f64, String);

#[derive(Deserialize)]
struct Current {
    value: Sample,
}

#[derive(Deserialize)]
struct Groups {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    name: String,
    health: String,
    #[serde(default)]
    last_error: String,
    alerts: Vec<serde_json::Value>,
}

impl Monitor {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self(address)
    }

    /// Waits until a query returns at least one sample, and all its samples are numbers.
    pub(super) async fn wait_for(&self, what: &str, query: &str) {
        let path = format!("/api/v1/query?query={}", encoded(query));
        for _ in 0..600 {
            let found: Option<Found<Current>> = self.fetch(&path).await;
            let found = found.map_or_else(Vec::new, |found| found.result);
            let is_number = |current: &Current| number(&current.value).is_finite();
            if !found.is_empty() && found.iter().all(is_number) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("waited in vain for {what}: {query}");
    }

    /// Waits until an alert is pending or fires.
    pub(super) async fn wait_for_alert(&self, name: &str) {
        for _ in 0..600 {
            let rules = self.rules().await;
            if rules.iter().any(|rule| rule.name == name && !rule.alerts.is_empty()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("waited in vain for {name}");
    }

    /// The rules that could not be evaluated.
    pub(super) async fn broken_rules(&self) -> Vec<String> {
        let rules = self.rules().await;
        assert!(!rules.is_empty(), "it has read our rules");
        let broken = rules.into_iter().filter(|rule| rule.health == "err");
        broken.map(|rule| format!("{}: {}", rule.name, rule.last_error)).collect()
    }

    async fn rules(&self) -> Vec<Rule> {
        let found: Option<Groups> = self.fetch("/api/v1/rules").await;
        found.into_iter().flat_map(|found| found.groups).flat_map(|group| group.rules).collect()
    }

    /// `None` while it is not ready.
    async fn fetch<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        let mut client = Client::connect(self.0).await.ok()?;
        let response = client.call(Method::GET, path, None, None).await.ok()?;
        assert!(response.status != 400, "{path}: {:?}", response.body);
        serde_json::from_slice::<Response<T>>(&response.body).ok().map(|response| response.data)
    }
}

fn number(sample: &Sample) -> f64 {
    sample.1.parse().expect("it is a number")
}

/// Each byte percent-encoded, as a part of a URL.
fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
