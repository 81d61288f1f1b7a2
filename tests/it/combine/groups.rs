//! Which calls form a group, and what its body sees.

use std::{
    assert_matches,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use cache_lock::FencingToken;
use tokio::time::Instant;

use super::*;
use crate::common::{
    simulated::simulated,
    store::{on_each_store, release},
    timing::{HEAD_START, assert_within, first_script_call},
    waiters::wait_until_idle,
};

on_each_store!(
    parked_callers_get_no_turn_at_the_lock,
    other_callers_get_their_turns_between_groups,
    arguments_are_dropped_before_the_release,
    body_sees_its_token_its_scope_and_only_its_own_lock,
    functions_and_keys_have_separate_groups
);

simulated! {
    each_store:
        call_that_does_not_fit_waits_again,
        waiting_calls_share_a_section_in_order,
        calls_are_not_split_and_groups_are_limited;
}

async fn waiting_calls_share_a_section_in_order(store: TestStore) {
    let shop = Shop::open(&store).await;
    let holder = shop.hold().await;
    let first = shop.call(&[1]).await;
    let second = shop.call(&[2, 3]).await;
    let third = shop.call(&[4]).await;
    assert!(
        Arc::clone(&shop).sell(PATIENT, Vec::new()).await.expect("it needs no lock").is_empty()
    );

    drop(holder);
    let sold = tokio::try_join!(third, first, second).expect("all are sold");
    assert_eq!((sold, shop.groups()), ((vec![8], vec![2], vec![4, 6]), vec![vec![1, 2, 3, 4]]));
    assert_eq!(store.records(), 0, "the results come after the release");

    let stats = shop.locks.stats();
    assert_eq!((stats.groups, stats.group_items, stats.acquired, stats.contended), (1, 4, 2, 0));

    wait_until_idle(&shop.locks).await;
    assert_eq!(shop.locks.in_hand().flights, 0);
}

async fn calls_are_not_split_and_groups_are_limited(store: TestStore) {
    let shop = Shop::open(&store).await;
    let holder = shop.hold().await;
    let mut calls = Vec::new();

    for items in [&[1, 1, 1][..], &[2, 2], &[3, 3, 3], &[4; 7], &[5], &[6]] {
        calls.push((items.len(), tokio::spawn(shop.call(items).await)));
    }

    drop(holder);
    for (items, call) in calls {
        assert_eq!(call.await.expect("no panic").expect("it is sold").len(), items);
    }
    assert_eq!(shop.groups(), [&[1, 1, 1, 2, 2][..], &[3, 3, 3], &[4; 7], &[5, 6]]);
}

async fn parked_callers_get_no_turn_at_the_lock(store: TestStore) {
    let shop = Shop::open(&store).await;
    let holder = shop.hold().await;
    let (active, parked) = (shop.call(&[1]).await, shop.call(&[2]).await);
    drop(holder);
    active.await.expect("it is sold");
    assert_eq!(store.records(), 0, "the lock was not handed to the parked caller");
    assert_eq!(parked.await.expect("its result has waited"), [4]);
}

async fn call_that_does_not_fit_waits_again(store: TestStore) {
    let shop = Shop::open(&store).await;
    let holder = shop.hold().await;
    // The first call loses its turn, so the second one runs it.
    let parked = shop.call(&[1; 5]).await;
    let active = shop.call(&[2]).await;

    let start = Instant::now();
    drop(holder);
    assert_eq!(active.await.expect("it is sold"), [4]);

    // A quorum adds the random pause of a yield.
    if !store.is_quorum() {
        assert_within(start.elapsed(), HEAD_START..=HEAD_START + 2 * first_script_call(&store));
    }
    assert_eq!(shop.groups(), [&[1; 5][..], &[2]]);
    assert_eq!(parked.await.expect("it was sold").len(), 5);
}

async fn other_callers_get_their_turns_between_groups(store: TestStore) {
    let (shop, is_done) = (Shop::open(&store).await, Arc::new(AtomicBool::new(false)));
    let buy = |(shop, is_done): (Arc<Shop>, Arc<AtomicBool>)| async move {
        while !is_done.load(SeqCst) {
            Arc::clone(&shop).sell(PATIENT, vec![1]).await.expect("it is sold");
        }
    };
    let buyers: tokio::task::JoinSet<_> =
        (0..20).map(|_| buy((Arc::clone(&shop), Arc::clone(&is_done)))).collect();
    shop.wait_for_groups(10).await;
    for locks in [shop.locks.clone(), store.manager().await] {
        let guard = locks.acquire("stock", &PATIENT).await.expect("it gets a turn");
        let before = shop.groups().len();
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert_eq!(shop.groups().len(), before, "no group runs meanwhile");
        release(guard).await;
    }
    is_done.store(true, SeqCst);
    buyers.join_all().await;
}

async fn arguments_are_dropped_before_the_release(store: TestStore) {
    struct Probe(Arc<TestStore>, Arc<Mutex<Vec<usize>>>);

    impl Drop for Probe {
        fn drop(&mut self) {
            self.1.lock().expect("no panic").push(self.0.records());
        }
    }

    #[cache_lock(prefix = "stock", combine = items, with = locks, options = PATIENT)]
    async fn sell(
        #[lock_shared] locks: LockManager,
        #[lock_shared] _probe: Probe,
        items: Vec<()>,
    ) -> Result<Vec<()>, LockError> {
        Ok(items)
    }

    let (locks, store, seen) = (store.manager().await, Arc::new(store), Arc::default());
    let holder = locks.acquire("stock", &PATIENT).await.expect("it is free");
    let call = || sell(locks.clone(), Probe(Arc::clone(&store), Arc::clone(&seen)), vec![()]);
    let release_later = async {
        tokio::task::yield_now().await;
        drop(holder);
        Ok(())
    };
    tokio::try_join!(call(), call(), call(), release_later).expect("all are sold");
    assert_eq!((locks.stats().groups, &seen.lock().expect("no panic")[..]), (1, &[1, 1, 1][..]));
}

async fn body_sees_its_token_its_scope_and_only_its_own_lock(store: TestStore) {
    #[cache_lock(prefix = "stock", reentrant, bind = lock)]
    async fn inner_token() -> Result<FencingToken, LockError> {
        Ok(lock.token())
    }

    #[cache_lock(prefix = "stock", combine = items, bind = lock)]
    async fn sell(items: Vec<()>) -> Result<Vec<()>, LockError> {
        assert_eq!(inner_token().await?, lock.token());
        let again = LockOptions::new().reentrant(true).timeout(Duration::ZERO);
        let of_caller = LockManager::current()?.run("cart", &again, async |_| ()).await;
        assert!(of_caller.is_err_and(|error| error.is_contended()));
        assert_matches!(Box::pin(recurse()).await, Err(LockError::Nested { .. }));
        Ok(items)
    }

    #[cache_lock(prefix = "stock", combine = items)]
    async fn other(items: Vec<()>) -> Result<Vec<()>, LockError> {
        Ok(items)
    }

    async fn recurse() -> Result<Vec<()>, LockError> {
        other(vec![()]).await
    }

    let locks = store.manager().await;
    let sold = locks.scope(locks.run("cart", &PATIENT, async |_| sell(vec![()]).await)).await;
    sold.expect("the cart is free").expect("the stock is free");
}

async fn functions_and_keys_have_separate_groups(store: TestStore) {
    #[cache_lock(prefix = "stock", key = "{item}", combine = items, options = PATIENT)]
    async fn size<const KIND: usize>(
        item: u8,
        items: Vec<()>,
    ) -> Result<Vec<(usize, u8, usize)>, LockError> {
        Ok(vec![(KIND, item, items.len()); items.len()])
    }

    let locks = store.manager().await;
    let holders = locks.acquire_all(["stock:1", "stock:2"], &PATIENT).await.expect("they are free");
    let release_later = async {
        tokio::task::yield_now().await;
        holders.release().await
    };
    let one = || vec![()];
    let calls = async {
        tokio::try_join!(
            size::<0>(1, one()),
            size::<1>(1, one()),
            size::<0>(2, one()),
            size::<0>(1, one()),
            release_later
        )
    };
    let (a, b, c, d, _) = locks.scope(calls).await.expect("all are sold");
    assert_eq!([a[0], b[0], c[0], d[0]], [(0, 1, 2), (1, 1, 1), (0, 2, 1), (0, 1, 2)]);
}

#[test]
fn runtime_that_is_not_running_delays_no_other() {
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (stopped, running) = (runtime(), runtime());
    let shop = Shop::new(LockManager::in_memory(), 9);
    let (holder, _parked) = stopped.block_on(async { (shop.hold().await, shop.call(&[1]).await) });
    drop(holder);
    running.block_on(Arc::clone(&shop).sell(PATIENT, vec![2])).expect("it is sold");
    assert_eq!(shop.groups(), [[2]]);
}

#[tokio::test]
async fn body_runs_in_the_span_of_its_oldest_caller() {
    use tracing::Instrument as _;

    #[cache_lock(prefix = "stock", combine = items)]
    async fn span_name(items: Vec<()>) -> Result<Vec<Option<&'static str>>, LockError> {
        Ok(vec![tracing::Span::current().metadata().map(tracing::Metadata::name); items.len()])
    }

    let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry());
    let call = span_name(vec![()]).instrument(tracing::info_span!("request"));
    assert_eq!(LockManager::in_memory().scope(call).await.expect("it is free"), [Some("request")]);
}
