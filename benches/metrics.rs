//! Measures the cost of metrics for an uncontended lock:
//! `cargo bench --features metrics --bench metrics`.
//!
//! Two managers take turns, one with a recorder and one without, so that noise affects both
//! equally. Without the feature both do the same work, and their difference is the measurement
//! error.

use std::time::{Duration, Instant};

use cache_lock::{LockManager, LockOptions};
use metrics::with_local_recorder;
use metrics_exporter_prometheus::PrometheusBuilder;
use test_support::RedisServer;
use tokio::runtime::{Builder, Runtime};

const ROUNDS: usize = 1500;

fn main() {
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let server = RedisServer::start();
    compare(&runtime, "in memory", 300, LockManager::in_memory);
    compare(&runtime, "on Redis", 20, || {
        LockManager::builder().connect_lazy(&server.url()).expect("the URL is one")
    });
}

/// Prints the time of an acquisition and its release, without a recorder and with one.
fn compare(runtime: &Runtime, store: &str, cycles: u32, manager: impl Fn() -> LockManager) {
    let recorder = PrometheusBuilder::new().build_recorder();
    // The first lock of a prefix registers its metrics.
    let ready = || {
        let locks = manager();
        cycle(runtime, &locks, cycles);
        locks
    };
    let managers = [ready(), with_local_recorder(&recorder, ready)];
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..2 * ROUNDS {
        // Alternate which manager goes first.
        let which = (round + round / 2) % 2;
        times[which].push(cycle(runtime, &managers[which], cycles));
        recorder.handle().run_upkeep();
    }
    let [without, with] = times.map(undisturbed);
    let share = 100.0 * (with.as_secs_f64() / without.as_secs_f64() - 1.0);
    println!("{store}: {without:?} without a recorder, {with:?} with one: {share:+.1} %");
}

/// Returns the mean time of an acquisition and its release.
fn cycle(runtime: &Runtime, locks: &LockManager, cycles: u32) -> Duration {
    const OPTIONS: LockOptions = LockOptions::new().timeout(Duration::from_secs(10));
    runtime.block_on(async {
        let start = Instant::now();
        for _ in 0..cycles {
            let guard = locks.acquire_unfenced("room:42", &OPTIONS).await.expect("it is free");
            guard.release().await.expect("the store responds");
        }
        start.elapsed() / cycles
    })
}

/// Returns the 10th percentile, because other processes disturb the slower rounds.
fn undisturbed(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 10]
}
