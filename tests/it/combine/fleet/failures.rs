//! Bodies that fail, leaders that give up or disappear, and replies that are lost.

use test_support::Proxy;

use super::*;
use crate::common::{fleet::guarded, log::Log, poll::poll_once};

fn is_group_failed(sold: &Sold, text: &str) -> bool {
    matches!(sold, Err(Error::Lock(LockError::GroupFailed { reason, .. })) if reason.contains(text))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn error_of_the_body_goes_only_to_a_lone_call() {
    let (fleet, shop) = (Fleet::redis(), Shop::open());
    let (([leader, member, _], holder), server) = (gathering(&fleet).await, server_of(&fleet));
    let calls = [shop.post(server, &leader, &[1], 4), shop.post(server, &member, &[BAD], 3)];
    drop(holder);
    for call in calls {
        assert!(is_group_failed(&call.await.expect("no panic"), "BadItem"));
    }
    assert!(matches!(shop.call(&member, &[BAD]).await, Err(Error::BadItem)));

    let locks = LockManager::in_memory();
    let holder = locks.lock(KEY).await.expect("it is free");
    let (first, second, _) =
        tokio::join!(shop.call(&locks, &[1]), shop.call(&locks, &[BAD]), holder.release());
    assert!(is_group_failed(&first, "BadItem") && is_group_failed(&second, "BadItem"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_a_leader_that_shuts_down_go_local() {
    let (fleet, shop) = (Fleet::redis(), Shop::open());
    let (([leader, member, _], holder), server) = (gathering(&fleet).await, server_of(&fleet));
    let (refused, returned) =
        (shop.post(server, &leader, &[1], 4), shop.post(server, &member, &[2], 3));
    leader.shutdown().await;
    assert!(matches!(refused.await, Ok(Err(Error::Lock(LockError::ShutDown)))));
    wait_until("it has gone local", || member.stats().went_local == 1);
    drop(holder);
    assert_eq!((sold(returned).await, shop.groups()), (vec![20], vec![vec![2]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_go_local_if_the_runtime_of_their_leader_is_blocked_or_gone() {
    for is_gone in [false, true] {
        let (fleet, shop) = (Fleet::redis(), Shop::open());
        let (([_, member, _], holder), server) = (gathering(&fleet).await, server_of(&fleet));
        let leader = fleet.build(builder().attempt_timeout(Duration::from_secs(3))).await;
        let ((resume, resumed), mut call) = (std::sync::mpsc::channel(), shop.call(&leader, &[1]));
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            assert!(runtime.block_on(poll_once(Pin::new(&mut call))).is_none());
            let runtime = (!is_gone).then_some(runtime);
            resumed.recv().expect("the test goes on");
            runtime.map(|runtime| runtime.block_on(call).expect("the lock is free"))
        });
        wait_for_room(server, 4);
        let returned = shop.post(server, &member, &[2], 3);
        drop(holder);
        assert_eq!((guarded(sold(returned)).await, shop.groups()), (vec![20], vec![vec![2]]));
        resume.send(()).expect("the thread waits");
        assert_eq!(thread.join().expect("no panic"), (!is_gone).then(|| vec![10]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_time_out_are_refused_and_never_run() {
    let (fleet, shop) = (Fleet::redis(), Shop::open());
    let (managers, holder) = gathering(&fleet).await;
    let options = PATIENT.timeout(Duration::from_millis(700));
    let calls =
        managers.iter().map(|locks| sell(locks.clone(), options, Arc::clone(&shop), vec![1]));
    for refused in guarded(futures_util::future::join_all(calls)).await {
        assert!(matches!(refused, Err(Error::Lock(LockError::Contended { .. }))), "{refused:?}");
    }
    drop(holder);
    for locks in &managers {
        wait_until_idle(locks).await;
    }
    assert_eq!(shop.groups().len(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_a_leader_that_disappears_fail_and_do_not_run_again() {
    let (fleet, shop) = (Fleet::redis(), Shop::open());
    let (([_, member, _], holder), server) = (gathering(&fleet).await, server_of(&fleet));
    let proxy = Proxy::start(server.port());
    let leader = builder().connect(&server.url_through(proxy.port())).await.expect("it runs");
    let closed = shop.gate.acquire().await;
    let (own, other) = (shop.post(server, &leader, &[1], 4), shop.post(server, &member, &[2], 3));
    drop(holder);
    wait_until("the body runs", || !shop.groups().is_empty());
    proxy.refuse();
    drop(closed);
    assert_eq!(sold(own).await, [10]);
    assert!(is_group_failed(&guarded(other).await.expect("no panic"), "its leader"));
    assert_eq!(shop.groups(), [[1, 2]]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_whose_reply_is_lost_is_not_repeated() {
    let (fleet, shop) = (Fleet::redis(), Shop::open());
    let (([leader, ..], holder), server) = (gathering(&fleet).await, server_of(&fleet));
    let proxy = Proxy::start(server.port());
    let member = builder().connect(&server.url_through(proxy.port())).await.expect("it runs");
    let first = shop.post(server, &leader, &[1], 4);
    // Only a request that names the group can join it.
    let pointer = server.cli(&["GET", "stock:{stock:7}:sell-v1.open:result"]);
    proxy.swallow_replies_from(String::leak(pointer));
    let second = shop.post(server, &member, &[2], 3);
    proxy.pass();
    proxy.cut();
    drop(holder);
    assert_eq!([sold(first).await, sold(second).await], [[10], [20]]);
    assert_eq!(shop.groups(), [[1, 2]]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_without_groups_is_reported_once_and_calls_go_local() {
    let without = |rule| {
        let fleet = Fleet::redis();
        server_of(&fleet).cli(&["ACL", "SETUSER", "default", rule]);
        fleet
    };
    for (fleet, reason) in [
        (without("-hset"), "+hset"),
        (without("-subscribe"), "notifications"),
        (Fleet::quorum(), "quorum"),
    ] {
        let (locks, shop, log) = (manager(&fleet).await, Shop::open(), Log::record());
        locks.receives_pushes().await.expect("the server runs");
        for _ in 0..3 {
            assert_eq!(shop.call(&locks, &[1]).await.ok(), Some(vec![10]));
        }
        let warnings = log.matching(|record| {
            record.field("fleet") == "sell-v1" && record.field("reason").contains(reason)
        });
        assert_eq!((warnings.len(), locks.stats().went_local), (1, 3), "{reason}");
    }
}
