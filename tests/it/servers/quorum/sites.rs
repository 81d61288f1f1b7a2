//! A quorum whose servers are far apart, or whose network changes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{LockManager, LostReason, ReleaseOutcome};
use test_support::{Proxy, RedisServer, Verdict, eventually, quorum_url, simulation::ROUND_TRIP};
use tokio::time::{Instant, sleep};

use super::{KEY, Recorder, connect, has_lock, manager, occupy, servers};
use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT},
    timing::assert_at_most,
};

simulated! {
    alone:
        only_the_winner_of_a_tie_votes_again,
        polls_leave_a_free_server_to_the_holder,
        far_server_decides_beside_a_leftover_record,
        first_try_succeeds_after_the_idle_connections_were_dropped,
        address_that_moves_to_a_running_server_counts_as_a_restart,
        forced_release_needs_the_whole_quorum;
}

async fn only_the_winner_of_a_tie_votes_again() {
    for (free, wins) in [(0, true), (2, false)] {
        let mut servers = servers();
        servers.sort_by_key(|server| {
            server.cli(&["INFO", "server"]).split_once("run_id:").map(|(_, id)| id.to_owned())
        });
        let recorder = Recorder::before(&servers[1]);

        // Each site may list its own server first.
        let locks =
            connect([servers[free].port(), recorder.proxy.port(), servers[2 - free].port()]).await;
        occupy(&servers[1], "one");
        occupy(&servers[2 - free], "other");
        let scripts = || recorder.scripts.lock().expect("no panic").clone();
        let call = tokio::spawn(async move { locks.acquire(KEY, &PATIENT).await.map(drop) });
        eventually("it polls", || scripts().iter().any(|script| script[2] == "1")).await;

        let votes = Vec::from_iter(
            scripts()
                .into_iter()
                .filter(|script| script[2] == "2" && script[4].ends_with(":fence")),
        );
        assert_eq!(votes.len() > 1, wins, "{votes:?}");
        assert!(votes.iter().all(|vote| vote[5] == votes[0][5]));

        servers[1].cli(&["DEL", KEY]);
        call.await.expect("no panic").expect("a majority is free");
    }
}

async fn polls_leave_a_free_server_to_the_holder() {
    let servers = servers();
    let [a, b, c] = &servers;
    let locks = connect([a.port(), b.port(), c.port()]).await;
    occupy(a, "leader");
    occupy(b, "leader");
    let candidate = tokio::spawn(async move { locks.acquire(KEY, &PATIENT).await.map(drop) });
    eventually("it has polled", || c.calls("evalsha") > 20).await;

    let writes = c.calls("set");
    b.stop();
    let polls = c.calls("evalsha");
    eventually("it has polled further", || c.calls("evalsha") > polls + 3).await;
    assert_eq!(c.calls("set"), writes);
    assert!(!has_lock(c));

    candidate.abort();
}

async fn far_server_decides_beside_a_leftover_record() {
    let [a, b, c] = servers();
    let far = Proxy::with_latency(c.port(), ms(80));
    let locks = connect([a.port(), b.port(), far.port()]).await;
    occupy(&b, "leftover");

    let start = Instant::now();
    drop(locks.acquire(KEY, &PATIENT).await.expect("two servers are free"));
    // The vote and the raise are each sent twice, since the server does not know their scripts yet.
    assert_at_most(start.elapsed(), 4 * (ms(160) + ROUND_TRIP));
}

async fn first_try_succeeds_after_the_idle_connections_were_dropped() {
    let servers = servers();
    let are_dropped = [(); 3].map(|()| Arc::new(AtomicBool::new(false)));
    let nat = |number: usize| {
        let is_dropped = Arc::clone(&are_dropped[number]);
        Proxy::with_rule(servers[number].port(), move |_, _| {
            if is_dropped.swap(false, SeqCst) { Verdict::Close("") } else { Verdict::Pass }
        })
    };
    let proxies = [0, 1, 2].map(nat);
    let locks = connect(proxies.each_ref().map(Proxy::port)).await;
    are_dropped.iter().for_each(|is_dropped| is_dropped.store(true, SeqCst));
    drop(locks.acquire(KEY, &ONCE).await.expect("the servers run"));
}

async fn address_that_moves_to_a_running_server_counts_as_a_restart() {
    let [a, b, c] = servers();
    let other = RedisServer::start();

    // All servers have then run for longer than the wait.
    sleep(Duration::from_secs(5)).await;

    let proxy = Proxy::start(c.port());
    let url = quorum_url([a.port(), b.port(), proxy.port()], "3s");
    let locks = LockManager::connect(&url).await.expect("they run");

    b.kill();
    let options = PATIENT.expire(Duration::from_secs(3));
    locks.acquire("before", &options).await.expect("two run").release().await.expect("two run");
    let moved = Instant::now();

    proxy.lead_to(other.port());
    proxy.cut();
    drop(locks.acquire(KEY, &options).await.expect("the wait ends"));

    // A promise of the old server may hold for `restart_wait`. The manager adds a second, and
    // reconnects within 500 ms. The caller retries within 64 ms.
    let latest = ms(4000 + 500 + 64) + 6 * ROUND_TRIP;
    assert!((ms(4000)..=latest).contains(&moved.elapsed()), "{:?}", moved.elapsed());
}

async fn forced_release_needs_the_whole_quorum() {
    let servers = servers();
    let locks = manager(&servers).await;
    let operator = manager(&servers).await;
    servers[2].kill();
    let guard = locks.acquire(KEY, &PATIENT.expire(Duration::from_secs(9))).await.expect("two run");
    let member = LockManager::connect(&servers[0].url()).await.expect("it runs");
    let error = member.force_release(KEY).await.expect_err("the holder would restore it");
    assert!(error.to_string().contains("the quorum's URL") && has_lock(&servers[0]), "{error}");

    // One server's fence is far ahead, as with a fast clock.
    servers[0].cli(&["SET", "room:{room}:fence", "4000000000000000"]);
    let fence = operator.force_release(KEY).await.expect("two run").expect("it was held");
    assert_eq!(servers[1].cli(&["GET", "room:{room}:fence"]), fence.to_string());
    assert_eq!(guard.lost().await, LostReason::Gone);

    let next = operator.acquire(KEY, &PATIENT).await.expect("it is free");
    assert!(guard.token() < fence && fence < next.token());
    assert_eq!(operator.force_release("free").await.ok(), Some(None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_missed_the_vote_counts_for_the_release() {
    let [a, b, c] = servers();
    c.kill();
    let locks = connect([a.port(), b.port(), c.port()]).await;
    let guard = locks.acquire(KEY, &PATIENT).await.expect("two run");
    b.kill();
    assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::Released));
}
