//! Metrics: the recorder has the right values after a known sequence, and gauges are right however
//! calls end.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use cache_lock::{LockError, LockManager, LockOptions, LockStats, LostReason, SingleFlight};
use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    set_default_local_recorder,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use test_support::{RedisServer, eventually};
use tokio::time::{Instant, sleep};

use crate::common::{
    poll::assert_pending,
    simulated::{ms, simulated},
    store::{PATIENT, SHORT, SHORT_LEASE, TestStore, on_each_store, release},
    timing::{ATTEMPT, validity},
};

on_each_store!(
    cancelled_waiter_leaves_the_gauge,
    groups_count_with_their_items,
        exact_keys_leave_the_labels_to_other_prefixes,
    shutdown_leaves_no_waiter_and_counts_lost_locks,
    label_values_are_bounded;
    without_quorum:
    shares_count_by_their_kind,
);

simulated! {
    each_store:
        calls_count_by_their_outcomes,
        set_counts_as_one_call,
        waiters_and_hand_overs_count,
        section_that_a_shutdown_has_ended_counts_once,
        renewals_count_by_their_outcomes;
    alone:
        requests_and_connections_leave_their_gauges,
        retained_leases_count_as_in_the_statistics,
        failed_sets_and_adoptions_count;
}

/// A real recorder, which each test installs for its own thread only.
fn recorder() -> PrometheusRecorder {
    PrometheusBuilder::new().build_recorder()
}

/// All nonzero values, by Prometheus name and labels. For a histogram, the value is its sample
/// count.
fn numbers(recorder: &PrometheusRecorder) -> BTreeMap<String, f64> {
    let text = recorder.handle().render();
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let numbers = samples.filter_map(|line| {
        let (name, number) = line.rsplit_once(' ')?;
        Some((name.replace('"', ""), number.parse().expect("it is a number")))
    });
    // The gauges of held locks are sampled, so their values depend on the time. The tests of the
    // alerts check them.
    let is_counted = |name: &str| {
        !["_seconds_sum", "quantile", "_held", "_oldest"].iter().any(|part| name.contains(part))
    };
    numbers.filter(|(name, number)| *number != 0.0 && is_counted(name)).collect()
}

/// The value of a metric, or zero if it is absent.
fn number(recorder: &PrometheusRecorder, name: &str) -> f64 {
    numbers(recorder).get(name).copied().unwrap_or_default()
}

const WAITERS: &str = "cache_lock_waiters{prefix=job}";

async fn calls_count_by_their_outcomes(store: TestStore) {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;

    let guard = locks.acquire("job:1", &PATIENT).await.expect("it is free");
    let soon = LockOptions::new().timeout(ms(10));
    let error = locks.acquire("job:1", &soon).await.expect_err("it is held");
    assert!(error.is_contended(), "{error}");
    assert!(locks.try_acquire("job:1", &PATIENT).await.expect("no failure").is_none());

    release(guard).await;
    let guard = locks.acquire("job:2", &SHORT_LEASE).await.expect("it is free");
    sleep(validity(SHORT)).await;
    assert!(guard.is_lost());
    drop(guard);

    let expected = [
        ("cache_lock_acquisitions_total{prefix=job,outcome=acquired}", 2.0),
        ("cache_lock_acquisitions_total{prefix=job,outcome=contended}", 1.0),
        ("cache_lock_acquisitions_total{prefix=job,outcome=skipped}", 1.0),
        ("cache_lock_hold_seconds_count{prefix=job}", 2.0),
        ("cache_lock_lost_total{prefix=job,reason=expired}", 1.0),
        ("cache_lock_wait_seconds_count{prefix=job}", 2.0),
    ];
    let numbers = numbers(&recorder);
    let of_locks = numbers.iter().map(|(name, number)| (name.as_str(), *number));
    let of_locks = of_locks.filter(|(name, _)| name.contains("prefix=")).collect::<Vec<_>>();
    assert_eq!(of_locks, expected);
}

