//! Readers exclude writers, and permits stay within their bound.

use std::{
    assert_matches,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{LockError, LockKind, LockManager, LockOptions, LostReason, SharedGuard};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep},
};

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, SHORT, SHORT_LEASE, TestStore, on_each_store_but_quorum, release},
    timing::{assert_at_most, assert_within, first_script_call, round_trip, validity},
    waiters::wait_until_idle,
};

on_each_store_but_quorum!(
    readers_overlap_and_exclude_a_writer,
    permits_stay_within_their_bound,
    writer_gets_in_under_steady_readers,
    invalid_options_are_refused
);

simulated! {
    without_quorum:
        dead_share_ends_while_another_is_renewed,
        short_lease_does_not_shorten_a_long_one,
        waiting_readers_enter_together_after_a_writer,
        cancelled_writer_lifts_its_bar,
        freed_permits_go_to_as_many_waiters,
        callers_without_a_permit_time_out_as_contended,
        forced_release_ends_all_shares,
        shutdown_ends_shares_and_waits;
}

const KEY: &str = "doc:1";
const BRIEF: LockOptions = PATIENT.timeout(Duration::from_millis(150));
const TICK: Duration = Duration::from_millis(2);

async fn read(locks: &LockManager, options: &LockOptions) -> SharedGuard {
    locks.acquire_read(KEY, options).await.expect("no writer stays")
}

async fn permit(locks: &LockManager, permits: usize, options: &LockOptions) -> SharedGuard {
    locks.acquire_permit(KEY, permits, options).await.expect("a permit becomes free")
}

async fn can_read(locks: &LockManager) -> bool {
    locks.try_acquire_read(KEY, &PATIENT).await.expect("the store responds").is_some()
}

async fn can_write(locks: &LockManager) -> bool {
    locks.try_acquire(KEY, &PATIENT).await.expect("the store responds").is_some()
}

async fn holders(locks: &LockManager) -> Option<(LockKind, usize)> {
    locks.holder(KEY).await.expect("the store responds").map(|holder| (holder.kind, holder.count))
}

/// Returns once the writer waits.
async fn waiting_writer(store: &TestStore, observer: &LockManager) -> JoinHandle<()> {
    let locks = store.manager().await;
    let writer = tokio::spawn(async move {
        release(locks.acquire(KEY, &PATIENT).await.expect("the readers leave")).await;
    });
    while can_read(observer).await {
        sleep(TICK).await;
    }
    writer
}

async fn wait_until_empty(store: &TestStore) {
    while store.records() > 0 {
        sleep(TICK).await;
    }
}

async fn readers_overlap_and_exclude_a_writer(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let readers =
        [read(&here, &PATIENT).await, read(&here, &PATIENT).await, read(&there, &PATIENT).await];
    assert_eq!(holders(&here).await, Some((LockKind::Read, 2)), "one entry for each manager");
    assert!(here.holder(KEY).await.expect("it responds").is_some_and(|holder| holder.is_here));
    assert!(here.try_acquire_permit(KEY, 8, &PATIENT).await.expect("it responds").is_none());
    for reader in readers {
        assert!(!can_write(&here).await && !can_write(&there).await);
        reader.release().await.expect("the store responds");
    }
    let writer = here.acquire(KEY, &PATIENT).await.expect("it is free");
    assert_eq!(holders(&there).await, Some((LockKind::Exclusive, 1)));
    assert!(!can_read(&here).await && !can_read(&there).await);
    release(writer).await;
    wait_until_empty(&store).await;
    wait_until_idle(&here).await;
}

async fn permits_stay_within_their_bound(store: TestStore) {
    let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let managers = [store.manager().await, store.manager().await, store.manager().await];
    let mut callers = JoinSet::new();
    for locks in managers.clone().into_iter().cycle().take(90) {
        let (running, most) = (Arc::clone(&running), Arc::clone(&most));
        callers.spawn(async move {
            let _permit = permit(&locks, 4, &PATIENT).await;
            most.fetch_max(running.fetch_add(1, SeqCst) + 1, SeqCst);
            // The first holders stay until all permits are in use.
            while {
                sleep(TICK).await;
                most.load(SeqCst) < 4
            } {}
            running.fetch_sub(1, SeqCst);
        });
    }
    callers.join_all().await;
    assert_eq!(most.load(SeqCst), 4);
    wait_until_empty(&store).await;
    for locks in &managers {
        wait_until_idle(locks).await;
    }
}

