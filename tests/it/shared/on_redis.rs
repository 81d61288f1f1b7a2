//! Readers and permits on a server: their requests, killed processes, and restricted servers.

use std::{sync::Arc, time::Duration};

use cache_lock::{LockManager, LockOptions};
use test_support::{
    LONG_LEASE, PatternSubscriber, Proxy, RedisServer, eventually, simulation::ROUND_TRIP,
    wait_until,
};
use tokio::{
    sync::Barrier,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::common::{
    child,
    simulated::{ms, simulated},
    store::{PATIENT, guarded, release},
    timing::assert_at_most,
    waiters::{assert_released, wait_until_clean, wait_until_listed},
};

simulated! {
    alone:
        first_reader_after_a_writer_admits_the_others_and_bars_for_the_next_writer,
        first_reader_skips_a_manager_that_has_gone,
        overlapping_readers_share_one_entry_and_its_renewals,
        waiters_send_few_requests,
        writer_without_pushes_keeps_its_turn;
}

const SECOND: LockOptions = PATIENT.expire(Duration::from_secs(1));

async fn manager(url: &str) -> LockManager {
    LockManager::connect(url).await.expect("the server runs")
}

/// A manager whose pushes arrive from its first request on.
async fn listening(url: &str) -> LockManager {
    let locks = manager(url).await;
    assert!(locks.receives_pushes().await.expect("the server runs"));
    locks
}

fn entries(server: &RedisServer) -> usize {
    server.cli(&["GET", "room"]).matches('=').count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the child process of other tests"]
async fn victim() {
    let (locks, role) = child::task::<String>().await;
    let _shares = match &*role {
        "reader" => vec![locks.acquire_read("room", &SECOND).await],
        "permits" => vec![
            locks.acquire_permit("room", 3, &SECOND).await,
            locks.acquire_permit("room", 3, &SECOND).await,
        ],
        _ => return drop(locks.acquire("room", &PATIENT).await),
    };
    child::report("holding");
    std::future::pending().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_reader_ends_while_another_renews() {
    let server = RedisServer::start();
    let locks = manager(&server.url()).await;
    let living = locks
        .acquire_read("room", &SECOND.expire(Duration::from_secs(2)))
        .await
        .expect("it is free");
    let mut victim = child::start("shared::on_redis::victim", &server, &"reader");
    child::next_message(&mut victim).await;
    assert_eq!(entries(&server), 2);
    drop(victim);
    wait_until("a renewal drops the dead share", || entries(&server) == 1);
    assert!(!living.is_lost());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permits_of_a_killed_process_come_back() {
    let server = RedisServer::start();
    let locks = manager(&server.url()).await;
    let permit = || locks.acquire_permit("room", 3, &PATIENT);
    let _living = permit().await.expect("it is free");
    let mut victim = child::start("shared::on_redis::victim", &server, &"permits");
    child::next_message(&mut victim).await;
    assert_eq!(entries(&server), 3);
    drop(victim);
    let _both = guarded(async { tokio::try_join!(permit(), permit()) }).await.expect("they expire");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bar_of_a_killed_writer_ends() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server.url()).await, manager(&server.url()).await);
    let _reading = here.acquire_read("room", &PATIENT).await.expect("it is free");
    let victim = child::start("shared::on_redis::victim", &server, &"writer");
    wait_until_listed(&server, 1).await;
    drop(victim);
    for locks in [&there, &here] {
        let _joined = guarded(locks.acquire_read("room", &PATIENT)).await.expect("the bar ends");
    }
    assert_eq!(server.cli(&["EXISTS", "room:{room}:waiting"]), "0");
}

/// The waiters' own timers would admit them too, so the test reads the record.
async fn first_reader_after_a_writer_admits_the_others_and_bars_for_the_next_writer() {
    let server = RedisServer::start();
    let locks = listening(&server.url()).await;
    let writing = locks.acquire("room", &PATIENT).await.expect("it is free");

    let mut readers = JoinSet::new();
    for listed in 1..=3 {
        let reader = listening(&server.url()).await;
        readers.spawn(async move { reader.acquire_read("room", &PATIENT).await });
        wait_until_listed(&server, listed).await;
    }

    let writer = listening(&server.url()).await;
    let writer = tokio::spawn(async move { writer.acquire("room", &PATIENT).await });
    wait_until_listed(&server, 4).await;

    let start = Instant::now();
    release(writing).await;
    let first = readers.join_next().await;
    // The round trips are for `NOSCRIPT`, the release and the claim.
    assert_at_most(start.elapsed(), 3 * ROUND_TRIP);
    assert_eq!(entries(&server), 3);
    assert!(locks.try_acquire_read("room", &PATIENT).await.expect("the server runs").is_none());

    drop((first, readers.join_all().await));
    release(writer.await.expect("it does not panic").expect("it is next")).await;
    wait_until_clean(&server).await;
}

/// PUBLISH counts a monitoring tool among the receivers of a grant.
async fn first_reader_skips_a_manager_that_has_gone() {
    let server = RedisServer::start();
    let _watcher = PatternSubscriber::of(&server);
    let proxy = Proxy::start(server.port());
    let locks = listening(&server.url()).await;
    let writing = locks.acquire("room", &PATIENT).await.expect("it is free");

    let mut readers = JoinSet::new();
    for (url, listed) in [(server.url(), 1), (server.url_through(proxy.port()), 2)] {
        let reader = listening(&url).await;
        readers.spawn(async move { reader.acquire_read("room", &PATIENT).await });
        wait_until_listed(&server, listed).await;
    }
    proxy.refuse();
    sleep(ms(10)).await;

    release(writing).await;
    let _first = readers.join_next().await;
    assert_eq!(entries(&server), 1);
}

async fn overlapping_readers_share_one_entry_and_its_renewals() {
    const READERS: usize = 1000;
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let locks = listening(&server.url_through(proxy.port())).await;
    let all = Arc::new(Barrier::new(READERS + 1));
    let mut readers = JoinSet::new();

    let before = proxy.commands();
    for _ in 0..READERS {
        let locks = locks.clone();
        let all = Arc::clone(&all);
        readers.spawn(async move {
            let reading = locks.acquire_read("room", &PATIENT.expire(Duration::from_secs(3))).await;
            all.wait().await;
            sleep(ms(1500)).await;
            assert!(!reading.expect("there is no writer").is_lost());
        });
    }

    all.wait().await;
    assert_eq!(entries(&server), 1);

    readers.join_all().await;
    assert_released(&locks, &server).await;
    assert_eq!(proxy.commands() - before, 6);
    assert_eq!(server.calls("get"), 6, "a renewal names the share once");
}

async fn waiters_send_few_requests() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let holder = manager(&server.url()).await;
    let locks = listening(&server.url_through(proxy.port())).await;
    let held =
        (holder.acquire("doc", &PATIENT).await, holder.acquire_permit("gate", 1, &PATIENT).await);

    let before = proxy.commands();

    let mut waiters = JoinSet::new();
    for locks in vec![locks; 200] {
        let reader = locks.clone();
        waiters.spawn(async move { reader.acquire_read("doc", &PATIENT).await.map(drop) });
        waiters.spawn(async move { locks.acquire_permit("gate", 1, &PATIENT).await.map(drop) });
    }

    sleep(ms(1500)).await;
    // One request a second for each key.
    assert_eq!(proxy.commands() - before, 2 * 2);

    drop(held);
    assert!(waiters.join_all().await.iter().all(Result::is_ok));
}

async fn writer_without_pushes_keeps_its_turn() {
    let server = RedisServer::start();
    server.cli(&["ACL", "SETUSER", "default", "-subscribe", "-publish"]);
    let readers = manager(&server.url()).await;
    let writer = manager(&server.url()).await;

    let reading = readers.acquire_read("room", &PATIENT).await.expect("it is free");
    let writer = tokio::spawn(async move { writer.acquire("room", &PATIENT).await });
    eventually("the writer has barred", || !server.cli(&["GET", "room"]).contains(", ")).await;

    reading.release().await.expect("the server runs");
    assert!(readers.try_acquire_read("room", &PATIENT).await.expect("the server runs").is_none());

    release(writer.await.expect("it does not panic").expect("it is next")).await;
    wait_until_clean(&server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_server_extends_and_releases_shares_and_refuses_new_ones() {
    let server = RedisServer::start();
    let locks = manager(&server.url()).await;
    let permit = || locks.try_acquire_permit("room", 3, &PATIENT);
    let held =
        [permit().await, permit().await].map(|held| held.ok().flatten().expect("it is free"));
    held[0].extend(2 * LONG_LEASE).await.expect("it loads the script");
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert!(!permit().await.expect_err("the server is full").is_contended());
    for (left, permit) in [1, 0].into_iter().zip(held) {
        permit.extend(3 * LONG_LEASE).await.expect("it needs no more memory");
        permit.release().await.expect("it frees memory");
        assert_eq!(entries(&server), left);
    }
}

/// The reader does not wait, so no expiring bar can admit it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_writers_on_the_list_bar_no_reader() {
    let server = RedisServer::start();
    let (here, there) = (manager(&server.url()).await, manager(&server.url()).await);
    let _reading = here.acquire_read("room", &PATIENT).await.expect("it is free");
    // What four killed writers leave behind once the first one's bar has ended.
    for writer in ["1", "2", "3", "4"] {
        let token = format!("cl2:dead.{writer}.0:0123456789abcdef0");
        server.cli(&["ZADD", "room:{room}:waiting", writer, &token]);
    }
    let joined = there.try_acquire_read("room", &PATIENT).await.expect("the server runs");
    assert!(joined.is_some(), "{}", server.cli(&["GET", "room"]));
    assert_eq!(server.cli(&["EXISTS", "room:{room}:waiting"]), "0");
}
