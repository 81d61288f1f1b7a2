//! After `invalidate`, no caller gets the old value, and no earlier computation records it.

use std::{
    assert_matches,
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use cache_lock::{BackendErrorKind, LockError, LockManager, MemoryStore, OnLost};
use test_support::{Cluster, Direction, Proxy, RedisServer, Verdict, eventually};
use tokio::time::sleep;

use super::{Calling, HOUR, LOCAL, LOCKED, RECORDED, Work, all, call, calling, sorted};
use crate::common::{
    log::Log,
    proxied::{behind_proxy, connect_through},
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, on_each_store_but_quorum, release},
    timing::warm_manager,
};

on_each_store_but_quorum!(
    every_process_computes_again,
    only_that_version_and_namespace_is_deleted,
    body_that_holds_the_key_may_invalidate,
    computation_may_invalidate_itself,
    taken_lock_does_not_delay_it,
    it_works_during_a_drain
);

simulated! {
    without_quorum:
        running_computation_leaves_no_record,
        running_refresh_leaves_no_record,
        computation_that_has_lost_its_lock_records_nothing,
        computation_that_outlasts_its_lease_records_nothing,
        former_holder_does_not_overwrite_the_next_one,
        marker_of_an_unrecordable_value_is_deleted,
        later_caller_elsewhere_gets_a_new_value,
        other_version_still_records,
        read_without_the_lock_keeps_the_note,
        holder_with_waiters_deletes_an_earlier_note,
        new_record_outlasts_the_one_that_it_replaces,
        flight_that_waits_for_its_lock_stays,
        invalidations_add_no_computations;
    each_store: kept_values_are_dropped, earlier_waiter_takes_over_from_a_dropped_leader, later_callers_share_a_new_computation;
    [quorum]: quorum_has_no_record_to_delete;
    alone:
        outage_is_an_error,
        invalid_key_is_an_error,
        kept_value_may_use_its_manager_when_it_is_dropped,
        short_outage_is_waited_out,
        refused_request_is_an_error,
        unanswered_request_is_an_error,
        later_caller_shares_no_earlier_read,
        later_caller_shares_no_earlier_write,
        it_is_one_request_with_the_minimal_rights_on_a_full_server,
        it_works_on_a_cluster,
        failing_leaders_of_an_old_flight_wake_one_waiter_each;
}

async fn value(locks: &LockManager, work: &Work) -> usize {
    call(locks.clone(), RECORDED, work.clone()).await.expect("no error")
}

async fn every_process_computes_again(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_is_done();
    here.invalidate("room", &RECORDED).await.expect("a missing value is no error");

    for expected in 1..=3 {
        assert_eq!([value(&there, &work).await, value(&here, &work).await], [expected; 2]);
        here.invalidate("room", &RECORDED).await.expect("no failure");
    }
    assert_eq!(there.holder("room").await.expect("no failure"), None);
}

async fn only_that_version_and_namespace_is_deleted(store: TestStore) {
    let plain = store.manager().await;
    let shop = store.build(LockManager::builder().namespace("shop")).await;
    let work = Work::that_is_done();
    let values = async || {
        let mut values = Vec::new();
        for (locks, version) in [(&plain, 2), (&shop, 0), (&shop, 2)] {
            let options = RECORDED.version(version);
            values.push(call(locks.clone(), options, work.clone()).await.expect("no error"));
        }
        values
    };

    assert_eq!(values().await, [1, 2, 3]);
    shop.invalidate("room", &RECORDED.version(2)).await.expect("no failure");
    assert_eq!(values().await, [1, 2, 4]);
}

async fn body_that_holds_the_key_may_invalidate(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_is_done());
    assert_eq!(value(&locks, &work).await, 1);

    let update = locks.run("room", &PATIENT, async |_| locks.invalidate("room", &RECORDED).await);
    update.await.expect("it is free").expect("no failure");
    assert_eq!(value(&locks, &work).await, 2);
}