/// The guard of one permit is neither renewed nor dropped.
async fn dead_share_ends_while_another_is_renewed(store: TestStore) {
    let dead = store.manager().await;
    let living = store.manager().await;
    let renewed = permit(&living, 2, &PATIENT.expire(Duration::from_secs(2))).await;
    let _dead = permit(&dead, 2, &SHORT_LEASE.expire(Duration::from_secs(1))).await;

    let start = Instant::now();
    let _next = permit(&living, 2, &PATIENT).await;
    let waited = start.elapsed();
    assert!((validity(ms(1000))..=ms(1000)).contains(&waited), "{waited:?}");
    assert!(!renewed.is_lost());
    assert_eq!(holders(&living).await, Some((LockKind::Permit, 2)));
}

async fn short_lease_does_not_shorten_a_long_one(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let long = read(&here, &PATIENT.renew(false)).await;

    for locks in [&here, &there] {
        let short = read(locks, &SHORT_LEASE).await;
        assert!(short.remaining() <= validity(SHORT));
        assert_eq!(short.lost().await, LostReason::Expired);
    }

    sleep(ms(20)).await;
    assert!(!can_write(&there).await && !long.is_lost());

    // The other way round, the share is extended for the reader that joins.
    drop(long);
    let short = read(&there, &SHORT_LEASE).await;
    let long = read(&there, &PATIENT.renew(false)).await;
    short.lost().await;
    sleep(ms(20)).await;
    assert!(!can_write(&here).await && !long.is_lost());
}

async fn writer_gets_in_under_steady_readers(store: TestStore) {
    let (running, is_stopped) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
    let managers = [store.manager().await, store.manager().await];
    let mut readers = JoinSet::new();
    for (number, locks) in (0..8).zip(managers.iter().cycle().cloned()) {
        let (running, is_stopped) = (Arc::clone(&running), Arc::clone(&is_stopped));
        readers.spawn(async move {
            while !is_stopped.load(SeqCst) {
                let _reading = read(&locks, &PATIENT).await;
                running.fetch_add(1, SeqCst);
                sleep(TICK * (5 + number)).await;
                running.fetch_sub(1, SeqCst);
            }
        });
    }
    for writer in [&managers[0], &store.manager().await].repeat(3) {
        while running.load(SeqCst) < 8 {
            sleep(TICK).await;
        }
        let writing = writer.acquire(KEY, &PATIENT).await.expect("the readers make way");
        sleep(TICK).await;
        assert_eq!(running.load(SeqCst), 0);
        release(writing).await;
    }
    is_stopped.store(true, SeqCst);
    readers.join_all().await;
}

async fn waiting_readers_enter_together_after_a_writer(store: TestStore) {
    let managers = [store.manager().await, store.manager().await, store.manager().await];
    let writing = managers[0].acquire(KEY, &PATIENT).await.expect("it is free");
    let mut readers = JoinSet::new();
    for locks in managers.clone().into_iter().cycle().take(12) {
        readers.spawn(async move { read(&locks, &PATIENT).await });
    }

    sleep(ms(100)).await;
    assert!(readers.try_join_next().is_none());

    let start = Instant::now();
    release(writing).await;
    // No reader leaves before the last has entered.
    assert_eq!(readers.join_all().await.len(), 12);

    // The first reader claims its grant, and then the others claim theirs.
    assert_at_most(start.elapsed(), first_script_call(&store) + 2 * round_trip(&store));
}

async fn cancelled_writer_lifts_its_bar(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let _reading = read(&here, &PATIENT).await;
    let writer = store.manager().await;

    let start = Instant::now();
    let error = writer.acquire(KEY, &BRIEF).await.expect_err("a reader stays");
    assert_eq!(start.elapsed(), ms(150) + round_trip(&store));
    assert!(error.is_contended(), "{error}");

    wait_until_idle(&writer).await;
    assert!(can_read(&there).await);

    let writer = waiting_writer(&store, &there).await;
    let error = here.acquire_read(KEY, &BRIEF).await.map(drop);
    assert!(error.is_err_and(|error| error.is_contended()), "local readers wait as well");

    let start = Instant::now();
    writer.abort();
    let _joined = read(&here, &PATIENT).await;
    // Behind a bar, readers repeat their extension every 100 ms.
    assert!(start.elapsed() <= ms(100) + round_trip(&store), "{:?}", start.elapsed());
}

