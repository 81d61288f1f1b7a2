//! Requests of different callers that share a script.

use std::{
    assert_matches,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use cache_lock::{
    BackendErrorKind, LockError, LockGuard, LockKey, LockManager, LockOptions, ReleaseOutcome,
};
use test_support::{Direction, Fault, Proxy, RedisServer, Verdict, eventually};
use tokio::time::Instant;

use crate::common::{
    poll::poll_once,
    simulated::simulated,
    store::{PATIENT, records},
    timing::{assert_within, pttl_of},
    waiters::{wait_until_clean, wait_until_idle},
};

simulated! {
    alone:
        batch_works_with_the_minimal_rights,
        forbidden_key_fails_only_its_caller,
        bad_record_fails_only_its_caller,
        cancelled_caller_leaves_the_others_their_locks,
        batch_whose_reply_is_lost_is_taken_back_by_one_request,
        full_server_releases_and_refuses_acquisitions,
        each_caller_keeps_its_own_lease,
        fence_has_the_configured_lifetime;
}

const CALLERS: usize = 100;
const HOUR: Duration = Duration::from_hours(1);
const FOR_AN_HOUR: LockOptions = PATIENT.timeout(Duration::ZERO).expire(HOUR);

type Acquired = Result<LockGuard, LockError>;
type Call = Pin<Box<dyn Future<Output = Acquired>>>;

fn key(number: usize) -> LockKey {
    LockKey::new("batch").part(number)
}

fn cold_manager(url: &str) -> LockManager {
    LockManager::builder().connect_lazy(url).expect("it is a URL")
}

/// Queues the requests while the server is stopped. A manager that has not connected yet sends them
/// as one batch.
async fn queue(
    server: &RedisServer,
    locks: &LockManager,
    requests: impl Iterator<Item = (LockKey, LockOptions)>,
) -> Vec<Call> {
    server.stop();
    let mut calls = Vec::new();
    for (key, options) in requests {
        let locks = locks.clone();
        let mut call: Call = Box::pin(async move { locks.acquire(key, &options).await });
        assert!(poll_once(call.as_mut()).await.is_none());
        calls.push(call);
    }
    server.cont();
    calls
}

fn all_keys() -> impl Iterator<Item = (LockKey, LockOptions)> {
    (0..CALLERS).map(|number| (key(number), FOR_AN_HOUR))
}

async fn results(calls: Vec<Call>) -> Vec<Acquired> {
    let mut results = Vec::new();
    for call in calls {
        results.push(call.await);
    }

    results
}

fn kind(result: &Acquired) -> Option<BackendErrorKind> {
    match result {
        Err(LockError::Backend { source, .. }) => Some(source.kind()),
        _ => None,
    }
}

fn failed(results: &[Acquired]) -> Vec<usize> {
    (0..results.len()).filter(|place| results[*place].is_err()).collect()
}

async fn batch_works_with_the_minimal_rights() {
    let rules = "resetchannels ~batch:* +eval +evalsha +set +get +del +pttl +pexpire +time +info";
    let server = RedisServer::builder().user("app", "word", rules).start();
    let locks = cold_manager(&server.url_of_user("app"));
    let guards = results(queue(&server, &locks, all_keys()).await).await;
    assert_eq!(failed(&guards), [0; 0]);

    let stats = locks.stats();
    assert_eq!((stats.batches, stats.batched), (1, CALLERS as u64));
    assert_eq!(records(&server), CALLERS);

    drop(guards);
    wait_until_clean(&server).await;
}

async fn each_caller_keeps_its_own_lease() {
    let server = RedisServer::start();
    let locks = cold_manager(&server.url());
    let expire = |number: usize| if number.is_multiple_of(2) { HOUR } else { 10 * HOUR };
    let requests = (0..CALLERS).map(|number| (key(number), FOR_AN_HOUR.expire(expire(number))));
    let start = Instant::now();
    let guards = results(queue(&server, &locks, requests).await).await;
    assert_eq!((failed(&guards).len(), locks.stats().batches), (0, 2));

    for number in 0..CALLERS {
        let left = pttl_of(&server, key(number).as_str());
        assert_within(left, expire(number) - start.elapsed()..=expire(number));
    }
}

async fn forbidden_key_fails_only_its_caller() {
    let server = RedisServer::builder().user("app", "word", "~batch:* &* +@all").start();
    let locks = cold_manager(&server.url_of_user("app"));
    let requests = all_keys().chain([(LockKey::from("forbidden"), FOR_AN_HOUR)]);
    let results = results(queue(&server, &locks, requests).await).await;
    assert_eq!(failed(&results), [CALLERS]);
    assert_eq!(kind(&results[CALLERS]), Some(BackendErrorKind::Denied));
    assert_eq!(locks.stats().batched, CALLERS as u64 + 1);
}

async fn bad_record_fails_only_its_caller() {
    let server = RedisServer::start();
    server.cli(&["HSET", "batch:10", "not", "a lock"]);

    server.cli(&["SET", "batch:{batch:20}:fence", "not a number"]);
    server.cli(&["SET", "batch:30", "another library"]);
    let locks = cold_manager(&server.url());
    let results = results(queue(&server, &locks, all_keys()).await).await;
    assert_eq!((failed(&results), locks.stats().batches), (vec![10, 20, 30], 1));
    assert_eq!(
        [10, 20].map(|place| kind(&results[place])),
        [Some(BackendErrorKind::ForeignRecord); 2]
    );
    assert_matches!(results[30], Err(LockError::Contended { no_expiry: true, .. }));
    assert_eq!(server.cli(&["EXISTS", "batch:20"]), "0");
}

#[tokio::test]
async fn missing_replica_fails_only_the_callers_that_got_a_lock() {
    let server = RedisServer::start();
    server.cli(&["SET", "batch:0", "another library"]);
    let builder = LockManager::builder().replicas(1).attempt_timeout(Duration::from_secs(4));
    let locks = builder.connect_lazy(&server.url()).expect("it is a URL");
    let results = results(queue(&server, &locks, all_keys().take(3)).await).await;
    assert_matches!(results[0], Err(LockError::Contended { .. }), "{results:?}");
    assert_eq!((failed(&results), locks.stats().batched), (vec![0, 1, 2], 3));
}

/// A server behind a proxy that holds back all replies from the first batch on.
struct HeldReplies {
    front: Proxy,
    proxy: Arc<Proxy>,
    /// The number of keys of each script, from that batch on.
    scripts: Arc<Mutex<Vec<usize>>>,
}

impl HeldReplies {
    async fn before(server: &RedisServer) -> Self {
        // Load the script.
        let other = cold_manager(&server.url());
        results(queue(server, &other, all_keys()).await).await;
        wait_until_clean(server).await;
        let (proxy, scripts) =
            (Arc::new(Proxy::start(server.port())), Arc::<Mutex<Vec<_>>>::default());
        let (holder, seen) = (Arc::clone(&proxy), Arc::clone(&scripts));
        let front = Proxy::with_rule(proxy.port(), move |command, _| {
            let keys = command.get(2).filter(|_| command[0].starts_with("EVAL"));
            if let Some(keys) = keys.and_then(|keys| keys.parse().ok()).filter(|keys| *keys > 0) {
                let mut seen = seen.lock().expect("no panic");
                if seen.is_empty() {
                    holder.set(Direction::Replies, Fault::Hold);
                }
                seen.push(keys);
            }
            Verdict::Pass
        });
        Self { front, proxy, scripts }
    }
}

async fn cancelled_caller_leaves_the_others_their_locks() {
    let server = RedisServer::start();
    let held = HeldReplies::before(&server).await;
    let locks = cold_manager(&server.url_through(held.front.port()));
    let mut calls = queue(&server, &locks, all_keys()).await;
    eventually("the batch was executed", || records(&server) == CALLERS).await;

    drop(calls.remove(7));
    held.proxy.pass();
    let guards = results(calls).await;
    assert_eq!(failed(&guards), [0; 0]);
    eventually("its lock is released", || server.cli(&["EXISTS", "batch:7"]) == "0").await;
    assert_eq!(records(&server), CALLERS - 1);
}

async fn batch_whose_reply_is_lost_is_taken_back_by_one_request() {
    let server = RedisServer::start();
    let held = HeldReplies::before(&server).await;

    // The first key is held by someone else, so its record cannot show that the batch has arrived.
    server.cli(&["SET", "batch:0", "another library"]);
    let locks = cold_manager(&server.url_through(held.front.port()));
    let calls = queue(&server, &locks, all_keys()).await;
    eventually("the batch was executed", || records(&server) == CALLERS).await;

    drop(calls);
    held.proxy.cut();
    held.proxy.pass();
    wait_until_idle(&locks).await;
    assert_eq!(records(&server), 1);
    assert_eq!(*held.scripts.lock().expect("no panic"), [3 * CALLERS, 2 * CALLERS]);
}

async fn full_server_releases_and_refuses_acquisitions() {
    let server = RedisServer::start();
    let locks = cold_manager(&server.url());
    let guards = results(queue(&server, &locks, all_keys()).await).await;

    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    // Releases and acquisitions are queued alternately, so a script that mixed them would write
    // after its first DEL.
    server.stop();
    let mut releases = Vec::new();
    let mut calls = Vec::new();

    for (number, guard) in guards.into_iter().enumerate() {
        let locks = locks.clone();
        let mut call: Call =
            Box::pin(async move { locks.acquire(key(CALLERS + number), &FOR_AN_HOUR).await });
        let mut release = Box::pin(guard.expect("it is free").release());
        assert!(
            poll_once(release.as_mut()).await.is_none() && poll_once(call.as_mut()).await.is_none()
        );
        releases.push(release);
        calls.push(call);
    }

    server.cont();
    for release in releases {
        assert_eq!(release.await.expect("it is accepted"), ReleaseOutcome::Released);
    }

    let mut refused = results(calls).await;
    let other = cold_manager(&server.url());
    refused.extend(results(queue(&server, &other, all_keys()).await).await);
    assert!(refused.iter().all(|result| kind(result) == Some(BackendErrorKind::OutOfMemory)));
    assert_eq!((records(&server), other.stats().batches), (0, 1));
}

async fn fence_has_the_configured_lifetime() {
    let server = RedisServer::start();
    let builder = LockManager::builder().fence_lifetime(HOUR);
    let locks = builder.connect_lazy(&server.url()).expect("it is a URL");
    let start = Instant::now();
    let _batch = results(queue(&server, &locks, all_keys()).await).await;
    let _alone = locks.acquire(key(200), &FOR_AN_HOUR).await.expect("it is free");
    let _set = locks.acquire_all([201, 202].map(key), &FOR_AN_HOUR).await.expect("they are free");

    server.cli(&["SET", "batch:203", "another library", "EX", "3600"]);
    locks.force_release(key(203)).await.expect("it is held");

    for number in [0, 200, 201, 203] {
        let left = pttl_of(&server, &format!("batch:{{batch:{number}}}:fence"));
        assert_within(left, HOUR - start.elapsed()..=HOUR);
    }

    let refused = LockManager::builder().fence_lifetime(Duration::ZERO).connect_lazy(&server.url());
    assert_matches!(refused, Err(LockError::InvalidOption { option: "fence_lifetime", .. }));
}