async fn section_that_a_shutdown_has_ended_counts_once(store: TestStore) {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;

    let guard = locks.acquire("job:1", &PATIENT).await.expect("it is free");
    let mut parked = Box::pin(locks.run("job:2", &PATIENT, async |_| pending::<()>().await));
    tokio::time::timeout(ms(100), &mut parked).await.expect_err("it never ends");

    locks.shutdown().await;
    guard.release().await.expect("it sends nothing");
    drop(parked);
    assert_eq!(number(&recorder, "cache_lock_hold_seconds_count{prefix=job}"), 2.0);
}

#[tokio::test]
async fn failed_invalidations_count() {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let store = cache_lock::MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("it is valid");

    store.fail();
    let recorded = SingleFlight::new().lock(PATIENT.timeout(Duration::ZERO)).record(SHORT);
    locks.invalidate("job:1", &recorded).await.expect_err("it is down");
    assert_eq!(number(&recorder, "cache_lock_failed_requests_total{prefix=job}"), 1.0);
}

#[tokio::test]
async fn callers_behind_a_flight_count_as_waiters_unless_it_is_local() {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = LockManager::in_memory();
    let compute = async || pending::<Result<(), LockError>>().await;

    let local = SingleFlight::new().lock(PATIENT).local();
    let mut calls = [(); 3].map(|()| Box::pin(locks.single_flight("job:1", &local, compute)));
    calls.iter_mut().for_each(assert_pending);
    assert_eq!(number(&recorder, WAITERS), 0.0);

    let locked = SingleFlight::new().lock(PATIENT);
    let mut calls = [(); 3].map(|()| Box::pin(locks.single_flight("job:2", &locked, compute)));
    calls.iter_mut().for_each(assert_pending);
    assert_eq!(number(&recorder, WAITERS), 2.0);

    let hurried = SingleFlight::new().lock(LockOptions::new().timeout(ms(1)));
    locks.single_flight("job:2", &hurried, compute).await.expect_err("the leader never ends");
    assert_eq!(number(&recorder, WAITERS), 2.0);

    drop(calls);
    assert_eq!(number(&recorder, WAITERS), 0.0);
    assert!(!numbers(&recorder).keys().any(|name| name.contains("outcome=contended")));
}

#[tokio::test]
async fn label_escapes_the_control_characters_of_a_prefix() {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);

    let locks = LockManager::in_memory();
    let _held = locks.lock("a\u{1b}b:1").await.expect("it is free");

    let text = recorder.handle().render();
    assert!(text.contains("u{1b}b") && !text.contains('\u{1b}'), "{text}");
}

#[tokio::test]
async fn key_without_a_colon_is_no_label_unless_it_was_declared() {
    #[cache_lock::cache_lock(prefix = "nightly")]
    async fn nightly() -> Result<(), LockError> {
        Ok(())
    }

    #[cache_lock::cache_lock(exact_key = address)]
    async fn mail(address: &str) -> Result<(), LockError> {
        Ok(())
    }

    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let builder = LockManager::builder().options_for("scheduler", LockOptions::new());
    let locks = builder.in_memory(cache_lock::MemoryStore::new()).expect("the settings are valid");

    locks.scope(nightly()).await.expect("it is free");
    locks.scope(mail("ann@example.com")).await.expect("it is free");
    for key in ["bob@example.com", "scheduler"] {
        drop(locks.lock(key).await.expect("it is free"));
    }

    let acquired = ["nightly", "scheduler", "other"].map(|prefix| {
        let name = format!("cache_lock_acquisitions_total{{prefix={prefix},outcome=acquired}}");
        number(&recorder, &name)
    });
    assert_eq!(acquired, [1.0, 1.0, 2.0]);
    assert!(!recorder.handle().render().contains("example.com"));
}

/// A nightly job reads its record first, so in an outage it sends no other request.
#[test]
fn failed_reads_count_as_failed_requests_in_each_minute() {
    const FAILED: &str = "cache_lock_failed_requests_total{prefix=job}";

    for fail in [RedisServer::kill, RedisServer::stop] {
        crate::common::simulated::simulate(async {
            let recorder = recorder();
            let _local = set_default_local_recorder(&recorder);
            let server = RedisServer::start();
            let locks = LockManager::connect(&server.url()).await.expect("it runs");
            let day = ms(86_400_000);
            let nightly = SingleFlight::new().lock(PATIENT.timeout(day)).record(day);

            fail(&server);
            tokio::spawn(async move {
                locks.single_flight("job:1", &nightly, async || Ok::<_, ()>(1)).await
            });

            for _ in 0..3 {
                let before = number(&recorder, FAILED);
                sleep(ms(60_000)).await;
                assert!(number(&recorder, FAILED) > before);
            }
        });
    }
}

