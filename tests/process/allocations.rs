//! Counts the allocations of a lock. This is a separate binary because it replaces the global
//! allocator. Allocations on other threads are not counted.

#[cfg(all(feature = "heavy", target_os = "linux"))]
#[path = "allocations/leaks.rs"]
mod leaks;

use std::{
    assert_matches,
    pin::pin,
    task::{Context, Poll, Waker},
};

use allocation_counter::{AllocationInfo, measure};
use cache_lock::{
    LockError, LockKey, LockKeyPart, LockManager, LockOptions, MemoryStore, PartWriter, cache_lock,
    testing::use_tokio_clock,
};
use tokio::runtime::Builder;

/// Returns the output of a future that is ready on its first poll.
fn ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("the future is pending"),
    }
}

/// Counts the allocations of a call without a manager, which builds its key and then fails.
fn allocations_of_the_key(call: impl Future<Output = Result<(), LockError>>) -> u64 {
    let AllocationInfo { count_total, count_current, .. } = measure(|| {
        assert_matches!(ready(call), Err(LockError::NoManager));
    });
    assert_eq!(count_current, 0);
    count_total
}

struct Room {
    house: String,
    number: u32,
}

impl LockKeyPart for Room {
    fn write_part(&self, part: &mut PartWriter<'_>) {
        self.house.write_part(part);
        part.push_str("-");
        self.number.write_part(part);
    }
}

#[cache_lock(prefix = "nightly")]
async fn of_a_prefix() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "room", key = "{id}")]
async fn of_a_number(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "room", key = "{room}/{room.house}#{a}%{b}:{c}:{d}!")]
async fn of_parts(room: &Room, a: char, b: bool, c: i128, d: &str) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "room")]
async fn of_marked_parameters(
    #[lock_key(house)] room: &Room,
    #[lock_key] id: u8,
) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "p", key = "{text}")]
async fn of_a_text(text: &str) -> Result<(), LockError> {
    Ok(())
}

#[test]
fn key_takes_one_allocation() {
    let room = Room { house: "north: {1}".to_owned(), number: u32::MAX };
    assert_eq!(allocations_of_the_key(of_a_prefix()), 1);
    assert_eq!(allocations_of_the_key(of_a_number(u64::MAX)), 1);
    assert_eq!(allocations_of_the_key(of_parts(&room, '/', true, i128::MIN, "\u{e9}%\n")), 1);
    assert_eq!(allocations_of_the_key(of_marked_parameters(&room, 7)), 1);
    assert_eq!(allocations_of_the_key(of_a_text("")), 1);
    assert_eq!(allocations_of_the_key(of_a_text(&"x".repeat(250))), 1);
    // Escaping makes this text three times as long.
    assert_eq!(allocations_of_the_key(of_a_text(&"%".repeat(84))), 1);
}

#[test]
fn cloning_a_key_does_not_allocate() {
    let key = LockKey::new("room").part(7);
    let copies = measure(|| drop([key.clone(), key.clone()]));
    assert_eq!(copies, AllocationInfo::default());
}

/// Counts the allocations of a lock and its release.
fn allocations_in_memory(namespace: &str) -> u64 {
    const CYCLES: u64 = 1000;
    let builder = LockManager::builder().namespace(namespace);
    let locks = builder.in_memory(MemoryStore::new()).expect("it is valid");
    let cycle = || ready(locks.scope(of_a_number(7))).expect("free");
    // The first cycles make the allocations that last: the manager's thread and the capacity of its
    // maps.
    (0..CYCLES).for_each(|_| cycle());
    let cycles = measure(|| (0..CYCLES).for_each(|_| cycle()));
    assert_eq!(cycles.count_current, 0, "{cycles:?}");
    cycles.count_total.div_ceil(CYCLES)
}

#[test]
fn lock_in_memory_takes_at_most_three_allocations() {
    assert!(allocations_in_memory("") <= 3);
}

#[test]
fn namespace_takes_one_allocation() {
    assert_eq!(allocations_in_memory("shop"), allocations_in_memory("") + 1);
}

/// The bytes that a manager allocates while this many readers lose their record. They show its work,
/// and do not depend on the machine's load.
fn bytes_for_a_loss(readers: usize) -> u64 {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("a runtime");
    let _clock = runtime.block_on(async { use_tokio_clock() });

    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("the settings are valid");
    let read = |_| runtime.block_on(locks.acquire_read("page", &LockOptions::new()));
    let guards: Vec<_> = (0..readers).map(read).collect::<Result<_, _>>().expect("they share it");

    let loss = measure(|| {
        store.lose("page");
        runtime.block_on(guards[readers - 1].lost());
    });
    loss.bytes_total
}

#[test]
fn work_for_lost_readers_grows_linearly() {
    let few = bytes_for_a_loss(400);
    let many = bytes_for_a_loss(4000);

    assert!(many <= 15 * few, "{many} bytes against {few}");
}
