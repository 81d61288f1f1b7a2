//! Which callers share a computation, and which do not.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Duration,
};

use cache_lock::{LockKey, LockManager, SingleFlight, single_flight::Kind};
use serde::{Deserialize, Serialize};
use test_support::{RedisServer, wait_until};

use super::{LOCAL, LOCKED, RECORDED, Work, all, call, calling, sorted};
use crate::common::{
    store::{TestStore, on_each_store},
    waiters::wait_until_idle,
};

on_each_store!(
    one_of_many_computes,
    one_of_many_computes_under_lock,
    later_caller_computes_again,
    processes_take_turns,
    other_types_are_computed_apart;
    without_quorum:
    one_of_many_computes_and_records,
    fleet_computes_once,
    other_keys_are_computed_apart,
    token_is_that_of_lock,
);

async fn of_many<K>(store: TestStore, options: SingleFlight<K>)
where
    K: Kind<usize> + Send + Sync + 'static,
{
    let locks = store.manager().await;
    let work = Work::that_waits();
    let calls: Vec<_> = (0..1000).map(|_| calling(&locks, options, &work)).collect();
    work.let_go();
    let (values, _) = sorted(&all(calls).await);
    assert_eq!(values, [1; 1000]);
    assert_eq!(work.begun(), 1);
    wait_until("nothing is left", || locks.in_hand().flights == 0);
    wait_until_idle(&locks).await;
}

async fn one_of_many_computes(store: TestStore) {
    of_many(store, LOCAL).await;
}

async fn one_of_many_computes_under_lock(store: TestStore) {
    of_many(store, LOCKED).await;
}

async fn one_of_many_computes_and_records(store: TestStore) {
    of_many(store, RECORDED).await;
}

async fn later_caller_computes_again(store: TestStore) {
    let locks = store.manager().await;
    let work = Work::that_is_done();
    assert_eq!(call(locks.clone(), LOCKED, work.clone()).await.ok(), Some(1));
    assert_eq!(call(locks.clone(), LOCKED, work.clone()).await.ok(), Some(2));
    assert_eq!(call(locks.clone(), LOCAL, work.clone()).await.ok(), Some(3));
}

/// Without a record each process computes, but not two at once, unless the flight is local.
async fn processes_take_turns(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_waits();
    let first = tokio::spawn(call(here.clone(), LOCKED, work.clone()));
    wait_until("the first computes", || work.begun() == 1);
    let second = tokio::spawn(call(there.clone(), LOCKED, work.clone()));
    let local = tokio::spawn(call(there.clone(), LOCAL, work.clone()));
    wait_until("the local one computes", || work.begun() == 2);
    assert!(!first.is_finished() && !second.is_finished());
    work.let_go();
    assert_eq!(first.await.expect("no panic").ok(), Some(1));
    assert_eq!(local.await.expect("no panic").ok(), Some(2));
    assert_eq!(second.await.expect("no panic").ok(), Some(3));
}

async fn fleet_computes_once(store: TestStore) {
    let work = Work::that_waits();
    let mut calls = Vec::new();
    for _ in 0..4 {
        let locks = store.manager().await;
        calls.extend((0..50).map(|_| calling(&locks, RECORDED, &work)));
    }
    work.let_go();
    let (values, _) = sorted(&all(calls).await);
    assert_eq!(values, [1; 200]);
    assert_eq!(work.begun(), 1);
}

async fn other_keys_are_computed_apart(store: TestStore) {
    let locks = store.manager().await;
    for number in 0..3_u32 {
        let key = LockKey::new("room").part(number);
        let value = locks.single_flight(key, &RECORDED, || async { Ok::<_, !>(number) });
        assert_eq!(value.await.ok(), Some(number));
    }
}

async fn other_types_are_computed_apart(store: TestStore) {
    let locks = store.manager().await;
    for keep in [LOCAL, LOCAL.keep(super::HOUR)] {
        let number = locks.single_flight("room", &keep, || async {
            // This flight runs while one of another type is in progress.
            let text = async || Ok::<_, !>("text".to_owned());
            let text = locks.single_flight("room", &keep, text).await.expect("no error");
            Ok::<_, !>(text.len())
        });
        assert_eq!(number.await.ok(), Some(4));
    }
}

async fn token_is_that_of_lock(store: TestStore) {
    let locks = store.manager().await;
    let before = locks.acquire("room", &super::PATIENT).await.expect("it is free").token();
    let compute = |token| async move { Ok::<_, !>(token) };
    let token = locks.single_flight_fenced("room", &RECORDED, compute).await.expect("no error");
    assert!(token > before);
    let after = locks.acquire("room", &super::PATIENT).await.expect("it is free").token();
    assert!(after > token);
}

/// The thread that wakes a caller must not hold its value, or the caller would get a clone, and that
/// thread would run the value's destructor.
#[test]
fn lone_caller_gets_the_value_that_it_has_read() {
    #[derive(Deserialize, Serialize)]
    struct Unshared;

    impl Clone for Unshared {
        fn clone(&self) -> Self {
            panic!("the value is shared")
        }
    }

    /// Gives the caller time to finish while the waking thread is still in `wake`.
    struct Slow(Thread);

    impl Wake for Slow {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
            thread::sleep(Duration::from_millis(20));
        }
    }

    let server = RedisServer::start();
    server.cli(&["SET", "room:{room}:result", "null"]);
    let locks = LockManager::builder().connect_lazy(&server.url()).expect("the URL is valid");
    let waker = Waker::from(Arc::new(Slow(thread::current())));

    for _ in 0..5 {
        let mut hit = pin!(locks.single_flight("room", &RECORDED, async || Err::<Unshared, _>(())));
        let outcome = loop {
            match hit.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(outcome) => break outcome,
                Poll::Pending => thread::park(),
            }
        };
        assert!(outcome.is_ok());
    }
}
