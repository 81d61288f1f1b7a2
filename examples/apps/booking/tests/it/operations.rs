//! The monitoring setup: alerts, a dashboard, and a Prometheus that scrapes the service.

mod dashboard;
mod monitor;
mod outages;

use std::path::{Path, PathBuf};
use std::process::Command;

use test_support::{MongoServer, Process, Prometheus, RedisServer, TempDir, signal, wait_until};

use self::dashboard::Dashboard;
use self::monitor::Monitor;

/// A file for operators.
fn operations(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/operations").join(file)
}

/// Two replicas with many clients, which a Prometheus watches.
struct Storm {
    monitor: Monitor,
    prometheus: Prometheus,
    process: Process,
    _dir: TempDir,
    redis: RedisServer,
}

impl Storm {
    async fn start() -> Self {
        let (redis, dir) = (RedisServer::start(), TempDir::new("storm"));
        let prometheus = Prometheus::start(&operations("alerts.yml"));
        let mut command = Command::new(env!("CARGO_BIN_EXE_booking"));
        command
            .args(["storm", "--replicas", "2", "--clients", "50", "--slots", "20"])
            .args(["--seconds", "600", "--targets"])
            .arg(prometheus.targets())
            .env("REDIS_URL", redis.url())
            .env("MONGODB_URI", MongoServer::start().uri());
        let process = Process::spawn(command, dir.path());
        let monitor = Monitor::new(prometheus.address());
        monitor.wait_for("both replicas", "sum(up) == 2").await;
        Self { monitor, prometheus, process, _dir: dir, redis }
    }

    /// Stops the storm gracefully, so that it drops its database.
    fn end(mut self) {
        signal(self.process.id(), "TERM");
        wait_until("the storm has ended", || !self.process.is_running());
        drop(self.prometheus);
    }
}

#[test]
fn alerts_pass_their_rule_tests() {
    for (what, file) in [("check", "alerts.yml"), ("test", "alerts.test.yml")] {
        let output = Command::new("promtool")
            .args([what, "rules"])
            .arg(operations(file))
            .output()
            .expect("promtool comes with prometheus");
        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
fn dashboard_has_consistent_panels_and_variables() {
    Dashboard::read().check();
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_scrapes_a_storm_and_has_data_for_each_dashboard_query() {
    let storm = Storm::start().await;
    let monitor = &storm.monitor;
    for query in Dashboard::read().queries() {
        monitor.wait_for("a response", &query).await;
    }
    let working = r#"count(cache_lock_acquisitions_total{prefix="booking:slot",outcome="acquired"} > 0) == 2"#;
    monitor.wait_for("locks of both replicas", working).await;
    assert_eq!(monitor.broken_rules().await, [""; 0]);

    storm.redis.kill();
    monitor.wait_for_alert("CacheLockServerFails").await;
    storm.end();
}
