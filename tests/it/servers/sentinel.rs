//! Sentinel: locks keep working when another server becomes the primary.

use std::time::Duration;

use cache_lock::{
    BackendErrorKind, LockError, LockManager, LockManagerBuilder, LockOptions, ReleaseOutcome,
};
use test_support::{Fault, Proxy, RedisServer, ReplicatedRedis, wait_until};

use crate::common::{
    store::{guarded, release, release_best_effort},
    waiters::wait_until_listed,
};

/// Longer than a failover takes on a busy machine: no lease runs out, and no wait ends.
const OUTLASTS_FAILOVER: LockOptions =
    LockOptions::new().expire(Duration::from_mins(10)).timeout(Duration::from_mins(5));

/// How a primary is replaced.
#[derive(Clone, Copy)]
enum Failover {
    ByCommand,
    AfterKill,
    /// The primary is frozen for a while, and then resumes as if it were still the primary.
    AfterStop,
}

impl Failover {
    fn happen(self, redis: &ReplicatedRedis) {
        let old = redis.primary();
        match self {
            Self::ByCommand => return redis.fail_over(),
            Self::AfterKill => old.kill(),
            Self::AfterStop => old.stop(),
        }
        redis.wait_until_moved(old.port());
        if matches!(self, Self::AfterStop) {
            old.cont();
        }
    }
}

async fn connect(redis: &ReplicatedRedis) -> LockManager {
    LockManager::connect(&redis.url()).await.expect("the sentinels name the primary")
}

fn wait_until_replicated(redis: &ReplicatedRedis, key: &str) {
    wait_until("the replicas have the record", || {
        redis.servers().iter().all(|server| server.cli(&["EXISTS", key]) == "1")
    });
}

