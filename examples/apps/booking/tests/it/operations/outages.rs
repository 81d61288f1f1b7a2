//! The alerts on the series of a real program, with the times of the rules shortened.

use std::fs;
use std::future::{IntoFuture as _, pending};
use std::ops::ControlFlow;
use std::time::Duration;

use axum::{Router, routing::get};
use cache_lock::{LockGuard, LockManager, LockOptions};
use metrics_exporter_prometheus::PrometheusBuilder;
use test_support::{Prometheus, RedisServer, TempDir};
use tokio::net::TcpListener;

use super::{monitor::Monitor, operations};

/// A window needs several scrapes even on a busy machine, so a minute becomes three seconds.
fn shortened(rules: &str) -> String {
    let mut rules = rules.replace("15 * 60", "3");
    for minutes in [10, 5, 2, 1] {
        rules = rules.replace(&format!("{minutes}m"), &format!("{}s", 3 * minutes));
    }
    rules
}

fn firing(alert: &str, prefix: &str) -> String {
    format!(r#"ALERTS{{alertname="{alert}",alertstate="firing",prefix="{prefix}"}}"#)
}

async fn campaign(locks: LockManager) {
    let options = LockOptions::new().expire(Duration::from_secs(5));
    let term = async |_: &LockGuard| pending::<ControlFlow<()>>().await;
    locks.lead("leader:1", &options, term).await.expect("it keeps campaigning");
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_job_first_failure_and_waiting_candidate_raise_alerts() {
    let recorded = PrometheusBuilder::new().install_recorder().expect("no other test installs one");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let targets = format!(r#"[{{"targets": ["{}"]}}]"#, listener.local_addr().expect("it listens"));
    let metrics = Router::new().route("/metrics", get(async move || recorded.render()));
    tokio::spawn(axum::serve(listener, metrics).into_future());

    let (redis, dir) = (RedisServer::start(), TempDir::new("rules"));
    let rules = fs::read_to_string(operations("alerts.yml")).expect("the rules exist");
    fs::write(dir.join("alerts.yml"), shortened(&rules)).expect("the directory is writable");
    let prometheus = Prometheus::start(&dir.join("alerts.yml"));
    fs::write(prometheus.targets(), targets).expect("the directory is writable");
    let monitor = Monitor::new(prometheus.address());

    let locks = LockManager::connect(&redis.url()).await.expect("the server runs");
    tokio::spawn(campaign(locks.clone()));
    monitor.wait_for("the leader", r#"cache_lock_held{prefix="leader"} == 1"#).await;
    let hung = locks.lock("hung:1").await.expect("the lock is free");
    monitor.wait_for("the hung job", &firing("CacheLockHeldLong", "hung")).await;
    let of_leader = r#"max_over_time(cache_lock_oldest_hold_seconds{prefix="leader"}[1h]) == 0"#;
    monitor.wait_for("a term that does not count", of_leader).await;
    hung.release().await.expect("the server runs");
    let gauges = r#"cache_lock_held{prefix="hung"} + cache_lock_oldest_hold_seconds == 0"#;
    monitor.wait_for("the gauges to return to 0", gauges).await;

    redis.kill();
    assert!(locks.try_lock("nightly:1").await.is_err());
    monitor.wait_for("the first call", &firing("CacheLockServerFails", "nightly")).await;
    // The former leader's own alert clears while the outage lasts.
    let lasting = format!(
        "{} and on () {} unless on () {}",
        firing("CacheLockServerDown", "leader"),
        firing("CacheLockLost", "leader"),
        firing("CacheLockRenewalsFail", "leader"),
    );
    monitor.wait_for("the candidate", &lasting).await;
    assert_eq!(monitor.broken_rules().await, [""; 0]);
}