async fn computation_may_invalidate_itself(store: TestStore) {
    let locks = store.manager().await;
    let compute = async || locks.invalidate("room", &RECORDED).await.map(|()| 7_usize);

    assert_eq!(locks.single_flight("room", &RECORDED, compute).await.ok(), Some(7));
    assert_eq!(value(&locks, &Work::that_is_done()).await, 1);
}

async fn taken_lock_does_not_delay_it(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_is_done();
    assert_eq!(value(&here, &work).await, 1);
    let guard = there.acquire("room", &PATIENT).await.expect("it is free");

    here.invalidate("room", &RECORDED.lock(ONCE)).await.expect("no failure");
    release(guard).await;

    // The note concerns only that holder.
    assert_eq!([value(&here, &work).await, value(&there, &work).await], [2; 2]);
}

async fn it_works_during_a_drain(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_is_done();
    assert_eq!(value(&there, &work).await, 1);
    let guard = here.acquire("job", &PATIENT).await.expect("it is free");

    tokio::join!(biased; here.drain(HOUR), async {
        here.invalidate("room", &RECORDED).await.expect("no failure");
        release(guard).await;
    });
    assert_eq!(value(&there, &work).await, 2);
}

/// Invalidates while the computation of `work` runs, and then lets it end.
async fn invalidate_during(work: &Work, locks: &LockManager) {
    eventually("it computes", || work.begun() == 1).await;
    locks.invalidate("room", &RECORDED.lock(ONCE)).await.expect("no failure");
    work.let_go();
}

async fn later_caller_elsewhere_gets_a_new_value(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_waits();

    // The guard makes both earlier callers wait until the computation begins.
    let guard = there.acquire("room", &PATIENT).await.expect("it is free");
    let earlier = tokio::spawn(all([(); 2].map(|()| calling(&there, RECORDED, &work))));
    release(guard).await;
    eventually("it computes", || work.begun() == 1).await;

    here.invalidate("room", &RECORDED.lock(ONCE)).await.expect("no failure");
    let later = [(); 3].map(|()| calling(&there, RECORDED, &work));
    work.let_go();

    assert_eq!(sorted(&all(later).await).0, [2; 3]);
    assert_eq!(sorted(&earlier.await.expect("no panic")).0, [1; 2]);
    assert_eq!(value(&here, &work).await, 2);
}

async fn invalidations_add_no_computations(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_waits());
    let first = tokio::spawn(calling(&locks, RECORDED, &work));
    eventually("it computes", || work.begun() == 1).await;

    let mut later = Vec::new();
    for _ in 0..10 {
        locks.invalidate("room", &RECORDED).await.expect("no failure");
        later.push(calling(&locks, RECORDED, &work));
    }
    assert_eq!(locks.in_hand().flights, 1, "the later calls share one flight");
    work.let_go();

    assert_eq!(first.await.expect("no panic").ok(), Some(1));
    assert_eq!(sorted(&all(later).await).0, [2; 10]);
}

async fn read_without_the_lock_keeps_the_note(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_waits();
    let computing = tokio::spawn(calling(&there, RECORDED, &work));
    eventually("it computes", || work.begun() == 1).await;

    here.invalidate("room", &RECORDED).await.expect("no failure");
    let later = tokio::spawn(calling(&here, RECORDED, &work));
    sleep(ms(100)).await;
    work.let_go();

    assert_eq!(computing.await.expect("no panic").ok(), Some(1));
    assert_eq!(later.await.expect("no panic").ok(), Some(2));
}

async fn holder_with_waiters_deletes_an_earlier_note(store: TestStore) {
    let (here, work) = (store.manager().await, Work::that_is_done());
    let mut others = Vec::new();
    for _ in 0..3 {
        others.push(warm_manager(&store).await);
    }

    let guard = here.acquire("room", &PATIENT).await.expect("it is free");
    here.invalidate("room", &RECORDED).await.expect("no failure");
    let calls = Vec::from_iter(others.iter().map(|locks| calling(locks, RECORDED, &work)));
    let calls = tokio::spawn(all(calls));
    sleep(ms(100)).await;
    release(guard).await;

    assert_eq!(sorted(&calls.await.expect("no panic")).0, [1; 3]);
}

