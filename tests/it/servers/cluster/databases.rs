//! Numbered databases, which a cluster has from Valkey 9 on.

use test_support::leave_out;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_database_of_a_cluster_has_its_own_locks() {
    if RedisServer::start().cli(&["CONFIG", "GET", "cluster-databases"]).is_empty() {
        return leave_out("only Valkey 9 has databases in a cluster");
    }
    let cluster = Cluster::with(3, 1, || RedisServer::builder().config("cluster-databases", "4"));
    let keys = cluster.key_on_each_primary("room");
    let address = format!("127.0.0.1:{}", cluster.nodes()[0].port());
    let connect = async |url: String| unhurried().connect(&url).await.expect("the cluster runs");
    let holder = connect(format!("redis://{address}/3")).await;
    let rival = connect(format!("redis-cluster://{address}/3")).await;
    let stranger = connect(format!("redis://{address}/0")).await;
    let assert_held_in_database_3 = async |key: &str| {
        assert!(rival.try_acquire(key, &PATIENT).await.expect("the node replies").is_none());
        release(first_try(&stranger, key).await).await;
    };
    for key in &keys {
        let guard = first_try(&holder, key).await;
        assert_held_in_database_3(key).await;
        release(guard).await;
    }

    // The managers learn of the new owner from a redirect, and select the database there too.
    let (guard, slot) = (first_try(&holder, &keys[0]).await, cluster.slot(&keys[0]));
    assert!(cluster.migrate_atomically(slot));
    assert_held_in_database_3(&keys[0]).await;
    release(guard).await;

    let primary = cluster.primary(cluster.slot(&keys[2]));
    let replica = cluster.replicas(primary)[0];
    replica.wait_until_caught_up(primary);

    primary.kill();
    cluster.take_over(replica);
    let _guard = hold(&holder, &keys[2], &PATIENT).await;
    assert_held_in_database_3(&keys[2]).await;
}

#[tokio::test]
async fn database_that_a_cluster_lacks_is_refused() {
    let node = RedisServer::cluster_of_one();
    for scheme in ["redis", "redis-cluster"] {
        let url = format!("{scheme}://127.0.0.1:{}/3", node.port());
        let error = LockManager::connect(&url).await.expect_err("there is only database 0");
        assert!(error.to_string().contains("does not have the selected database"), "{error}");
    }
}
