//! A cluster of one shard, behind a name that may lead to any of its nodes.

use test_support::{Proxy, eventually};

use super::*;

fn url_of(name: &Proxy) -> String {
    format!("redis://127.0.0.1:{}", name.port())
}

/// The first connection reaches the primary, and all later ones the replica.
async fn split_manager(cluster: &Cluster, builder: LockManagerBuilder) -> (Proxy, LockManager) {
    let [primary, replica] = cluster.nodes() else { panic!("there are two") };
    let name = Proxy::start(primary.port());
    let locks = builder.connect(&url_of(&name)).await.expect("the cluster runs");

    name.lead_to(replica.port());
    (name, locks)
}

#[tokio::test(flavor = "multi_thread")]
async fn waiter_whose_inbox_reaches_the_replica_gets_its_grant() {
    let cluster = Cluster::with(1, 1, never_failing_over);
    let (_name, waiter) = split_manager(&cluster, unhurried()).await;
    let holder = manager(&cluster).await;
    let primary = &cluster.nodes()[0];

    let guard = hold(&holder, "room:1", &PATIENT).await;
    let waiting = tokio::spawn(async move { hold(&waiter, "room:1", &PATIENT.fair(true)).await });

    // A script counts only the subscribers of its own node.
    eventually("the waiter subscribes on the primary", || {
        let token = primary.cli(&["ZRANGE", &waiting_list("room:1"), "0", "0"]);
        let channels = primary.cli(&["PUBSUB", "CHANNELS"]);
        token.rsplit_once(':').is_some_and(|(channel, _)| channels.contains(channel))
    })
    .await;

    release(guard).await;
    release(waiting.await.expect("no panic")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_confirms_locks_although_the_name_leads_to_it() {
    let cluster = Cluster::with(1, 1, never_failing_over);
    let (_name, locks) = split_manager(&cluster, unhurried().replicas(1)).await;

    release(hold(&locks, "room:1", &PATIENT).await).await;
}
