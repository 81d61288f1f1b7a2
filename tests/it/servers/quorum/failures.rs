//! A quorum whose servers fail or disagree.

use std::time::Duration;

use cache_lock::{BackendErrorKind, LockManager, LostReason, ReleaseOutcome};
use futures_util::future::join_all;
use test_support::{Data, Direction, Fault, LONG_LEASE, Proxy, eventually, quorum_url};
use tokio::time::{Instant, sleep};

use super::{
    ATTEMPT, KEY, Recorder, connect, execute, has_lock, kind, manager, occupy, servers,
    wait_until_free,
};
use crate::common::{
    log::Log,
    min_replicas::ignores_min_replicas,
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, SHORT_LEASE, loss, release, url_of},
    timing::warm_up,
};

simulated! {
    alone:
        stopped_server_builds_no_backlog_and_is_used_again,
        server_that_drops_out_is_logged_once,
        vote_falls_back_on_a_server_that_had_no_connection,
        raise_falls_back_on_a_server_that_has_voted_late,
        caller_votes_again_if_a_server_hangs_before_the_raise,
        stopped_majority_ends_the_lease_and_grants_nothing,
        exactly_one_of_ten_callers_that_do_not_wait_runs_while_a_server_is_down,
        holder_behind_a_silent_server_is_not_ruled_out,
        lasting_split_is_an_error_and_not_contention,
        split_of_plain_sets_is_not_contention,
        unconfirmed_extension_repairs_the_lock_and_a_missing_majority_ends_it,
        holder_reports_an_extension_that_one_server_has_missed,
        vote_that_arrives_after_its_release_is_taken_back,
        refused_vote_is_neither_released_nor_taken_back,
        late_release_is_reported_although_one_server_still_has_the_record;
}

async fn stopped_server_builds_no_backlog_and_is_used_again() {
    let servers = servers();
    let [a, b, c] = &servers;
    let proxy = Proxy::start(c.port());
    let locks = connect([a.port(), b.port(), proxy.port()]).await;

    c.stop();
    for _ in 0..400 {
        release(locks.acquire(KEY, &PATIENT).await.expect("two servers run")).await;
    }

    let in_hand = locks.in_hand();
    let commands = proxy.commands();
    assert!(in_hand.tasks < 200 && commands < 200, "{in_hand:?} after {commands} commands");

    c.cont();
    eventually("it has caught up", || locks.in_hand().tasks == 0).await;
    wait_until_free(&servers).await;

    let guard = locks.acquire(KEY, &PATIENT).await.expect("free");
    while !has_lock(c) {
        guard.extend(LONG_LEASE).await.expect("it is held");
    }
}

async fn server_that_drops_out_is_logged_once() {
    let servers = servers();
    let log = Log::record();
    let locks = manager(&servers).await;
    let port = format!(":{}", servers[2].port());
    let count = |text: &str| {
        log.matching(|record| {
            record.message().contains(text) && record.field("server").contains(&port)
        })
        .len()
    };
    servers[2].kill();

    for awaited in ["takes no part", "has rejoined"] {
        while count(awaited) == 0 {
            release(locks.acquire(KEY, &PATIENT).await.expect("two run")).await;
            sleep(ms(50)).await;
        }

        if !servers[2].is_running() {
            servers[2].restart(Data::Lose);
        }
    }
    assert_eq!(count("takes no part"), 1);
}

async fn vote_falls_back_on_a_server_that_had_no_connection() {
    let servers = servers();
    let [a, _, c] = &servers;

    c.kill();
    let locks = LockManager::connect(&url_of(&servers)).await.expect("two run");

    c.restart(Data::Lose);
    a.stop();
    let guard = locks.try_acquire(KEY, &PATIENT).await.expect("two run");
    assert!(guard.is_some() && has_lock(c));
}

