//! Bodies that fail, leaders that give up or disappear, and replies that are lost.

use std::{assert_matches, sync::mpsc, task::Context, thread};

use test_support::{Proxy, simulation::ROUND_TRIP};
use tokio::time::Instant;

use super::*;
use crate::common::{
    log::Log,
    poll::{assert_pending, on_wake, poll_once},
    simulated::ms,
    store::guarded,
};

simulated! {
    alone:
        error_of_the_body_goes_only_to_a_lone_call,
        failure_names_the_leader_and_shows_in_the_span_of_each_call,
        members_of_a_leader_that_shuts_down_go_local,
        calls_that_only_time_out_have_not_gone_local,
        calls_that_time_out_are_refused_and_never_run,
        members_of_a_leader_that_disappears_fail_and_do_not_run_again,
        join_whose_reply_is_lost_is_not_repeated,
        store_without_groups_is_reported_once_and_calls_go_local;
}

async fn error_of_the_body_goes_only_to_a_lone_call() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let log = Log::record();
    let ([leader, member, _], holder) = gathering(&store).await;
    let server = server_of(&store);
    let calls =
        [shop.post(server, &leader, &[1], 4).await, shop.post(server, &member, &[BAD], 3).await];
    let group = format!("stock:{{stock:7}}:{}.group:result", open_group(server));
    let lacks_text = |sold: &Sold| {
        is_group_failed(sold, "returned an error") && !is_group_failed(sold, "BadItem")
    };

    drop(holder);
    for call in calls {
        assert!(lacks_text(&call.await.expect("no panic")));
    }

    // Each release reads a line that begins with `!` as a failure.
    let verdict = server.cli(&["HGETALL", &group]);
    assert!(verdict.contains("\n!its body") && !verdict.contains("BadItem"), "{verdict}");
    assert_eq!(log.matching(|record| record.field("error").contains("BadItem")).len(), 1);

    assert_matches!(shop.call(&member, &[BAD]).await, Err(Error::BadItem));

    let locks = LockManager::in_memory();
    let holder = locks.lock(KEY).await.expect("it is free");
    let (first, second, _) =
        tokio::join!(shop.call(&locks, &[1]), shop.call(&locks, &[BAD]), holder.release());
    assert!(lacks_text(&first) && lacks_text(&second));
}

async fn failure_names_the_leader_and_shows_in_the_span_of_each_call() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let log = Log::record();
    let ([member, ..], holder) = gathering(&store).await;
    let leader = store.build(builder().label("shop-3")).await;
    let server = server_of(&store);
    let calls =
        [shop.post(server, &leader, &[1], 4).await, shop.post(server, &member, &[BAD], 3).await];

    drop(holder);
    for call in calls {
        let Ok(Err(Error::Lock(error))) = call.await else { panic!("the group has failed") };
        assert!(error.to_string().contains("(shop-3)"), "{error}");
    }
    assert_eq!([&leader, &member].map(|locks| locks.stats().failed_groups), [1, 0]);

    let spans = log.matching(|record| record.span == Some("cache_lock.fleet"));
    assert_eq!(Vec::from_iter(spans.iter().map(|span| span.field("outcome"))), [r#""failed""#; 2]);

    let events = log.matching(|record| record.field("error").contains("returned an error"));
    assert_eq!(events.len(), 2);
    assert!(events.iter().all(|event| event.within == ["cache_lock.fleet"]));
}

async fn members_of_a_leader_that_shuts_down_go_local() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([leader, member, _], holder) = gathering(&store).await;
    let server = server_of(&store);
    let refused = shop.post(server, &leader, &[1], 4).await;
    let returned = shop.post(server, &member, &[2], 3).await;

    leader.shutdown().await;
    assert_matches!(refused.await, Ok(Err(Error::Lock(LockError::ShutDown))));

    drop(holder);
    assert_eq!((sold(returned).await, shop.groups()), (vec![20], vec![vec![2]]));
    assert_eq!(member.stats().went_local, 1);
}

async fn calls_that_only_time_out_have_not_gone_local() {
    let store = TestStore::redis();
    let ([leader, member, _], _holder) = gathering(&store).await;
    let call =
        |locks: &LockManager| sell(locks.clone(), PATIENT.timeout(ms(500)), Shop::open(), vec![1]);

    let results = tokio::join!(biased; call(&leader), call(&member));
    for (result, locks) in [(results.0, leader), (results.1, member)] {
        assert_matches!(result, Err(Error::Lock(LockError::Contended { .. })));
        assert_eq!(locks.stats().went_local, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_go_local_if_the_runtime_of_their_leader_is_blocked_or_gone() {
    for is_gone in [false, true] {
        let (store, shop) = (TestStore::redis(), Shop::open());
        let server = server_of(&store);
        // On real time, a busy machine must not make a request time out.
        let patient = builder().attempt_timeout(Duration::from_secs(20));
        let holder = store.build(patient.clone()).await.lock(KEY).await.expect("it is free");
        let member = store.build(patient).await;
        let leader = store.build(builder().attempt_timeout(Duration::from_secs(3))).await;
        let ((resume, resumed), mut call) = (mpsc::channel(), shop.call(&leader, &[1]));
        let thread = thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
            assert!(runtime.block_on(poll_once(Pin::new(&mut call))).is_none());
            let runtime = (!is_gone).then_some(runtime);
            resumed.recv().expect("the test goes on");
            runtime.map(|runtime| runtime.block_on(call).expect("the lock is free"))
        });
        wait_for_room(server, 4).await;
        let returned = shop.post(server, &member, &[2], 3).await;
        drop(holder);
        assert_eq!((guarded(sold(returned)).await, shop.groups()), (vec![20], vec![vec![2]]));
        resume.send(()).expect("the thread waits");
        assert_eq!(thread.join().expect("no panic"), (!is_gone).then(|| vec![10]));
    }
}

async fn calls_that_time_out_are_refused_and_never_run() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let (managers, holder) = gathering(&store).await;
    let options = PATIENT.timeout(ms(700));
    let calls =
        managers.iter().map(|locks| sell(locks.clone(), options, Arc::clone(&shop), vec![1]));

    let start = Instant::now();
    for refused in futures_util::future::join_all(calls).await {
        assert_matches!(refused, Err(Error::Lock(LockError::Contended { .. })));
    }

    // The leader may give up as much as 100 ms late.
    let waited = start.elapsed();
    assert!((ms(700)..=ms(800)).contains(&waited), "{waited:?}");
    assert_eq!(managers.each_ref().map(|locks| locks.stats().contended), [1, 1, 1]);

    drop(holder);
    for locks in &managers {
        wait_until_idle(locks).await;
    }
    assert_eq!(shop.groups().len(), 0);
}