async fn freed_permits_go_to_as_many_waiters(store: TestStore) {
    let here = store.manager().await;
    let mut held = Vec::new();
    for _ in 0..4 {
        held.push(permit(&here, 4, &PATIENT).await);
    }

    let mut waiters = JoinSet::new();
    for locks in [here.clone(), store.manager().await, store.manager().await] {
        waiters.spawn(async move { permit(&locks, 4, &PATIENT).await });
    }

    sleep(ms(100)).await;
    assert!(waiters.try_join_next().is_none());

    let start = Instant::now();
    held.truncate(1);
    let _all = waiters.join_all().await;

    // In memory, the first permits are reserved for the other managers, so this one polls for its own.
    let poll = if store.is_in_memory() { ms(1) } else { ms(0) };
    assert_at_most(start.elapsed(), first_script_call(&store) + round_trip(&store) + poll);
    assert_eq!(holders(&here).await, Some((LockKind::Permit, 4)));
}

async fn callers_without_a_permit_time_out_as_contended(store: TestStore) {
    let locks = store.manager().await;
    let held = permit(&locks, 1, &PATIENT).await;

    let start = Instant::now();
    let mut callers = JoinSet::new();
    for locks in vec![locks.clone(); 20] {
        callers.spawn(async move { locks.acquire_permit(KEY, 1, &BRIEF).await.map(drop) });
    }

    for refused in callers.join_all().await {
        assert!(refused.as_ref().is_err_and(LockError::is_contended), "{refused:?}");
    }
    assert_eq!(start.elapsed(), ms(150));

    drop(held);
    wait_until_empty(&store).await;
    wait_until_idle(&locks).await;
}

async fn forced_release_ends_all_shares(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let readers = [read(&here, &PATIENT).await, read(&here, &PATIENT).await];
    let late = read(&there, &PATIENT).await;

    assert!(there.force_release(KEY).await.expect("the store responds").is_some());

    let _other = read(&store.manager().await, &PATIENT).await;
    // A late renewal does not take the share again, and its result reaches all readers of the
    // manager.
    let error = readers[0].extend(Duration::from_mins(1)).await.expect_err("the share is gone");
    assert!(error.is_lost() && readers[1].is_lost(), "{error}");
    assert_eq!(holders(&here).await, Some((LockKind::Read, 1)));

    // A new reader does not rely on an old reply.
    sleep(ms(100)).await;
    let new = read(&there, &PATIENT).await;
    assert!(late.is_lost() && !new.is_lost());
}

async fn shutdown_ends_shares_and_waits(store: TestStore) {
    let locks = store.manager().await;
    let held = permit(&locks, 1, &PATIENT).await;
    let mut waiters = JoinSet::new();
    for locks in vec![locks.clone(); 3] {
        waiters.spawn(async move { locks.acquire_permit(KEY, 1, &PATIENT).await.map(drop) });
    }

    sleep(ms(50)).await;

    let start = Instant::now();
    let holder = async { assert_eq!({ held }.lost().await, LostReason::ShutDown) };
    tokio::join!(locks.shutdown(), holder);
    assert_within(start.elapsed(), round_trip(&store)..=first_script_call(&store));
    assert!(
        waiters.join_all().await.iter().all(|waiter| matches!(waiter, Err(LockError::ShutDown)))
    );
    assert_eq!(store.records(), 0);
}

async fn invalid_options_are_refused(store: TestStore) {
    let kept = LockOptions::new().hold_at_least(Duration::from_mins(1));
    let locks = store.build(LockManager::builder().options_for("doc", kept)).await;
    for permits in [0, 1001, usize::MAX] {
        let error =
            locks.acquire_permit(KEY, permits, &PATIENT).await.expect_err("it is out of range");
        assert_matches!(error, LockError::InvalidPermits { .. }, "{error}");
    }
    let error = locks.acquire_read(KEY, &kept).await.expect_err("only a writer keeps a lock");
    assert!(error.to_string().contains("only to exclusive locks"), "{error}");
    read(&locks, &PATIENT).await.release().await.expect("the store responds");
    assert!(can_write(&locks).await, "the prefix's option applies to its writers only");
}