async fn new_record_outlasts_the_one_that_it_replaces(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_is_done());
    let options = LOCKED.record(ms(1000)).stale(ms(500));
    let value_after = async |pause| {
        sleep(ms(pause)).await;
        call(locks.clone(), options, work.clone()).await.expect("no error")
    };

    assert_eq!([value_after(0).await, value_after(1100).await], [1, 2]);
    assert_eq!(value_after(600).await, 2, "after a refresh");

    locks.invalidate("room", &options).await.expect("no failure");
    assert_eq!([value_after(200).await, value_after(800).await], [3, 3], "after an invalidation");
}

async fn flight_that_waits_for_its_lock_stays(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_is_done());
    let guard = locks.acquire("room", &PATIENT).await.expect("it is free");

    let earlier = calling(&locks, LOCKED, &work);
    locks.invalidate("room", &LOCKED).await.expect("no failure");
    let calls = tokio::spawn(all([earlier, calling(&locks, LOCKED, &work)]));
    release(guard).await;
    assert_eq!(sorted(&calls.await.expect("no panic")).0, [1; 2]);

    locks.invalidate("room", &LOCKED).await.expect("no failure");
    assert_eq!(locks.in_hand().flights, 0);
}

async fn invalid_key_is_an_error() {
    let error = LockManager::in_memory().invalidate("", &LOCAL).await.expect_err("it is empty");
    assert_matches!(error, LockError::InvalidKey { .. }, "{error}");
}