async fn members_of_a_leader_that_disappears_fail_and_do_not_run_again() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([_, member, _], holder) = gathering(&store).await;
    let server = server_of(&store);
    let proxy = Proxy::start(server.port());
    let leader = connect_through(server, &proxy).await;

    let closed = shop.gate.acquire().await;
    let own = shop.post(server, &leader, &[1], 4).await;
    let other = shop.post(server, &member, &[2], 3).await;
    drop(holder);
    eventually("the body runs", || !shop.groups().is_empty()).await;

    let start = Instant::now();
    proxy.refuse();
    drop(closed);
    assert_eq!(sold(own).await, [10]);
    assert!(is_group_failed(&other.await.expect("no panic"), "its leader"));

    // A member reads the group every 200 ms.
    let waited = start.elapsed();
    assert!(waited.abs_diff(GROUP_LIFETIME) <= ms(200), "{waited:?}");
    assert_eq!(shop.groups(), [[1, 2]]);
}

async fn join_whose_reply_is_lost_is_not_repeated() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([leader, ..], holder) = gathering(&store).await;
    let server = server_of(&store);
    let proxy = Proxy::start(server.port());
    let member = connect_through(server, &proxy).await;
    let first = shop.post(server, &leader, &[1], 4).await;

    // Only a request that names the group can join it.
    let pointer = open_group(server);
    proxy.swallow_replies_from(String::leak(pointer));
    let second = shop.post(server, &member, &[2], 3).await;

    // The reply has to reach the proxy.
    sleep(ROUND_TRIP).await;
    proxy.pass();
    proxy.cut();
    drop(holder);
    assert_eq!([sold(first).await, sold(second).await], [[10], [20]]);
    assert_eq!(shop.groups(), [[1, 2]]);
}

async fn store_without_groups_is_reported_once_and_calls_go_local() {
    let without = |rule| {
        let store = TestStore::redis();
        server_of(&store).cli(&["ACL", "SETUSER", "default", rule]);
        store
    };

    for (store, reason) in [
        (without("-hset"), "+hset"),
        (without("-subscribe"), "notifications"),
        (TestStore::quorum(), "quorum"),
    ] {
        let locks = store.manager().await;
        let shop = Shop::open();
        let log = Log::record();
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

/// Reports the name of the thread that drops it.
struct Argument(mpsc::Sender<Option<String>>);

impl Drop for Argument {
    fn drop(&mut self) {
        let _ = self.0.send(thread::current().name().map(str::to_owned));
    }
}

#[cache_lock(prefix = "stock", key = "7", combine = items, fleet = "echo-v1", with = locks, options = PATIENT)]
async fn echo(
    #[lock_shared] locks: LockManager,
    #[lock_shared] _argument: Argument,
    items: Vec<u32>,
) -> Sold {
    Ok(items)
}

/// A drop that blocked the manager's thread would stop its renewals.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_is_dropped_during_its_reply_leaves_its_arguments_to_its_runtime() {
    const ROOM: i64 = 1000;
    let store = TestStore::redis();
    let ([leader, member, _], holder) = gathering(&store).await;
    let leading = tokio::spawn(echo(leader, Argument(mpsc::channel().0), vec![1]));
    wait_for_room(server_of(&store), ROOM - 1).await;

    let (sender, dropped_on) = mpsc::channel();
    let mut call = Box::pin(echo(member.clone(), Argument(sender), vec![2]));
    assert_pending(&mut call);
    wait_for_room(server_of(&store), ROOM - 2).await;

    let call = Arc::new(Mutex::new(Some(call)));
    let to_drop = Arc::clone(&call);
    let waker = on_wake(move || drop(to_drop.lock().expect("no panic").take()));
    if let Some(call) = &mut *call.lock().expect("no panic") {
        assert!(call.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    }

    drop(holder);
    assert_eq!(guarded(sold(leading)).await, [1]);
    let thread = dropped_on.recv_timeout(Duration::from_mins(1)).expect("it is dropped");
    assert_ne!(thread.as_deref(), Some("cache-lock"));
}
