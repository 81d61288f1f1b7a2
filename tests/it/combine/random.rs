//! Random cancellations, timeouts, errors and panics. `COMBINE_SEED` repeats a run's plan.

#![cfg(feature = "heavy")]

use std::{
    collections::HashSet,
    panic::resume_unwind,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use fastrand::Rng;
use test_support::eventually;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::*;
use crate::common::{store::on_each_store, waiters::wait_until_idle};

on_each_store!(items_are_processed_at_most_once_and_for_their_callers);

#[derive(Default)]
struct Ledger {
    processed: Mutex<Vec<u32>>,
    running: AtomicUsize,
    most_running: AtomicUsize,
}

/// Counts a body as running until it is dropped.
struct Running(Arc<Ledger>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, SeqCst);
    }
}

#[cache_lock(prefix = "stock", combine = items, combine_at_most = 12, with = locks, options = options)]
async fn sell(
    #[lock_shared] locks: LockManager,
    #[lock_shared] ledger: Arc<Ledger>,
    #[lock_shared] options: LockOptions,
    #[lock_shared] mut random: Rng,
    items: Vec<u32>,
) -> Sold {
    ledger.most_running.fetch_max(ledger.running.fetch_add(1, SeqCst) + 1, SeqCst);
    let _running = Running(Arc::clone(&ledger));
    ledger.processed.lock().expect("no panic").extend(&items);
    sleep(Duration::from_micros(random.u64(..3000))).await;
    match random.u8(..20) {
        0 => Err(Error::OfBody),
        // `resume_unwind` avoids the panic hook's output.
        1 => resume_unwind(Box::new("out of ink")),
        _ => Ok(items.iter().map(|item| 2 * u64::from(*item)).collect()),
    }
}

/// What a caller knows about the outcome of its items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Fate {
    Sold,
    Failed,
    Panicked,
    Refused,
    Cancelled,
}

async fn call(locks: LockManager, ledger: Arc<Ledger>, items: Vec<u32>, mut random: Rng) -> Fate {
    let options =
        PATIENT.timeout(Duration::from_millis(*random.choice(&[0, 3, 10, 30_000]).expect("some")));
    let cancelled_after =
        if random.u8(..4) == 0 { Duration::from_micros(random.u64(..8000)) } else { Duration::MAX };
    let selling = timeout(cancelled_after, sell(locks, ledger, options, random, items.clone()));
    match tokio::spawn(selling).await {
        Err(_) => Fate::Panicked,
        Ok(Err(_)) => Fate::Cancelled,
        Ok(Ok(Ok(results))) => {
            assert!(
                results.iter().copied().eq(items.iter().map(|item| 2 * u64::from(*item))),
                "{items:?}: {results:?}"
            );
            Fate::Sold
        }
        // Only a lone call gets the panic itself.
        Ok(Ok(Err(Error::Lock(LockError::GroupFailed { reason, .. }))))
            if reason.contains("panicked") =>
        {
            Fate::Panicked
        }
        Ok(Ok(Err(Error::OfBody | Error::Lock(LockError::GroupFailed { .. })))) => Fate::Failed,
        Ok(Ok(Err(Error::Lock(error)))) => {
            assert!(error.is_retryable(), "{error}");
            Fate::Refused
        }
    }
}

async fn items_are_processed_at_most_once_and_for_their_callers(store: TestStore) {
    let seed = std::env::var("COMBINE_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let (managers, ledger) =
        ([store.manager().await, store.manager().await], Arc::<Ledger>::default());
    let buyer = |buyer: u32| {
        let (locks, ledger) = (managers[buyer as usize % 2].clone(), Arc::clone(&ledger));
        async move {
            let (mut random, mut fates) =
                (Rng::with_seed(seed << 32 | u64::from(buyer)), Vec::new());
            for round in 0..100 {
                let items: Vec<_> =
                    (0..random.u32(1..4)).map(|item| buyer * 10_000 + round * 10 + item).collect();
                let fate =
                    call(locks.clone(), Arc::clone(&ledger), items.clone(), random.fork()).await;
                fates.extend(items.into_iter().map(|item| (item, fate)));
            }
            fates
        }
    };
    let fates = (0..40).map(buyer).collect::<JoinSet<_>>().join_all().await.concat();
    for locks in &managers {
        wait_until_idle(locks).await;
    }

    let processed = ledger.processed.lock().expect("no panic").clone();
    let distinct: HashSet<_> = processed.iter().collect();
    assert_eq!(distinct.len(), processed.len(), "an item reached the body twice");
    for (item, fate) in fates.iter().filter(|(_, fate)| *fate != Fate::Cancelled) {
        assert_eq!(distinct.contains(item), *fate != Fate::Refused, "item {item}: {fate:?}");
    }
    assert_eq!(ledger.most_running.load(SeqCst), 1);
    assert_eq!(
        fates.iter().map(|(_, fate)| fate).collect::<HashSet<_>>().len(),
        5,
        "each fate occurs"
    );
    let stats = managers[0].stats();
    assert!(stats.group_items > 3 * stats.groups, "{stats:?}");
    assert_eq!(managers[0].in_hand().flights, 0);

    // The last body may have been dropped, and the server holds its lock delay.
    eventually("no record is left", || store.records() == 0).await;
}