async fn set_counts_as_one_call(store: TestStore) {
    let holder = store.manager().await;
    let last = holder.acquire("job:3", &PATIENT).await.expect("it is free");

    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;
    let keys = ["job:1", "job:2", "job:3"];
    let calls = |outcome| {
        number(&recorder, &format!("cache_lock_acquisitions_total{{prefix=job,outcome={outcome}}}"))
    };

    locks.acquire_all(keys, &PATIENT.timeout(ms(100))).await.expect_err("the last one is held");
    assert_eq!((calls("acquired"), calls("contended")), (0.0, 1.0));
    assert_eq!((locks.stats().acquired, locks.stats().contended), (2, 1));

    release(last).await;
    drop(locks.acquire_all(keys, &PATIENT).await.expect("they are free"));
    assert_eq!((calls("acquired"), calls("contended")), (1.0, 1.0));
    assert_eq!(number(&recorder, "cache_lock_wait_seconds_count{prefix=job}"), 1.0);
    assert_eq!(locks.stats().acquired, 5);
}

async fn waiters_and_hand_overs_count(store: TestStore) {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;

    let guard = locks.acquire_unfenced("job:1", &PATIENT).await.expect("it is free");
    let second = locks.acquire_unfenced("job:1", &PATIENT);
    // The second caller is polled first.
    let (second, waiters) = tokio::join!(second, async {
        let waiters = number(&recorder, WAITERS);
        drop(guard);
        waiters
    });
    drop(second.expect("its turn has come"));
    assert_eq!(waiters, 1.0);

    let numbers = numbers(&recorder);
    assert_eq!(numbers.get(WAITERS), None);
    assert_eq!(numbers.get("cache_lock_handed_over_total{prefix=job}"), Some(&1.0));
    assert_eq!(locks.stats().handed_over, 1);
}

async fn shares_count_by_their_kind(store: TestStore) {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;
    let shares = |kind| number(&recorder, &format!("cache_lock_shares{{prefix=job,kind={kind}}}"));
    let held = [
        locks.acquire_read("job:1", &PATIENT).await,
        locks.acquire_read("job:1", &PATIENT).await,
        locks.acquire_permit("job:2", 8, &PATIENT).await,
    ];
    assert_eq!((shares("read"), shares("permit")), (2.0, 1.0));
    drop(held);
    assert_eq!((shares("read"), shares("permit")), (0.0, 0.0));
}

async fn groups_count_with_their_items(store: TestStore) {
    #[cache_lock::cache_lock(prefix = "job", combine = items)]
    async fn run(items: Vec<u8>) -> Result<Vec<u8>, LockError> {
        if items == [0] { Ok(Vec::new()) } else { Ok(items) }
    }

    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;
    for items in [vec![1, 2], vec![3]] {
        locks.scope(run(items)).await.expect("it is free");
    }
    assert_eq!(number(&recorder, "cache_lock_groups_total{prefix=job}"), 2.0);
    assert_eq!(number(&recorder, "cache_lock_group_items_total{prefix=job}"), 3.0);

    locks.scope(run(vec![0])).await.expect_err("a result is missing");
    assert_eq!(number(&recorder, "cache_lock_failed_groups_total{prefix=job}"), 1.0);
}

async fn exact_keys_leave_the_labels_to_other_prefixes(store: TestStore) {
    #[cache_lock::cache_lock(exact_key = format!("JOB_{id}:run"))]
    async fn run(id: u32) -> Result<(), LockError> {
        Ok(())
    }

    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;
    for id in 0..120 {
        locks.scope(run(id)).await.expect("it is free");
    }
    drop(locks.lock("room:1").await.expect("it is free"));

    let acquired =
        |prefix| format!("cache_lock_acquisitions_total{{prefix={prefix},outcome=acquired}}");
    assert_eq!(number(&recorder, &acquired("room")), 1.0);
    assert_eq!(number(&recorder, &acquired("other")), 100.0);
}