async fn kept_value_may_use_its_manager_when_it_is_dropped() {
    struct Value(LockManager, Arc<AtomicUsize>);
    impl Drop for Value {
        fn drop(&mut self) {
            self.1.store(self.0.in_hand().flights, Ordering::SeqCst);
        }
    }

    let locks = LockManager::in_memory();
    let flights = Arc::new(AtomicUsize::new(1));
    let compute = async || Ok::<_, LockError>(Arc::new(Value(locks.clone(), Arc::clone(&flights))));
    drop(locks.single_flight("room", &LOCAL.keep(HOUR), compute).await.expect("no error"));

    locks.invalidate("room", &LOCAL).await.expect("no failure");
    assert_eq!(flights.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn it_may_be_the_first_call_of_a_lazy_manager() {
    let server = RedisServer::start();
    server.cli(&["SET", "room:{room}:result", "1"]);

    let locks = LockManager::builder().connect_lazy(&server.url()).expect("it is valid");
    locks.invalidate("room", &RECORDED).await.expect("no failure");
    assert_eq!(server.cli(&["KEYS", "*"]), "");
}

async fn other_version_still_records(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_waits());
    let computing = tokio::spawn(calling(&locks, RECORDED.version(2), &work));
    invalidate_during(&work, &locks).await;

    assert_eq!(computing.await.expect("no panic").ok(), Some(1));
    assert_eq!(call(locks, RECORDED.version(2), work).await.ok(), Some(1));
}

/// Invalidates while the reply to a request of `earlier` is on its way, and then calls again.
async fn value_after_held_reply(
    is_held: impl AsyncFnOnce(&LockManager, &Proxy, &Work) -> Calling,
) -> usize {
    let (server, proxy, there) = behind_proxy().await;
    let here = LockManager::connect(&server.url()).await.expect("it runs");
    let work = Work::that_waits();

    let earlier = tokio::spawn(is_held(&there, &proxy, &work).await);
    sleep(ms(50)).await;
    assert_eq!(server.cli(&["GET", "room:{room}:result"]), "1");
    assert!(!earlier.is_finished());

    here.invalidate("room", &RECORDED.lock(ONCE)).await.expect("no failure");
    let later = calling(&there, RECORDED, &work);
    proxy.pass();

    let (earlier, later) = tokio::join!(earlier, later);
    assert_eq!(earlier.expect("no panic").ok(), Some(1));
    later.expect("no error")
}

#[expect(clippy::async_yields_async, reason = "the earlier call is left running")]
async fn later_caller_shares_no_earlier_read() {
    let later = value_after_held_reply(async |locks, proxy, work| {
        work.let_go();
        value(locks, work).await;

        proxy.set(Direction::Replies, test_support::Fault::Hold);
        calling(locks, RECORDED, work)
    });
    assert_eq!(later.await, 2);
}

#[expect(clippy::async_yields_async, reason = "the earlier call is left running")]
async fn later_caller_shares_no_earlier_write() {
    let later = value_after_held_reply(async |locks, proxy, work| {
        let load_script = async || Ok::<_, LockError>(0);
        locks.single_flight("hall", &RECORDED, load_script).await.expect("no failure");

        let computing = tokio::spawn(calling(locks, RECORDED, work));
        eventually("it computes", || work.begun() == 1).await;

        proxy.set(Direction::Replies, test_support::Fault::Hold);
        work.let_go();
        Box::pin(async { computing.await.expect("no panic") }) as Calling
    });
    assert_eq!(later.await, 2);
}

async fn it_is_one_request_with_the_minimal_rights_on_a_full_server() {
    let minimum = "resetchannels ~room* +eval +evalsha +set +get +del +pttl +pexpire +time +info";
    let server = RedisServer::builder().user("app", "word", minimum).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it runs");
    let work = Work::that_waits();
    locks.invalidate("room", &RECORDED).await.expect("this loads the script");
    assert_eq!(server.cli(&["KEYS", "*"]), "", "a free lock needs no note");

    let computing = tokio::spawn(calling(&locks, RECORDED, &work));
    eventually("it computes", || work.begun() == 1).await;

    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    let scripts = || server.calls("eval") + server.calls("evalsha");
    let before = scripts();
    locks.invalidate("room", &RECORDED.lock(ONCE)).await.expect("no failure");
    assert_eq!(scripts() - before, 1);
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);

    work.let_go();
    assert_eq!(computing.await.expect("no panic").ok(), Some(1));
    assert_eq!([value(&locks, &work).await, value(&locks, &work).await], [2; 2]);
    assert_eq!(server.cli(&["KEYS", "*void*"]), "");
}

async fn it_works_on_a_cluster() {
    let cluster = Cluster::from_stock();
    let locks = LockManager::connect(&cluster.url()).await.expect("the cluster runs");

    for key in cluster.key_on_each_primary("room") {
        let first = async || locks.invalidate(&*key, &RECORDED).await.map(|()| 1);
        assert_eq!(locks.single_flight(&*key, &RECORDED, first).await.ok(), Some(1));

        let second = async || Ok::<_, LockError>(2);
        assert_eq!(locks.single_flight(&*key, &RECORDED, second).await.ok(), Some(2));
    }
}

async fn failing_leaders_of_an_old_flight_wake_one_waiter_each() {
    const CALLERS: usize = 200;
    let locks = LockManager::in_memory();
    let polls = Arc::new(AtomicUsize::new(0));

    let calls = (0..CALLERS).map(|_| {
        let (locks, polls) = (locks.clone(), Arc::clone(&polls));
        let mut call = Box::pin(async move {
            let fail = async || {
                sleep(ms(1)).await;
                Err::<usize, _>(super::Failed(0))
            };
            locks.single_flight("room", &LOCAL, fail).await
        });

        Box::pin(poll_fn(move |context| {
            polls.fetch_add(1, Ordering::Relaxed);
            call.as_mut().poll(context)
        })) as Calling
    });
    let outcomes = tokio::spawn(all(Vec::from_iter(calls)));
    sleep(ms(5)).await;
    locks.invalidate("room", &LOCAL).await.expect("no failure");

    assert_eq!(sorted(&outcomes.await.expect("no panic")).1.len(), CALLERS);
    let polls = polls.load(Ordering::Relaxed);
    assert!(polls <= 4 * CALLERS, "{polls}");
}

