//! Records in the memory store.

#![cfg(feature = "heavy")]

use std::time::Duration;

use cache_lock::{LockKey, LockManager, MemoryStore, SingleFlight};
use tokio::time::sleep;

use crate::common::simulated::{ms, simulated};

simulated! {
    alone: expired_records_are_removed;
}

async fn expired_records_are_removed() {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("the settings are valid");
    let record = async |number: u32, ttl| {
        let options = SingleFlight::new().record(ttl);
        let key = LockKey::new("room").part(number);
        let value = locks.single_flight(key, &options, async || Ok::<_, !>(number));
        assert_eq!(value.await.ok(), Some(number));
    };

    for number in 0..10_000 {
        record(number, ms(1)).await;
    }

    sleep(ms(1)).await;
    record(0, Duration::from_hours(1)).await;
    assert_eq!(store.results(), 1);
    assert!(store.is_empty(), "no lock is held");
    assert_eq!(locks.in_hand().flights, 0);
}