async fn cancelled_waiter_leaves_the_gauge(store: TestStore) {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;
    let _guard = locks.acquire("job:1", &PATIENT).await.expect("it is free");
    let mut waiting = Box::pin(locks.acquire("job:1", &PATIENT));
    assert_pending(&mut waiting);
    assert_eq!(number(&recorder, WAITERS), 1.0);
    drop(waiting);
    assert_eq!(number(&recorder, WAITERS), 0.0);
}

async fn shutdown_leaves_no_waiter_and_counts_lost_locks(store: TestStore) {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;
    let guard = locks.acquire("job:1", &PATIENT).await.expect("it is free");
    let waiting = locks.acquire("job:1", &PATIENT);
    let held = async {
        assert_eq!(guard.lost().await, LostReason::ShutDown);
        drop(guard);
    };
    let (waiting, (), ()) = tokio::join!(waiting, held, locks.shutdown());
    waiting.expect_err("the manager has ended");
    let numbers = numbers(&recorder);
    assert_eq!(numbers.get(WAITERS), None);
    assert_eq!(numbers.get("cache_lock_lost_total{prefix=job,reason=shut_down}"), Some(&1.0));
}

async fn renewals_count_by_their_outcomes(store: TestStore) {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;
    let lease = PATIENT.expire(ms(600));
    let guard = locks.acquire("job:1", &lease).await.expect("it is free");
    let count = |outcome| {
        number(&recorder, &format!("cache_lock_renewals_total{{prefix=job,outcome={outcome}}}"))
    };

    // A renewal is due after a third of the lease.
    sleep(ms(300)).await;
    assert_eq!((count("renewed"), count("failed")), (1.0, 0.0));

    match &store {
        TestStore::Memory(memory) => memory.fail(),
        TestStore::Redis(server) => server.kill(),
        TestStore::Quorum(servers) => servers.iter().for_each(RedisServer::kill),
        TestStore::Cluster(cluster) => cluster.nodes().iter().for_each(RedisServer::kill),
    }

    guard.lost().await;
    assert_eq!(count("renewed"), 1.0);
    assert!(count("failed") > 0.0);
}

async fn label_values_are_bounded(store: TestStore) {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let locks = store.manager().await;
    for number in 0..200 {
        let key = format!("job-{number}:1");
        release(locks.acquire(key, &PATIENT).await.expect("it is free")).await;
    }
    let numbers = numbers(&recorder);
    let acquired = |prefix| {
        numbers.get(&format!("cache_lock_acquisitions_total{{prefix={prefix},outcome=acquired}}"))
    };
    assert_eq!((acquired("job-0"), acquired("job-99")), (Some(&1.0), Some(&1.0)));
    assert_eq!((acquired("job-100"), acquired("other")), (None, Some(&100.0)));
}

async fn requests_and_connections_leave_their_gauges() {
    const CALLS: usize = 1000;
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    release(locks.acquire("job:0", &PATIENT).await.expect("it is free")).await;
    let of = |what: &str| number(&recorder, &format!("cache_lock_{what}"));
    assert!(of("connections") >= 1.0);

    server.stop();
    let call = |id: usize| Box::pin(locks.acquire(format!("job:{id}"), &PATIENT));
    let mut calls: Vec<_> = (0..CALLS).map(call).collect();
    for call in &mut calls {
        assert_pending(call);
    }

    let in_flight = of("requests_in_flight");
    let in_backlog = of("requests_in_backlog");
    assert!(in_flight > 0.0 && in_backlog > 0.0, "{in_flight} and {in_backlog}");
    assert_eq!(in_flight + in_backlog, CALLS as f64);

    drop(calls);
    server.cont();
    eventually("all are answered or taken back", || {
        of("requests_in_flight") == 0.0 && of("requests_in_backlog") == 0.0
    })
    .await;

    locks.shutdown().await;
    drop(locks);
    eventually("the connections are closed", || of("connections") == 0.0).await;
}