async fn running_computation_leaves_no_record(store: TestStore) {
    let log = Log::record();
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_waits();
    let computing = tokio::spawn(calling(&there, RECORDED, &work));

    invalidate_during(&work, &here).await;
    assert_eq!(computing.await.expect("no panic").ok(), Some(1));
    assert_eq!(value(&there, &work).await, 2);
    assert!(log.matching(|record| record.message().contains("not recorded")).is_empty());
}

async fn running_refresh_leaves_no_record(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let options = LOCKED.record(ms(100)).stale(HOUR);
    call(there.clone(), options, Work::that_is_done()).await.expect("no error");
    sleep(ms(200)).await;

    let work = Work::that_waits();
    let refreshing = tokio::spawn(calling(&there, options, &work));
    invalidate_during(&work, &here).await;

    assert_eq!(refreshing.await.expect("no panic").ok(), Some(1));
    assert_eq!(call(here, options, work).await.ok(), Some(2));
}

async fn former_holder_does_not_overwrite_the_next_one(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let (former, next) = (Work::that_waits(), Work::that_waits().failing(1));
    let computing =
        tokio::spawn(calling(&there, RECORDED.lock(PATIENT.on_lost(OnLost::Finish)), &former));
    eventually("it computes", || former.begun() == 1).await;

    here.force_release("room").await.expect("no failure").expect("it was held");
    let failing = tokio::spawn(calling(&here, RECORDED, &next));
    eventually("the next one computes", || next.begun() == 1).await;

    former.let_go();
    assert_eq!(computing.await.expect("no panic").ok(), Some(1));
    next.let_go();
    failing.await.expect("no panic").expect_err("it fails");
    assert_eq!(value(&here, &next).await, 2);
}

async fn computation_that_outlasts_its_lease_records_nothing(store: TestStore) {
    let locks = store.manager().await;
    let options = RECORDED.lock(PATIENT.expire(ms(1000)).renew(false).on_lost(OnLost::Finish));
    let slow = async || {
        sleep(ms(1500)).await;
        Ok::<_, LockError>(7_usize)
    };

    assert_eq!(locks.single_flight("room", &options, slow).await.ok(), Some(7));
    assert_eq!(value(&locks, &Work::that_is_done()).await, 1);
}

async fn computation_that_has_lost_its_lock_records_nothing(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let options = RECORDED.lock(PATIENT.on_lost(OnLost::Finish));
    let work = Work::that_waits();
    let computing = tokio::spawn(calling(&there, options, &work));
    eventually("it computes", || work.begun() == 1).await;

    here.force_release("room").await.expect("no failure").expect("it was held");
    here.invalidate("room", &RECORDED).await.expect("no failure");
    work.let_go();

    assert_eq!(computing.await.expect("no panic").ok(), Some(1));
    assert_eq!(value(&here, &work).await, 2);
}

async fn marker_of_an_unrecordable_value_is_deleted(store: TestStore) {
    let locks = store.manager().await;
    let read = async |value: f64| {
        let compute = async || Ok::<_, LockError>(value);
        locks.single_flight("room", &RECORDED, compute).await.ok()
    };

    assert!(read(f64::NAN).await.is_some_and(f64::is_nan));
    assert_eq!(read(1.0).await, None);
    locks.invalidate("room", &RECORDED).await.expect("no failure");
    assert_eq!(read(1.0).await, Some(1.0));
}

async fn kept_values_are_dropped(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_is_done());
    let values = async || {
        let locked = call(locks.clone(), LOCKED.keep(ms(4000)), work.clone()).await;
        let local = call(locks.clone(), LOCAL.keep(ms(4000)), work.clone()).await;
        [locked, local].map(|value| value.expect("no error"))
    };
    assert_eq!(values().await, [1, 2]);

    locks.invalidate("hall", &LOCAL).await.expect("no failure");
    assert_eq!(values().await, [1, 2]);

    sleep(ms(2000)).await;
    locks.invalidate("room", &LOCAL).await.expect("no failure");
    assert_eq!(values().await, [3, 4]);

    sleep(ms(3000)).await;
    assert_eq!(values().await, [3, 4], "the expiry of the old values does not end the new ones");
}