async fn raise_falls_back_on_a_server_that_has_voted_late() {
    let [a, b, c] = &servers();
    let first = Proxy::start(a.port());
    let late = Proxy::start(c.port());
    let url = quorum_url([first.port(), b.port(), late.port()], "0");
    let locks = LockManager::connect(&url).await.expect("they run");
    release(locks.acquire(KEY, &PATIENT).await.expect("free")).await;
    eventually("all servers are idle", || locks.in_hand().tasks == 0).await;

    [&first, &late].iter().for_each(|proxy| proxy.set(Direction::Replies, Fault::Hold));
    let caller = tokio::spawn(async move { (locks.try_acquire(KEY, &PATIENT).await, locks) });
    eventually("all have voted", || [a, b, c].into_iter().all(has_lock)).await;

    a.stop();
    let reads = b.calls("get");
    first.pass();
    eventually("the raise has begun", || b.calls("get") > reads).await;

    late.pass();
    assert!(caller.await.expect("no panic").0.expect("two run").is_some());
}

async fn caller_votes_again_if_a_server_hangs_before_the_raise() {
    let [a, b, c] = &servers();
    let proxy = Proxy::start(a.port());
    let locks = connect([proxy.port(), b.port(), c.port()]).await;
    release(locks.acquire(KEY, &PATIENT).await.expect("free")).await;
    eventually("all servers are idle", || locks.in_hand().tasks == 0).await;

    occupy(c, "rival");
    proxy.set(Direction::Replies, Fault::Hold);
    let start = Instant::now();
    let caller = tokio::spawn(async move { (locks.try_acquire(KEY, &PATIENT).await, locks) });
    sleep(ms(10)).await;
    assert!(has_lock(a) && has_lock(b));

    c.cli(&["DEL", KEY]);
    a.stop();
    proxy.pass();

    assert!(caller.await.expect("no panic").0.expect("two run").is_some());
    assert!((ms(150)..ms(200)).contains(&start.elapsed()), "{:?}", start.elapsed());
}

async fn stopped_majority_ends_the_lease_and_grants_nothing() {
    let servers = servers();
    let locks = manager(&servers).await;

    let start = Instant::now();
    let guard = locks.acquire(KEY, &PATIENT.expire(Duration::from_secs(1))).await.expect("free");
    servers[..2].iter().for_each(|server| server.stop());
    assert_eq!(guard.lost().await, LostReason::Expired);
    // A lease ends 1% + 2 ms early, for clock drift.
    assert_eq!(start.elapsed(), ms(1000 - 12));

    let start = Instant::now();
    let error = locks.acquire("other", &ONCE).await.expect_err("one server is no majority");
    // A vote ends before the attempt, so that its error can name a server.
    assert_eq!(start.elapsed(), ATTEMPT * 9 / 10);
    assert!(error.is_retryable() && !error.is_contended(), "{error}");
    assert!(locks.ping().await.is_err() && locks.holder("other").await.is_err());
    eventually("the lone vote is released", || servers[2].cli(&["EXISTS", "other"]) == "0").await;
}

async fn exactly_one_of_ten_callers_that_do_not_wait_runs_while_a_server_is_down() {
    let servers = servers();
    servers[2].kill();
    let url = url_of(&servers);
    let managers = join_all((0..10).map(|_| LockManager::connect(&url))).await;

    for round in 0..20 {
        let key = format!("job:{round}");
        let tries = managers
            .iter()
            .map(|locks| locks.as_ref().expect("two run").try_acquire(&*key, &PATIENT));
        let guards: Result<Vec<_>, _> = join_all(tries).await.into_iter().collect();
        assert_eq!(guards.expect("no failure").iter().flatten().count(), 1);
    }
}

