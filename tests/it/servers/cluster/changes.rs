//! Changes of the topology that a manager has not seen.

use cache_lock::LockError;

use super::*;
use crate::common::store::records;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_try_succeeds_after_a_failover() {
    for (is_stopped, was_used) in [(false, false), (true, false), (true, true)] {
        let cluster = Cluster::with(3, 1, never_failing_over);
        let key = cluster.key_on_each_primary("room").remove(1);
        let locks = unhurried().connect(&cluster.url()).await.expect("it runs");
        if was_used {
            release(first_try(&locks, &key).await).await;
            tokio::time::sleep(Duration::from_millis(600)).await;
        }
        let old = &cluster.nodes()[1];
        let new = &cluster.nodes()[4];
        new.wait_until_caught_up(old);

        if is_stopped {
            old.stop()
        } else {
            old.kill()
        }
        cluster.take_over(new);
        release(first_try(&locks, &key).await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_try_succeeds_after_a_scale_in() {
    for is_killed in [false, true] {
        let cluster = Cluster::start();
        let keys = cluster.key_on_each_primary("room");
        // The connections for the slot map stay open for a time that grows with the attempt.
        let builder = unhurried().attempt_timeout(Duration::from_secs(5));
        let locks = builder.connect(&cluster.url()).await.expect("it runs");
        cycle(&locks, &keys).await;
        let [_, leaving, heir] = cluster.nodes() else { panic!("there are three") };
        cluster.scale_in(leaving, heir);
        if is_killed {
            leaving.kill();
        }
        let guard = first_try(&locks, &keys[1]).await;
        assert_eq!(records(heir), 1);
        release(guard).await;
        // To the URL's node, and to both primaries.
        wait_until("the old link is closed", || locks.in_hand().connections == 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_try_succeeds_behind_a_dead_or_silent_first_seed() {
    let (cluster, silent) = (Cluster::start(), RedisServer::start());
    let dead = RedisServer::start().port();
    silent.stop();
    for first in [dead, silent.port()] {
        let url = format!(
            "redis-cluster://127.0.0.1:{first}?node=127.0.0.1:{}",
            cluster.nodes()[0].port()
        );
        let locks = unhurried().connect_lazy(&url).expect("it is a URL");
        release(first_try(&locks, "room").await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_without_the_slot_map_follows_a_failover() {
    const RULES: &str =
        "~room:* +eval +evalsha +set +get +del +pttl +pexpire +time +info +asking +role";
    for is_killed in [false, true] {
        let cluster = Cluster::with(3, 1, || never_failing_over().user("blind", "word", RULES));
        let key = cluster.key_on_each_primary("room").remove(1);
        let url = cluster.nodes()[0].url_of_user("blind");
        let locks = unhurried().connect(&url).await.expect("it runs");
        let (old, new) = (&cluster.nodes()[1], &cluster.nodes()[4]);
        release(first_try(&locks, &key).await).await;
        new.wait_until_caught_up(old);

        if is_killed {
            old.kill();
        }
        cluster.take_over(new);
        if !is_killed {
            // The next connection reaches a replica.
            old.cli(&["CLIENT", "KILL", "USER", "blind"]);
        }
        let _guard = first_try(&locks, &key).await;
        assert_eq!(records(new), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_map_of_a_node_that_is_cut_off_does_not_count() {
    let cluster = Cluster::with(3, 1, never_failing_over);
    let key = cluster.key_on_each_primary("room").remove(1);
    let (stale, old, new) = (&cluster.nodes()[3], &cluster.nodes()[1], &cluster.nodes()[4]);
    let _cut_off = cluster.cut_off(stale, never_failing_over());
    let builder = unhurried().cluster_refresh(Duration::from_secs(1));
    let locks = builder.connect(&stale.url_through(stale.port())).await.expect("it runs");
    let guard = hold(&locks, &key, &PATIENT).await;
    wait_until("the replica has the lock", || records(new) == 1);
    old.kill();
    cluster.take_over(new);
    guard.extend(Duration::from_hours(1)).await.expect("the new primary has the lock");
    release(guard).await;
    // Each refresh sees the stale map again.
    let guard = hold(&locks, &key, &RENEWED).await;
    assert_renewed(&guard);
    // Each connection for requests begins with a `PUBLISH`.
    let connections = new.calls("publish");
    assert_renewed(&guard);
    assert_eq!(new.calls("publish"), connections);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn primary_that_is_cut_off_and_allows_reads_is_left() {
    let settings = || quick_to_fail_over().config("cluster-allow-reads-when-down", "yes");
    let cluster = Cluster::with(3, 1, settings);
    let key = cluster.key_on_each_primary("room").remove(1);
    let locks = unhurried().connect(&cluster.url()).await.expect("it runs");
    let (copy, _proxy) = cluster.cut_off(&cluster.nodes()[1], settings());
    cluster.wait_until_settled();
    wait_until("it knows that it is cut off", || {
        copy.cli(&["CLUSTER", "INFO"]).contains("state:fail")
    });
    let _guard = first_try(&locks, &key).await;
    assert_eq!(records(&cluster.nodes()[4]), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_name_their_node() {
    let cluster = Cluster::with(3, 0, never_failing_over);
    let (locks, keys) = (manager(&cluster).await, cluster.key_on_each_primary("room"));
    cycle(&locks, &keys).await;
    let [full, stopped, dead] = cluster.nodes() else { panic!("there are three") };
    full.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    stopped.stop();
    dead.kill();
    for (key, node) in keys.iter().zip(cluster.nodes()) {
        let acquired = locks.try_acquire(&**key, &PATIENT).await.map(drop);
        let forced = locks.force_release(&**key).await.map(drop);
        let errors: Vec<LockError> =
            [acquired, forced].into_iter().filter_map(Result::err).collect();
        assert_eq!(errors.len(), if node.port() == full.port() { 1 } else { 2 });
        for error in errors.iter().map(LockError::to_string) {
            assert_eq!(error.matches(&format!("127.0.0.1:{}", node.port())).count(), 1, "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_a_hostname_points_to_the_setting() {
    let cluster = Cluster::start();
    let keys = cluster.key_on_each_primary("room");
    let by_name = ["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"];
    if cluster.nodes()[0].command(&by_name).is_err() {
        // Redis 6.2 announces only IP addresses.
        return assert!(cluster.nodes()[0].cli(&["INFO", "server"]).contains("redis_version:6."));
    }
    let error =
        manager(&cluster).await.try_acquire(&*keys[1], &PATIENT).await.expect_err("no address");
    assert!(error.to_string().contains("`cluster-announce-hostname`"), "{error}");
    let error = LockManager::connect(&cluster.url().replace("redis:", "redis-cluster:")).await;
    let error = error.expect_err("the map has no address");
    assert!(error.to_string().contains("`cluster-announce-hostname`"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tunnel_that_follows_a_failover_stays_in_use() {
    let silent = RedisServer::start();
    silent.stop();
    let cluster = Cluster::with(1, 1, never_failing_over);
    let [old, new] = cluster.nodes() else { panic!("there are two") };
    old.cli(&["SET", "x", "1"]);
    let id = new.cli(&["CLUSTER", "MYID"]);
    wait_until("the primary lists its replica", || old.cli(&["CLUSTER", "SLOTS"]).contains(&id));
    let tunnel = test_support::Proxy::start(old.port());
    // An attempt ends before a connection to the announced address would time out.
    let builder =
        unhurried().connect_timeout(Duration::from_mins(1)).cluster_refresh(Duration::from_secs(1));
    let locks = builder.connect(&old.url_through(tunnel.port())).await.expect("it runs");
    old.kill();
    new.cli(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    new.cli(&["CONFIG", "SET", "cluster-announce-port", &silent.port().to_string()]);
    tunnel.lead_to(new.port());
    tokio::time::sleep(Duration::from_secs(4)).await;
    release(first_try(&locks, "room").await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn polling_for_a_failover_reuses_its_connections() {
    let cluster = Cluster::with(3, 1, never_failing_over);
    let (locks, key) = (manager(&cluster).await, cluster.key_on_each_primary("room").remove(1));
    cluster.nodes()[1].kill();
    let total = |command| {
        cluster
            .nodes()
            .iter()
            .filter(|node| node.is_running())
            .map(|node| node.calls(command))
            .sum::<u64>()
    };
    let (connections, loads) = (total("hello"), total("cluster|slots") + total("cluster"));
    while total("cluster|slots") + total("cluster") < loads + 100 {
        locks.try_acquire(&*key, &PATIENT).await.expect_err("its node is down");
    }
    assert!(total("hello") - connections < 24, "{}", total("hello") - connections);
}