async fn later_callers_share_a_new_computation(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_waits());
    let options = LOCAL.keep(HOUR);
    let first = calling(&locks, options, &work);
    let waiting = calling(&locks, options, &work);

    locks.invalidate("room", &options).await.expect("no failure");
    let later = [(); 2].map(|()| calling(&locks, options, &work));
    work.let_go();

    assert_eq!(first.await.ok(), Some(1));
    assert_eq!(waiting.await.ok(), Some(1), "it had joined before");
    assert_eq!(sorted(&all(later).await).0, [2; 2]);
    assert_eq!(call(locks, options, work).await.ok(), Some(2), "only the new value is kept");
}

async fn earlier_waiter_takes_over_from_a_dropped_leader(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_waits());
    let first = calling(&locks, LOCAL, &work);
    let waiting = tokio::spawn(all([(); 3].map(|()| calling(&locks, LOCAL, &work))));
    sleep(ms(10)).await;

    locks.invalidate("room", &LOCAL).await.expect("no failure");
    drop(first);
    work.let_go();

    let outcomes = tokio::time::timeout(ms(10), waiting).await.expect("they are woken");
    assert_eq!(sorted(&outcomes.expect("no panic")).0, [2; 3]);
}

async fn quorum_has_no_record_to_delete(store: TestStore) {
    let error = store.manager().await.invalidate("room", &RECORDED).await.expect_err("it has none");

    let LockError::Backend { source, .. } = &error else { panic!("{error}") };
    assert_eq!(source.kind(), BackendErrorKind::Configuration);
}

async fn outage_is_an_error() {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("it is valid");
    let work = Work::that_is_done();
    assert_eq!(value(&locks, &work).await, 1);

    store.fail();
    let error = locks.invalidate("room", &RECORDED.lock(ONCE)).await.expect_err("it is down");
    assert!(error.is_retryable(), "{error}");

    store.recover();
    locks.invalidate("room", &RECORDED).await.expect("no failure");
    assert_eq!(value(&locks, &work).await, 2);
}

async fn short_outage_is_waited_out() {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("it is valid");
    let work = Work::that_is_done();
    assert_eq!(value(&locks, &work).await, 1);

    store.fail();
    let (invalidated, ()) = tokio::join!(locks.invalidate("room", &RECORDED), async {
        sleep(ms(1500)).await;
        store.recover();
    });

    invalidated.expect("no failure");
    assert_eq!(value(&locks, &work).await, 2);
}

async fn refused_request_is_an_error() {
    let server = RedisServer::start();
    let proxy = Proxy::with_rule(server.port(), |command, _| {
        let is_refused = command.iter().any(|word| word.contains(".void"));
        if is_refused { Verdict::Refuse("NOPERM no access to this key") } else { Verdict::Pass }
    });
    let locks = connect_through(&server, &proxy).await;

    let start = tokio::time::Instant::now();
    let error = locks.invalidate("room", &RECORDED).await.expect_err("it is refused");
    assert_matches!(error, LockError::Backend { .. }, "{error}");
    assert!(start.elapsed() < ms(100), "a retry cannot help");
}

async fn unanswered_request_is_an_error() {
    let (_server, proxy, locks) = behind_proxy().await;
    let work = Work::that_is_done();
    assert_eq!(value(&locks, &work).await, 1);

    proxy.swallow_replies_from("room:{room}:result");
    let error = locks.invalidate("room", &RECORDED.lock(ONCE)).await.expect_err("it has no reply");
    assert!(error.is_retryable(), "{error}");

    proxy.pass();
    locks.invalidate("room", &RECORDED).await.expect("no failure");
    assert_eq!(value(&locks, &work).await, 2);
}