async fn holder_reports_an_extension_that_one_server_has_missed() {
    let servers = servers();
    let [a, b, c] = &servers;
    let proxy = Proxy::start(a.port());
    let locks = connect([proxy.port(), b.port(), c.port()]).await;
    let operator = manager(&servers).await;

    let guard = locks.acquire(KEY, &PATIENT).await.expect("free");
    eventually("each server has the lock", || servers.iter().all(has_lock)).await;

    proxy.swallow();
    guard.extend(LONG_LEASE * 2).await.expect("two servers confirm it");

    // The operator's majority now includes the server with the old lease.
    c.stop();
    let holder = operator.holder(KEY).await.expect("two servers reply").expect("it is held");
    assert!(holder.remaining > Some(LONG_LEASE), "{holder:?}");
}

/// The holder reaches b and c, and the caller a and b.
async fn holder_behind_a_silent_server_is_not_ruled_out() {
    let servers = servers();
    let [a, b, c] = &servers;
    let [to_a, to_c] = [a, c].map(|server| Proxy::start(server.port()));
    let holder = connect([to_a.port(), b.port(), c.port()]).await;
    let caller = connect([a.port(), b.port(), to_c.port()]).await;
    to_a.refuse();
    to_c.refuse();

    let _guard = holder.acquire(KEY, &PATIENT).await.expect("it has a majority");
    let error = caller.try_acquire(KEY, &PATIENT).await.expect_err("it has none").to_string();
    assert!(error.contains("may hold the lock through a server that did not reply"), "{error}");
}

async fn lasting_split_is_an_error_and_not_contention() {
    let servers = servers();
    let locks = manager(&servers).await;
    occupy(&servers[0], "first");
    occupy(&servers[1], "second");

    let start = Instant::now();
    let error = locks.try_acquire(KEY, &PATIENT).await.expect_err("no one holds it");
    assert_eq!(start.elapsed(), ATTEMPT);
    assert!(
        error.is_retryable() && error.to_string().contains("the record of a crashed process"),
        "{error}"
    );
    assert_eq!(locks.holder(KEY).await.expect("no failure"), None);
    wait_until_free(&servers[2..]).await;

    occupy(&servers[1], "first");
    assert!(locks.try_acquire(KEY, &PATIENT).await.expect("it is held").is_none());
}

async fn split_of_plain_sets_is_not_contention() {
    let servers = servers();
    // The timeout ends before the first replies.
    let timeout = ms(50);
    let latency = ms(50);
    let proxies = servers.each_ref().map(|server| Proxy::with_latency(server.port(), latency));
    let locks = connect(proxies.each_ref().map(Proxy::port)).await;
    occupy(&servers[0], "first");
    occupy(&servers[1], "second");

    let start = Instant::now();
    let error = locks.acquire_unfenced(KEY, &PATIENT.timeout(timeout)).await.expect_err("a split");
    assert_eq!(start.elapsed(), ATTEMPT);
    assert!(error.is_retryable() && !error.is_contended(), "{error}");
}

async fn unconfirmed_extension_repairs_the_lock_and_a_missing_majority_ends_it() {
    let servers = servers();
    let [a, b, c] = &servers;
    let proxy = Proxy::start(c.port());
    let locks = connect([a.port(), b.port(), proxy.port()]).await;
    occupy(b, "rival");
    let guard = locks.acquire(KEY, &PATIENT).await.expect("two servers are free");

    proxy.set(Direction::Requests, Fault::Hold);
    b.cli(&["DEL", KEY]);
    let error = guard.extend(LONG_LEASE).await.expect_err("only one server confirms it");
    assert!(kind(&error) == Some(BackendErrorKind::Unavailable) && !guard.is_lost(), "{error}");
    eventually("it is repaired", || has_lock(b)).await;

    guard.extend(LONG_LEASE).await.expect("the repaired record counts");

    proxy.pass();
    [a, b].iter().for_each(|server| drop(server.cli(&["DEL", KEY])));
    let error = guard.extend(LONG_LEASE).await.expect_err("a rival may have had the lock");
    assert_eq!(loss(&error), Some(LostReason::Gone));
    wait_until_free(&servers).await;
}

