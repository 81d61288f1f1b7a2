//! More calls than fit into the groups that a process may have.

use test_support::Proxy;
use tokio::{task::JoinSet, time::Instant};

use super::*;
use crate::common::{poll::poll_once, simulated::ms};

simulated! {
    alone:
        waiting_calls_cause_few_requests,
        dropped_calls_are_withdrawn,
        calls_in_the_backlog_time_out,
        drain_refuses_the_backlog_at_once,
        groups_of_a_dead_leader_hold_up_no_later_call,
        overloaded_fleet_keeps_serving;
}

async fn managers(store: &TestStore, count: usize) -> Vec<LockManager> {
    futures_util::future::join_all((0..count).map(|_| store.manager())).await
}

/// Makes a hundred calls at once, of which two groups take ten.
async fn backlog(shop: &Arc<Shop>, locks: &LockManager) -> JoinSet<Sold> {
    let calls = (0..100).map(|buyer| shop.call(locks, &[buyer]));
    let mut calls = Vec::from_iter(calls);
    for call in &mut calls {
        assert!(poll_once(Pin::new(call)).await.is_none());
    }

    sleep(ms(100)).await;
    calls.into_iter().collect()
}

async fn waiting_calls_cause_few_requests() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let managers = managers(&store, 8).await;
    let holder = store.manager().await.lock(KEY).await.expect("it is free");

    let mut calls = JoinSet::new();
    for (buyer, locks) in (1000..2000).zip(managers.iter().cycle()) {
        calls.spawn(shop.call(locks, &[buyer]));
        sleep(ms(1)).await;
    }

    let scripts = || server_of(&store).calls("evalsha");
    let before = scripts();
    sleep(ms(1000)).await;
    let in_a_second = scripts() - before;
    assert!(in_a_second <= 130, "{in_a_second}");

    drop(holder);
    assert!(calls.join_all().await.iter().all(Result::is_ok));
    assert_eq!(shop.groups().concat().len(), 1000);
}

async fn dropped_calls_are_withdrawn() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([locks, ..], holder) = gathering(&store).await;

    backlog(&shop, &locks).await.shutdown().await;
    drop(holder);

    wait_until_idle(&locks).await;
    assert_eq!(shop.groups(), [[0, 1, 2, 3, 4], [5, 6, 7, 8, 9]]);
}

async fn calls_in_the_backlog_time_out() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([locks, ..], holder) = gathering(&store).await;
    let calls = backlog(&shop, &locks).await;

    let start = Instant::now();
    let refused = sell(locks, PATIENT.timeout(ms(300)), Arc::clone(&shop), vec![100]).await;
    assert!(matches!(refused, Err(Error::Lock(LockError::Contended { .. }))), "{refused:?}");
    assert!((ms(300)..=ms(302)).contains(&start.elapsed()), "{:?}", start.elapsed());

    drop(holder);
    calls.join_all().await;
    assert_eq!(shop.groups().concat(), Vec::from_iter(0..100));
}

async fn drain_refuses_the_backlog_at_once() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([locks, ..], holder) = gathering(&store).await;
    let mut calls = backlog(&shop, &locks).await;

    let start = Instant::now();
    let drain = tokio::spawn(async move { locks.drain(Duration::MAX).await });
    for _ in 0..90 {
        let refused = calls.join_next().await;
        assert!(matches!(refused, Some(Ok(Err(Error::Lock(LockError::ShutDown))))), "{refused:?}");
    }
    assert_eq!(start.elapsed(), Duration::ZERO);

    drop(holder);
    assert!(calls.join_all().await.iter().all(Result::is_ok));
    assert_eq!(drain.await.ok(), Some(0));
}

async fn groups_of_a_dead_leader_hold_up_no_later_call() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([member, ..], holder) = gathering(&store).await;
    let server = server_of(&store);
    let proxy = Proxy::start(server.port());
    let leader = connect_through(server, &proxy).await;

    for _ in 0..3 {
        shop.post(server, &leader, &[1, 2, 3, 4], 1).await;
        shop.post(server, &member, &[5], 0).await;
    }

    let start = Instant::now();
    proxy.refuse();
    drop(holder);
    assert_eq!(shop.call(&member, &[6]).await.ok(), Some(vec![60]));

    // The leader misses two renewals, and the next read shows that.
    assert!(start.elapsed() < ms(500 + 200), "{:?}", start.elapsed());
}

/// The lock has time for 100 groups of five, and twice as many calls arrive.
async fn overloaded_fleet_keeps_serving() {
    let store = TestStore::redis();
    let shop = Shop::slow(ms(100));
    let managers = managers(&store, 4).await;

    let mut calls = JoinSet::new();
    for locks in managers.iter().cycle().take(1000) {
        calls.spawn(sell(locks.clone(), PATIENT.timeout(ms(2000)), Arc::clone(&shop), vec![1]));
        sleep(ms(10)).await;
    }

    let served = shop.groups().concat().len();
    assert!(served >= 450, "{served}");

    let refused = calls.join_all().await.iter().filter(|sold| sold.is_err()).count();
    assert_eq!(shop.groups().concat().len(), 1000 - refused);

    let counted: u64 = managers.iter().map(|locks| locks.stats().contended).sum();
    assert_eq!(counted, refused as u64);
}
