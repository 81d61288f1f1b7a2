//! Another executor inside a tokio task, whose budget is then never refilled.

#![cfg(feature = "heavy")]

use std::{thread, time::Duration};

use cache_lock::{LockError, LockManager};
use test_support::wait_until;

use super::{current_thread, multi_thread, on_each_store_outside_of_tokio};
use crate::common::store::{PATIENT, TestStore};

on_each_store_outside_of_tokio!(calls_outlast_the_budget);

/// A task's budget is 128.
const ROUNDS: usize = 150;

async fn each_kind(locks: &LockManager, has_shares: bool) -> Result<(), LockError> {
    let retained = PATIENT.retain(Duration::from_millis(500));
    locks.run("retained", &retained, async |_| ()).await?;
    drop(locks.acquire_all(["{set}:1", "{set}:2"], &PATIENT).await?);

    if has_shares {
        let _first = locks.acquire_read("read", &PATIENT).await?;
        let _second = locks.acquire_read("read", &PATIENT).await?;
        let _permit = locks.acquire_permit("permit", 2, &PATIENT).await?;
    }
    Ok(())
}

fn calls_outlast_the_budget(store: TestStore) {
    for runtime in [current_thread(), multi_thread()] {
        let locks = runtime.block_on(store.manager());
        let has_shares = !store.is_quorum();

        let task = runtime.spawn(async move {
            // The link lends its socket to the runtime, which is then blocked.
            for _ in 0..20 {
                locks.ping().await.expect("the store responds");
            }

            for _ in 0..ROUNDS {
                pollster::block_on(each_kind(&locks, has_shares)).expect("they are free");
            }
            pollster::block_on(locks.shutdown());
        });

        let caller = thread::spawn(move || runtime.block_on(task).expect("no panic"));
        wait_until("the calls end", || caller.is_finished());
        caller.join().expect("no panic");
    }
}