async fn vote_that_arrives_after_its_release_is_taken_back() {
    let servers = servers();
    let [a, b, c] = &servers;
    let recorder = Recorder::before(c);
    let locks = connect([a.port(), b.port(), recorder.proxy.port()]).await;
    release(locks.acquire(KEY, &PATIENT).await.expect("free")).await;
    eventually("the third server knows the scripts", || {
        c.calls("del") == 1 && locks.in_hand().tasks == 0
    })
    .await;

    recorder.scripts.lock().expect("no panic").clear();
    recorder.proxy.set(Direction::Requests, Fault::Swallow);
    let guard = locks.acquire(KEY, &PATIENT).await.expect("two servers reply");
    eventually("the vote is sent", || recorder.first(":fence").is_some()).await;

    recorder.proxy.cut();
    recorder.proxy.pass();
    let reads = c.calls("get");
    release(guard).await;
    eventually("the release is executed", || c.calls("get") > reads).await;

    let reservations = c.calls("time");
    execute(c, &recorder.first(":fence").expect("it was seen"));
    assert!(c.calls("time") > reservations, "the late vote is granted");
    wait_until_free(&servers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consecutive_configurations_exclude_each_other() {
    let servers = servers();
    let mut last = None;
    for pair in [servers[0].url(), url_of(&servers[..2]), url_of(&servers)].windows(2) {
        for [holder, rival] in [[&pair[0], &pair[1]], [&pair[1], &pair[0]]] {
            let (holder, rival) =
                tokio::try_join!(LockManager::connect(holder), LockManager::connect(rival))
                    .expect("they run");
            let guard = holder.acquire(KEY, &PATIENT).await.expect("free");
            assert!(rival.acquire(KEY, &ONCE).await.expect_err("it is held").is_retryable());
            assert!(last.replace(guard.token()) < last);
            release(guard).await;
            wait_until_free(&servers).await;
        }
    }
}

async fn refused_vote_is_neither_released_nor_taken_back() {
    for setting in ["maxmemory", "min-replicas-to-write"] {
        let servers = servers();
        if setting == "min-replicas-to-write" && ignores_min_replicas(&servers[0]) {
            continue;
        }

        let locks = manager(&servers).await;
        warm_up(&locks).await;

        // The call fails only once both have replied, so it knows the outcome of both votes.
        let refusing = &servers[..2];
        for server in refusing {
            server.cli(&["CONFIG", "SET", setting, "1"]);
            server.cli(&["CONFIG", "RESETSTAT"]);
        }

        locks.acquire(KEY, &ONCE).await.expect_err("a majority refuses writes");
        sleep(ms(100)).await;

        for server in refusing {
            assert_eq!(server.calls("EVALSHA") + server.calls("EVAL"), 1, "with {setting}");
        }
        assert!(!has_lock(&servers[2]), "with {setting}");
    }
}

async fn late_release_is_reported_although_one_server_still_has_the_record() {
    let servers = servers();
    let [a, b, c] = &servers;
    let recorder = Recorder::before(a);

    // Without the third server, the first one has to vote. It is gone before the manager connects,
    // since a vote on a broken connection might have arrived, and would need a release.
    c.kill();
    let locks = connect([recorder.proxy.port(), b.port(), c.port()]).await;
    let guard = locks.acquire(KEY, &SHORT_LEASE).await.expect("two servers run");
    guard.lost().await;
    wait_until_free(&servers[..2]).await;

    let scripts = recorder.scripts.lock().expect("no panic").clone();
    let raise = scripts.iter().rfind(|script| script[4].ends_with(":fence")).expect("it has won");
    occupy(a, &raise[5]);

    // Only the server with the record replies.
    b.stop();
    assert_eq!(guard.release().await.expect("two are done"), ReleaseOutcome::AlreadyExpired);
    assert!(!has_lock(a));
}