/// Covers the metrics that need another process, or a second acquisition of a key.
async fn retained_leases_count_as_in_the_statistics() {
    const RETAINED: LockOptions = PATIENT.retain(Duration::from_secs(1));
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let server = RedisServer::start();
    let here = LockManager::connect(&server.url()).await.expect("it runs");
    let there = LockManager::connect(&server.url()).await.expect("it runs");
    assert!(here.receives_pushes().await.expect("it runs"));

    for _ in 0..10 {
        release(here.acquire("job:1", &RETAINED).await.expect("it gets its turn")).await;
    }
    release(there.acquire("job:1", &PATIENT).await.expect("it gets its turn")).await;
    assert!(here.stats().reused > 0);
    assert_eq!(here.stats().demanded, 1);

    let stats = [here.stats(), there.stats()];
    let numbers = numbers(&recorder);
    let of = |name: &str| numbers.get(&format!("cache_lock_{name}_total{{prefix=job}}")).copied();
    let sum = |count: fn(&LockStats) -> u64| Some(stats.iter().map(count).sum::<u64>() as f64);
    assert_eq!(of("retained"), sum(|stats| stats.retained));
    assert_eq!(of("reused"), sum(|stats| stats.reused));
    assert_eq!(of("demanded"), sum(|stats| stats.demanded));
}

#[tokio::test]
async fn failed_calls_count() {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    // This call registers the prefix. A failure could do so on the manager's thread, which does not
    // have the test's recorder.
    release(locks.acquire("job:1", &PATIENT).await.expect("it is free")).await;
    server.kill();
    locks.try_acquire("job:1", &LockOptions::new()).await.expect_err("there is no server");
    assert_eq!(number(&recorder, "cache_lock_acquisitions_total{prefix=job,outcome=failed}"), 1.0);
}

/// Sets and adoptions have their own kinds of request.
async fn failed_sets_and_adoptions_count() {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let guard = locks.acquire("job:1", &PATIENT).await.expect("it is free");
    let ticket = guard.into_ticket().await.expect("it is held");
    let failed = || number(&recorder, "cache_lock_acquisitions_total{prefix=job,outcome=failed}");

    let start = Instant::now();
    server.stop();
    let soon = LockOptions::new().timeout(Duration::ZERO);
    locks.acquire_all(["job:2", "job:3"], &soon).await.expect_err("the server is silent");
    assert_eq!(failed(), 1.0);
    assert_eq!(start.elapsed(), ATTEMPT);

    locks.adopt(&ticket, &soon).await.expect_err("the server is silent");
    assert_eq!(failed(), 2.0);
    assert_eq!(start.elapsed(), ATTEMPT + ATTEMPT * 9 / 10, "it gets no new connection");

    server.cont();
}

/// The page is the only list of the metrics.
#[tokio::test]
async fn page_has_each_metric() {
    let recorder = recorder();
    let _local = set_default_local_recorder(&recorder);
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    release(locks.acquire("job:1", &PATIENT).await.expect("it is free")).await;
    let text = recorder.handle().render();
    let names = |start| {
        let lines = text.lines().filter_map(move |line| line.strip_prefix(start));
        lines.filter_map(|line| line.split(' ').next()).collect::<BTreeSet<_>>()
    };
    let recorded = names("# TYPE ");
    assert_eq!(recorded, names("# HELP "), "each has its description");
    let page = include_str!("../../../docs/metrics.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `cache_lock_")?.split_once('`'));
    let listed: Vec<_> = rows.map(|(name, _)| format!("cache_lock_{name}")).collect();
    assert_eq!(recorded, listed.iter().map(String::as_str).collect());
}

/// A faulty user recorder, which panics.
struct Panicking;

impl Recorder for Panicking {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {
        panic!("in the recorder");
    }

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        panic!("in the recorder");
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        panic!("in the recorder");
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        panic!("in the recorder");
    }
}

#[tokio::test]
async fn locking_works_if_recorder_panics() {
    let _local = set_default_local_recorder(&Panicking);
    let locks = LockManager::in_memory();
    release(locks.acquire("job:1", &PATIENT).await.expect("it is free")).await;
    assert_eq!(locks.stats().acquired, 1);
}
