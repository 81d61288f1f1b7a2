//! The counterexamples of the model's shortcuts, on real servers. Each shortcut admits two holders
//! or a falling fencing token.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use test_support::{
    Data, Direction, Fault, LONG_LEASE, Proxy, RedisServer, eventually, quorum_url,
    simulation::ROUND_TRIP, wait_until,
};
use tokio::time::Instant;

use super::{
    KEY, Recorder, connect, execute, has_lock, manager, manager_that_waits, occupy, servers,
    wait_until_free,
};
use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, guarded, release},
};

simulated! {
    alone:
        late_release_of_a_plain_set_leaves_the_next_vote_alone,
        unanswered_vote_is_taken_back_only_after_its_token_has_ended,
        holder_survives_a_rolling_restart_but_repairs_no_server_early,
        short_lease_waits_for_the_longest_that_the_servers_may_have_forgotten;
}

const WAITING: LockOptions = LockOptions::new().timeout(Duration::from_mins(1));

fn uptime(server: &RedisServer) -> u64 {
    let info = server.cli(&["INFO", "server"]);
    info.lines()
        .find_map(|line| line.strip_prefix("uptime_in_seconds:")?.trim().parse().ok())
        .expect("it has one")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_release_of_a_failed_attempt_leaves_the_next_vote_alone() {
    // One rival makes the failed attempts end as `Busy`, and two as a split.
    for second_rival in ["first", "second"] {
        let [a, b, c] = &servers();
        let recorder = Recorder::before(a);
        let locks = connect([recorder.proxy.port(), b.port(), c.port()]).await;
        occupy(b, "first");
        occupy(c, second_rival);
        let waiter = tokio::spawn(async move { locks.acquire(KEY, &PATIENT).await });
        wait_until("a vote is released", || recorder.first(":waiting").is_some());
        b.cli(&["DEL", KEY]);
        let _guard = guarded(waiter).await.expect("no panic").expect("two servers are free");
        execute(a, &recorder.first(":waiting").expect("it was seen"));
        assert!(has_lock(a), "a rival could now win with the third server");
    }
}

async fn late_release_of_a_plain_set_leaves_the_next_vote_alone() {
    let [a, b, c] = &servers();
    let recorder = Recorder::before(a);
    let late = Proxy::start(b.port());
    let url = quorum_url([recorder.proxy.port(), late.port(), c.port()], "0");
    let locks = LockManager::connect(&url).await.expect("they run");
    [b, c].into_iter().for_each(|server| occupy(server, "rival"));

    // Two servers refuse the `SET`, and one of them is free before the next attempt.
    [&recorder.proxy, &late].iter().for_each(|proxy| proxy.set(Direction::Replies, Fault::Hold));
    let waiter = tokio::spawn(async move { locks.acquire_unfenced(KEY, &PATIENT).await });
    eventually("all have voted", || has_lock(a) && b.calls("set") == 2).await;

    b.cli(&["DEL", KEY]);
    late.pass();
    eventually("the vote is released", || recorder.first(":waiting").is_some()).await;

    recorder.proxy.pass();
    let _guard = waiter.await.expect("no panic").expect("two servers are free");
    execute(a, &recorder.first(":waiting").expect("it was seen"));
    assert!(has_lock(a), "a rival could now win with the third server");
}

async fn unanswered_vote_is_taken_back_only_after_its_token_has_ended() {
    let servers = servers();
    let [a, b, c] = &servers;
    let proxy = Proxy::start(c.port());
    let locks = connect([a.port(), b.port(), proxy.port()]).await;
    release(locks.acquire(KEY, &PATIENT).await.expect("free")).await;
    eventually("the third server knows the scripts", || {
        c.calls("del") == 1 && locks.in_hand().tasks == 0
    })
    .await;

    proxy.set(Direction::Replies, Fault::Swallow);
    let guard = locks.acquire(KEY, &PATIENT).await.expect("two servers reply");
    eventually("the vote is executed", || has_lock(c)).await;

    proxy.pass();
    proxy.cut();

    b.kill();
    // From here on the lease relies on the record of the unanswered vote.
    guard.extend(LONG_LEASE).await.expect("two servers have the lock");
    assert!(!guard.is_lost() && c.calls("del") == 1, "the record was deleted under its holder");

    drop(guard);
    eventually("it is released", || !has_lock(a) && !has_lock(c)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_vote_does_not_shorten_an_extended_lease() {
    let [a, b, c] = &servers();
    let recorder = Recorder::before(a);
    let locks = connect([recorder.proxy.port(), b.port(), c.port()]).await;
    occupy(c, "rival");
    let guard = locks.acquire(KEY, &PATIENT).await.expect("two servers are free");
    guard.extend(LONG_LEASE * 3).await.expect("it is held");
    execute(a, &recorder.first(":fence").expect("it was seen"));
    assert!(
        a.cli(&["PTTL", KEY]).parse::<u128>().expect("a number") > (LONG_LEASE * 2).as_millis()
    );
}

async fn holder_survives_a_rolling_restart_but_repairs_no_server_early() {
    let servers = servers();
    let locks = manager_that_waits(&servers, "3s").await;
    let guard = locks.acquire(KEY, &WAITING).await.expect("the servers become ready");
    eventually("all servers have the lock", || servers.iter().all(has_lock)).await;

    for server in &servers {
        let start = Instant::now();
        server.restart(Data::Lose);
        eventually("its record is repaired", || has_lock(server) || guard.is_lost()).await;
        // The manual allows `restart_wait`, a third of the lease, and 2 s.
        assert!(
            (ms(3000)..=ms(3000 + 1000 + 2000)).contains(&start.elapsed()),
            "{:?}",
            start.elapsed()
        );
        assert!(
            uptime(server) > 3,
            "the repair may have overwritten a vote that a rival still counts"
        );
    }
    assert!(!guard.is_lost());

    release(guard).await;
}

async fn short_lease_waits_for_the_longest_that_the_servers_may_have_forgotten() {
    let servers = servers();
    let holder = manager_that_waits(&servers, "3s").await;
    let rival = manager_that_waits(&servers, "3s").await;
    let first = holder.acquire(KEY, &WAITING.renew(false)).await.expect("the servers become ready");
    servers.iter().for_each(|server| server.restart(Data::Lose));
    let short = WAITING.expire(ms(300));

    let start = Instant::now();
    let second = rival.acquire(KEY, &short).await.expect("the servers become ready");
    // Rounding adds up to a second to `restart_wait`. The manager then reconnects within 500 ms,
    // and the caller retries within 64 ms.
    assert!(
        (ms(3000)..=ms(4000 + 500 + 64) + 6 * ROUND_TRIP).contains(&start.elapsed()),
        "{:?}",
        start.elapsed()
    );
    assert!(servers.iter().filter(|server| uptime(server) > 3).count() >= 2);
    assert!(first.is_lost() && second.token() > first.token());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_block_stays_below_the_tokens_after_a_restart() {
    let servers = servers();
    let [a, b, c] = &servers;
    let recorder = Recorder::before(a);
    occupy(c, "rival");
    let locks = connect([recorder.proxy.port(), b.port(), c.port()]).await;
    release(locks.acquire(KEY, &PATIENT).await.expect("two servers are free")).await;
    wait_until_free(&servers[..2]).await;
    // As much as a million acquisitions with the largest block reserve.
    let mut vote = recorder.first(":fence").expect("it was seen");
    vote[7] = "1000000000".to_owned();
    execute(a, &vote);
    let reserved: i64 = a.cli(&["GET", "room:{room}:fence"]).parse().expect("a fence");
    servers.iter().for_each(|server| server.restart(Data::Lose));
    let guard = manager(&servers).await.acquire(KEY, &PATIENT).await.expect("free");
    assert!(guard.token().as_i64() > reserved);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_rise_when_the_majority_changes_and_one_clock_is_ahead() {
    let servers = servers();
    let [a, _, c] = &servers;
    let locks = manager(&servers).await;
    // The fence that a clock would have left which is an hour ahead.
    let seconds: i64 =
        a.cli(&["TIME"]).lines().next().and_then(|line| line.parse().ok()).expect("a time");
    let ahead = (seconds + 3600) * 1_000_000;
    a.cli(&["SET", "room:{room}:fence", &ahead.to_string()]);
    occupy(c, "rival");
    let guard = locks.acquire(KEY, &PATIENT).await.expect("two servers are free");
    let first = guard.token();
    release(guard).await;
    a.kill();
    c.cli(&["DEL", KEY]);
    let second = guarded(locks.acquire(KEY, &PATIENT)).await.expect("two servers are free").token();
    assert!(ahead < first.as_i64() && first < second, "{first} and then {second}");
}
