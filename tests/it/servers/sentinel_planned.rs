//! `SENTINEL FAILOVER` with real sentinels: no lock is acquired on the primary that it replaces.

use std::time::Duration;

use cache_lock::{LockError, LockManager, SingleFlight};
use futures_util::future::join_all;
use test_support::{RedisServer, ReplicatedRedis, eventually, wait_until};
use tokio::{sync::watch, time::sleep};

use super::sentinel_pause::assert_paused;
use crate::common::{
    log::Log,
    simulated::ms,
    store::{LONG, ONCE, guarded, release},
};

/// An attempt outlasts any delay on a busy machine.
async fn connect(url: &str) -> LockManager {
    let builder = LockManager::builder().attempt_timeout(Duration::from_secs(20));
    builder.connect(url).await.expect("the sentinels name the primary")
}

/// Begins a failover that makes no progress, because the servers refuse their promotion.
fn begin_stuck_failover(redis: &ReplicatedRedis, service: &str) {
    for server in redis.servers() {
        server.cli(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"]);
    }

    let leader = &redis.sentinels()[0];
    leader.cli(&["SENTINEL", "SET", service, "failover-timeout", "600000"]);
    wait_until("a failover begins", || leader.command(&["SENTINEL", "FAILOVER", service]).is_ok());
}

/// Lets a stuck failover go on. The sentinel sends its command only once, so the test repeats it.
async fn promote_chosen_replica(redis: &ReplicatedRedis) -> &RedisServer {
    let leader = &redis.sentinels()[0];
    let chosen = || {
        let replicas = leader.cli(&["SENTINEL", "REPLICAS", "main"]);
        let (before, _) = replicas.split_once("promoted")?;
        before.rsplit_once("\nport\n")?.1.lines().next()?.parse::<u16>().ok()
    };
    eventually("a replica is chosen", || chosen().is_some()).await;
    let new = redis.servers().iter().find(|server| Some(server.port()) == chosen());
    let new = new.expect("it is one of ours");
    new.cli(&["ACL", "SETUSER", "default", "+replicaof"]);
    new.cli(&["REPLICAOF", "NO", "ONE"]);
    new
}

/// Connects as a user of the sentinels who may subscribe to these channels.
async fn connect_with_channels(redis: &ReplicatedRedis, channels: &str) -> LockManager {
    let command = format!(
        "ACL SETUSER app reset on >word resetchannels +sentinel|master \
         +sentinel|get-master-addr-by-name +subscribe {channels}"
    );
    for sentinel in redis.sentinels() {
        sentinel.cli(&Vec::from_iter(command.split(' ')));
    }

    let locks = connect(&(redis.url() + "&sentinelUsername=app&sentinelPassword=word")).await;
    wait_until_subscribed(redis).await;
    locks
}

/// `connect` waits only for a majority, which need not include the failover's leader.
async fn wait_until_subscribed(redis: &ReplicatedRedis) {
    let leader = &redis.sentinels()[0];
    eventually("the manager listens", || leader.cli(&["CLIENT", "LIST"]).contains("flags=P")).await;
}

async fn assert_not_paused(locks: &LockManager) {
    for _ in 0..30 {
        release(locks.acquire("room", &ONCE).await.expect("nothing is paused")).await;
        sleep(ms(10)).await;
    }
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_held_lock_is_granted_again() {
    let redis = ReplicatedRedis::start();
    let locks = connect(&redis.url()).await;
    wait_until_subscribed(&redis).await;

    let load = tokio::spawn(async move {
        let mut guards = Vec::new();
        while guards.len() < 400 {
            let key = format!("room:{}", guards.len());
            guards.push(locks.acquire(&*key, &LONG).await.expect("it outwaits the failover"));
            sleep(ms(5)).await;
        }
        guards
    });
    eventually("the load runs", || redis.primary().cli(&["EXISTS", "room:20"]) == "1").await;
    redis.fail_over();
    let guards = guarded(load).await.expect("no panic");

    let rival = connect(&redis.url()).await;
    let mut granted_again = 0;
    for guard in &guards {
        let second = rival.try_acquire(guard.key().clone(), &ONCE).await.expect("no failure");
        granted_again += usize::from(second.is_some());
    }
    assert_eq!(granted_again, 0);
    assert_not_paused(&rival).await;
}

/// They end when the old primary no longer replicates, and before the sentinels name the new one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_kept_locks_and_invalidations_survive() {
    let log = Log::record();
    let redis = ReplicatedRedis::start();
    let locks = connect(&redis.url()).await;
    wait_until_subscribed(&redis).await;

    let job = LONG.hold_at_least(Duration::from_hours(1));
    let payment = SingleFlight::new().lock(LONG).record(Duration::from_hours(1));
    let paid = async |locks: &LockManager, key: &str, amount: u32| {
        let charge = async || Ok::<_, LockError>(amount);
        locks.single_flight(key, &payment, charge).await.expect("no failure")
    };
    paid(&locks, "price", 1).await;

    let (end, ends) = watch::channel(false);
    let work = async || drop(ends.clone().wait_for(|has_ended| *has_ended).await);
    let charge = async || {
        work().await;
        Ok::<u32, LockError>(1)
    };
    let payments =
        join_all((0..30).map(|n| locks.single_flight(format!("pay:{n}"), &payment, charge)));
    let jobs =
        join_all((0..30).map(|n| locks.run(format!("job:{n}"), &job, async |_| work().await)));

    let failover = async {
        let is_running = |server: &RedisServer| {
            server.cli(&["KEYS", "*:fence"]).lines().count() >= 30
                && server.cli(&["KEYS", "pay:[0-9]*"]).lines().count() == 30
        };
        eventually("all run", || redis.servers().iter().all(is_running)).await;

        begin_stuck_failover(&redis, "main");
        let leader = redis.sentinels()[0].port();
        eventually("the pause begins", || log.count(leader, "a failover has begun") == 1).await;
        let new = promote_chosen_replica(&redis).await;

        end.send_replace(true);
        locks.invalidate("price", &payment).await.expect("it outwaits the failover");
        new
    };
    let (payments, jobs, new) = guarded(async { tokio::join!(payments, jobs, failover) }).await;
    assert!(payments.iter().all(Result::is_ok) && jobs.iter().all(Result::is_ok));
    assert_eq!(locks.drain(Duration::from_mins(1)).await, 0);

    assert_eq!(new.cli(&["EXISTS", "price:{price}:result"]), "0");
    for number in 0..30 {
        assert_eq!(new.cli(&["GET", &format!("pay:{{pay:{number}}}:result")]), "1");
        let kept: u64 = new.cli(&["TTL", &format!("job:{number}")]).parse().expect("it exists");
        assert!(kept > 3000, "{kept}");
    }
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_try_on_the_new_primary_succeeds_after_a_crash() {
    let redis = ReplicatedRedis::start();
    let locks = connect(&redis.url()).await;
    let old = redis.primary();

    old.kill();
    redis.wait_until_moved(old.port());
    guarded(async {
        while locks.ping().await.is_err() {
            sleep(ms(10)).await;
        }
    })
    .await;

    assert_not_paused(&locks).await;
}

/// The user has the rights that the manual lists.
#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abort_ends_the_pause() {
    let log = Log::record();
    let redis = ReplicatedRedis::start();
    let channels = "&+switch-master &+try-failover &-failover-abort-*";
    let locks = connect_with_channels(&redis, channels).await;
    let leader = &redis.sentinels()[0];

    begin_stuck_failover(&redis, "main");
    eventually("the pause begins", || log.count(leader.port(), "a failover has begun") == 1).await;
    assert_paused(locks.try_lock("room").await);

    leader.cli(&["SENTINEL", "SET", "main", "failover-timeout", "1"]);
    eventually("the pause ends", || log.count(leader.port(), "was aborted") == 1).await;
    assert_not_paused(&locks).await;
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_of_another_service_pauses_nothing() {
    let redis = ReplicatedRedis::start();
    let locks = connect(&redis.url()).await;
    wait_until_subscribed(&redis).await;

    // Only the name distinguishes its events from ours.
    let port = redis.primary().port().to_string();
    redis.sentinels()[0].cli(&["SENTINEL", "MONITOR", "main2", "127.0.0.1", &port, "2"]);
    begin_stuck_failover(&redis, "main2");

    assert_not_paused(&locks).await;
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_without_the_right_keeps_its_subscription_and_follows_by_polling() {
    let log = Log::record();
    let redis = ReplicatedRedis::start();
    let locks = connect_with_channels(&redis, "&+switch-master").await;
    let leader = &redis.sentinels()[0];
    assert_not_paused(&locks).await;

    begin_stuck_failover(&redis, "main");
    eventually("the pause begins", || log.count(leader.port(), "a failover has begun") == 1).await;
    assert_paused(locks.try_lock("room").await);

    leader.cli(&["SENTINEL", "SET", "main", "failover-timeout", "1"]);
    eventually("the pause ends", || log.count(leader.port(), "was aborted") == 1).await;
    assert_not_paused(&locks).await;
    assert!(leader.cli(&["CLIENT", "LIST"]).contains(" sub=1 "));
}

/// Lists two sentinels, so that the majority for which `connect` waits includes the leader.
async fn connect_during_failover(redis: &ReplicatedRedis) -> LockManager {
    begin_stuck_failover(redis, "main");

    let url = redis.url();
    let (url, _) = url.rsplit_once("&node=").expect("it lists three");
    connect(url).await
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_manager_is_paused_until_it_is_on_the_new_primary() {
    let log = Log::record();
    let redis = ReplicatedRedis::start();
    let old = redis.primary();
    let locks = connect_during_failover(&redis).await;
    assert_paused(locks.try_lock("room").await);

    let new = promote_chosen_replica(&redis).await;
    redis.wait_until_moved(old.port());

    // The leader still reports the failover, because the other replica refuses to follow.
    let leader = &redis.sentinels()[0];
    let _guard = locks.acquire("hall", &LONG).await.expect("it is free");
    assert_eq!(new.cli(&["EXISTS", "hall"]), "1");
    assert!(leader.cli(&["SENTINEL", "MASTER", "main"]).contains("failover_in_progress"));
    assert_not_paused(&connect(&redis.url()).await).await;
    assert_eq!(log.count(leader.port(), "was aborted"), 0);
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_sentinel_pauses_a_new_manager_once() {
    let log = Log::record();
    let redis = ReplicatedRedis::start();
    let locks = connect_during_failover(&redis).await;
    assert_paused(locks.try_lock("room").await);

    release(locks.acquire("room", &LONG).await.expect("it outwaits the pause")).await;

    // Neither a new connection nor further polls begin it again.
    let leader = &redis.sentinels()[0];
    leader.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    wait_until_subscribed(&redis).await;
    for _ in 0..5 {
        assert_not_paused(&locks).await;
    }
    assert!(leader.cli(&["SENTINEL", "MASTER", "main"]).contains("failover_in_progress"));
    assert_eq!(log.count(leader.port(), "a failover has begun"), 1);
}