async fn locks_move(failover: Failover) {
    let redis = ReplicatedRedis::start();
    let (locks, other) = (connect(&redis).await, connect(&redis).await);
    let guard = locks.acquire("room", &OUTLASTS_FAILOVER).await.expect("it is free");
    let waiter = tokio::spawn(async move { other.acquire("room", &OUTLASTS_FAILOVER).await });
    wait_until_listed(redis.primary(), 1).await;
    wait_until_replicated(&redis, "room");
    wait_until_replicated(&redis, "room:{room}:waiting");

    failover.happen(&redis);
    let primary = redis.primary();
    // The old primary grants locks until the manager has learnt of the failover.
    while primary.cli(&["EXISTS", "door:{door}:fence"]) == "0" {
        release_best_effort(
            locks.acquire("door", &OUTLASTS_FAILOVER).await.expect("a primary takes it"),
        )
        .await;
    }
    for number in 0..20 {
        let key = format!("hall:{number}");
        let hall =
            locks.acquire(&*key, &OUTLASTS_FAILOVER).await.expect("the new primary takes it");
        assert_eq!(primary.cli(&["EXISTS", &key]), "1", "it lies on the new primary");
        release(hall).await;
    }
    assert!(!guard.is_lost(), "the record has survived");
    release(guard).await;
    let next = waiter.await.expect("no panic").expect("it gets its turn on the new primary");
    release(next).await;
    // Both managers, three sentinels, the other replica and this test.
    let connections = primary.cli(&["INFO", "stats"]);
    let connections = connections
        .lines()
        .find_map(|line| line.strip_prefix("total_connections_received:")?.parse::<u32>().ok());
    assert!(connections.is_some_and(|number| number < 200), "{connections:?}");
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_survive_failover_by_command() {
    guarded(locks_move(Failover::ByCommand)).await;
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_survive_killed_primary() {
    guarded(locks_move(Failover::AfterKill)).await;
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_survive_primary_that_wakes_later() {
    guarded(locks_move(Failover::AfterStop)).await;
}

/// If all replicas must confirm a lock and one does not reply, the lock cannot be acquired.
#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_counts_once_replicas_have_it() {
    let redis = ReplicatedRedis::start();
    let with = async |replicas| {
        let builder = LockManager::builder().replicas(replicas);
        builder.connect(&redis.url()).await.expect("the sentinels name the primary")
    };
    let (both, one) = (with(2).await, with(1).await);
    for number in 0..20 {
        let key = format!("room:{number}");
        let guard = both.acquire(&*key, &OUTLASTS_FAILOVER).await.expect("it is free");
        let has_it = |server: &RedisServer| server.cli(&["EXISTS", &key]) == "1";
        assert!(redis.servers().iter().all(has_it), "each server has the lock by now");
        guard.extend(Duration::from_mins(10)).await.expect("the replicas have it");
        release(guard).await;
    }

    let held = both.acquire("held", &OUTLASTS_FAILOVER).await.expect("it is free");
    let primary = redis.primary().port();
    let replica = redis.servers().iter().find(|server| server.port() != primary);
    let replica = replica.expect("there are two");
    replica.stop();
    let options = OUTLASTS_FAILOVER.timeout(Duration::from_millis(100));
    let error = guarded(both.acquire("hall", &options)).await.expect_err("one has it at most");
    assert!(error.is_retryable() && error.to_string().contains("of 2 replicas"), "{error}");
    // The record already lasts longer than this, but the replicas must still confirm it.
    let extended = held.extend(Duration::from_secs(1)).await;
    assert!(extended.is_err_and(|error| error.is_retryable()), "one has it at most");
    wait_until("the lock is given back", || redis.primary().cli(&["EXISTS", "hall"]) == "0");
    release(one.acquire("hall", &OUTLASTS_FAILOVER).await.expect("one replica responds")).await;
    replica.cont();
    release(both.acquire("hall", &OUTLASTS_FAILOVER).await.expect("both respond again")).await;
}

/// The runtime of a caller may be blocked while its lock is being confirmed: other locks are
/// renewed all the same.
#[cfg(feature = "heavy")]
#[tokio::test]
async fn blocked_caller_holds_up_no_confirmation() {
    let redis = ReplicatedRedis::start();
    let builder = LockManager::builder().replicas(1);
    let locks = builder.connect(&redis.url()).await.expect("the sentinels name the primary");
    let held = locks.acquire("held", &OUTLASTS_FAILOVER.expire(Duration::from_secs(4))).await;
    let held = held.expect("it is free");
    let primary = redis.primary();
    let replicas = redis.servers().iter().filter(|server| server.port() != primary.port());
    let replicas: Vec<_> = replicas.collect();
    replicas.iter().for_each(|replica| replica.stop());
    let mut acquiring = std::pin::pin!(locks.acquire("room", &OUTLASTS_FAILOVER));
    while primary.cli(&["EXISTS", "room"]) == "0" {
        let polled = tokio::time::timeout(Duration::from_millis(5), acquiring.as_mut()).await;
        assert!(polled.is_err(), "no replica has it");
    }
    replicas.iter().for_each(|replica| replica.cont());
    std::thread::sleep(Duration::from_secs(6));
    assert!(!held.is_lost(), "it was renewed meanwhile");
}

/// A program may start in the middle of a failover.
#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connect_outwaits_failover() {
    let redis = ReplicatedRedis::start();
    redis.primary().kill();
    let builder = LockManager::builder().connect_timeout(Duration::from_mins(1));
    let locks = guarded(builder.connect(&redis.url())).await.expect("there is a primary again");
    release(locks.acquire("room", &OUTLASTS_FAILOVER).await.expect("it is free")).await;
}

/// A sentinel that has missed a failover, two that have not, and an old primary that still takes
/// writes.
struct SplitService {
    old: RedisServer,
    new: RedisServer,
    sentinels: [RedisServer; 3],
}

impl SplitService {
    fn start() -> Self {
        let (old, new) = (RedisServer::start(), RedisServer::start());
        let sentinels = [(&old, 0), (&new, 1), (&new, 1)].map(|(primary, epoch)| {
            let sentinel = RedisServer::builder().sentinel_of(primary, 2);
            sentinel.config("sentinel", &format!("config-epoch main {epoch}")).start()
        });
        Self { old, new, sentinels }
    }

    fn url([first, second, third]: [u16; 3]) -> String {
        format!(
            "redis-sentinel://127.0.0.1:{first}?sentinelServiceName=main&node=127.0.0.1:{second}&node=127.0.0.1:{third}"
        )
    }

    /// On a busy machine the other sentinels must not count as unreachable.
    fn builder() -> LockManagerBuilder {
        LockManager::builder().connect_timeout(Duration::from_mins(1))
    }

    async fn assert_locks_on_new_primary(&self, locks: &LockManager) {
        let guard = locks.acquire("room", &OUTLASTS_FAILOVER).await.expect("it is free");
        let has_it = [&self.old, &self.new].map(|server| server.cli(&["EXISTS", "room"]));
        assert_eq!(has_it, ["0", "1"]);
        release(guard).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_process_does_not_trust_the_fastest_sentinel() {
    let service = SplitService::start();
    let [near, far @ ..] = &service.sentinels;
    let far = far.each_ref().map(|far| Proxy::with_latency(far.port(), Duration::from_millis(20)));
    let url = SplitService::url([near.port(), far[0].port(), far[1].port()]);
    for process in 0..5 {
        let locks = match process % 2 {
            0 => SplitService::builder().connect(&url).await,
            _ => SplitService::builder().connect_lazy(&url),
        };
        service.assert_locks_on_new_primary(&locks.expect("the URL is valid")).await;
    }
}

/// The process starts during an outage, and the stale sentinel is the first that it reaches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_process_does_not_trust_the_first_sentinel_that_is_back() {
    let service = SplitService::start();
    let proxies = service.sentinels.each_ref().map(|sentinel| Proxy::start(sentinel.port()));
    proxies.iter().for_each(Proxy::refuse);
    let url = SplitService::url(proxies.each_ref().map(Proxy::port));
    let locks = SplitService::builder().connect_lazy(&url).expect("the URL is valid");
    locks.ping().await.expect_err("no sentinel is there");
    for far in &proxies[1..] {
        far.pass();
        far.set_both(Fault::Delay(Duration::from_millis(300)));
    }
    proxies[0].pass();
    guarded(service.assert_locks_on_new_primary(&locks)).await;
}

/// The wait for a majority would take 12 s here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_process_does_not_wait_for_sentinels_that_refuse_connections() {
    let service = SplitService::start();
    service.sentinels[..2].iter().for_each(RedisServer::kill);
    let url = SplitService::url(service.sentinels.each_ref().map(RedisServer::port));
    let locks = SplitService::builder().connect_lazy(&url).expect("the URL is valid");
    let options = OUTLASTS_FAILOVER.timeout(Duration::from_secs(10));
    release(locks.acquire("room", &options).await.expect("one sentinel is there")).await;
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_process_connects_while_most_sentinels_are_unreachable() {
    let redis = ReplicatedRedis::start();
    redis.sentinels()[0].stop();
    redis.sentinels()[1].kill();
    let locks = guarded(connect(&redis)).await;
    release(locks.acquire("room", &OUTLASTS_FAILOVER).await.expect("it is free")).await;
}

fn kind(result: Result<LockManager, LockError>) -> (BackendErrorKind, String) {
    match result {
        Err(LockError::Connect { source, .. }) => (source.kind(), source.to_string()),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn error_explains_why_sentinels_name_no_primary() {
    let server = RedisServer::start();
    let sentinel = RedisServer::builder().password("word").sentinel_of(&server, 1).start();
    let url = sentinel.sentinel_url(&format!("redis://127.0.0.1:{}/", server.port()));

    let (denied, message) = kind(LockManager::connect(&url).await);
    assert_eq!(denied, BackendErrorKind::Denied, "{message}");
    assert!(message.contains("sentinelPassword"), "{message}");

    let url = format!("{url}&sentinelPassword=word");
    let locks = LockManager::connect(&url).await.expect("the sentinel lets it in");
    let guard = locks.acquire("room", &OUTLASTS_FAILOVER).await.expect("it is free");
    assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::Released));

    let (unknown, message) = kind(LockManager::connect(&url.replace("=main", "=mian")).await);
    assert_eq!(unknown, BackendErrorKind::Configuration, "{message}");
    assert!(message.contains("`mian`"), "{message}");

    sentinel.kill();
    let (unreachable, message) = kind(LockManager::connect(&url).await);
    assert_eq!(unreachable, BackendErrorKind::Unreachable, "{message}");
    assert!(message.contains("sentinel"), "{message}");
    // A connected manager needs no sentinel.
    release(locks.acquire("room", &OUTLASTS_FAILOVER).await.expect("the primary is there")).await;
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_majority_outvotes_a_remembered_primary_that_is_gone() {
    let redis = ReplicatedRedis::start();
    // The epoch rises above that of a service that is set up again.
    redis.fail_over();
    redis.wait_until_whole();
    let locks = connect(&redis).await;
    release(locks.acquire("room", &OUTLASTS_FAILOVER).await.expect("it is free")).await;
    let (down, others) = redis.sentinels().split_first().expect("there are three");
    down.kill();
    let new = RedisServer::start();
    for sentinel in others {
        sentinel.cli(&["SENTINEL", "REMOVE", "main"]);
        sentinel.cli(&["SENTINEL", "MONITOR", "main", "127.0.0.1", &new.port().to_string(), "2"]);
    }
    redis.servers().iter().for_each(RedisServer::kill);
    // The manager remembers a sentinel's report for longer than this.
    let options = OUTLASTS_FAILOVER.timeout(Duration::from_secs(40));
    let _guard = locks.acquire("room", &options).await.expect("the new primary is found");
    assert_eq!(new.cli(&["EXISTS", "room"]), "1");
}
