use std::{
    assert_matches,
    pin::Pin,
    task::{Context, Poll, Waker},
    thread,
    time::Duration,
};

use super::*;
use crate::{store::memory::MemoryStore, telemetry::counts::Counts, types::options::Settings};

fn key() -> LockKey {
    LockKey::from("job")
}

fn waiter() -> Waiter {
    let timeout = Duration::from_secs(50);
    let expire = Duration::from_hours(1);
    let settings = Settings { renew: false, ..Settings::of(timeout, expire) };
    let end = Instant::now() + settings.timeout;
    Waiter::new(settings, end, end)
}

fn queues() -> Arc<KeyQueues> {
    let store = MemoryStore::new().into_backend();
    let tokens = Arc::new(TokenSource::local());
    let counts = Arc::new(Counts::new(&Default::default()));
    let attempt = Duration::from_secs(1);
    let driver = Arc::new(Driver::new());
    Arc::new(KeyQueues::new(1, &store, Default::default(), driver, tokens, counts, attempt))
}

#[test]
fn entry_that_is_gone_is_not_handed_out() {
    let keys = KeyMap::default();
    let gone = keys.get_or_insert(&key(), Lane::Exclusive);
    assert!(Arc::ptr_eq(&gone, &keys.get_or_insert(&key(), Lane::Exclusive)));

    assert!(gone.remove());
    assert!(!Arc::ptr_eq(&gone, &keys.get_or_insert(&key(), Lane::Exclusive)));
}

#[test]
fn removal_leaves_the_entry_of_a_later_caller() {
    let keys = KeyMap::default();
    let gone = keys.get_or_insert(&key(), Lane::Exclusive);
    assert!(gone.remove());

    let later = keys.get_or_insert(&key(), Lane::Exclusive);
    keys.remove(&gone);
    assert!(keys.get(&key(), Lane::Exclusive).is_some_and(|entry| Arc::ptr_eq(&entry, &later)));

    assert!(later.remove());
    keys.remove(&later);
    assert_eq!(keys.len(), 0);
}

/// The entry is removed after the caller has found it, and before the caller has locked it.
#[test]
fn caller_whose_entry_goes_gets_another() {
    let queues = queues();
    let gone = queues.keys.get_or_insert(&key(), Lane::Exclusive);
    let locked = gone.lock();

    let caller = thread::spawn({
        let queues = Arc::clone(&queues);
        move || {
            let acquired =
                queues.acquire(&key(), waiter(), Instant::now()).at_once().expect("it is free");
            queues.end(&acquired, Disposal::Release, Instant::now());
            acquired.entry
        }
    });

    // Lets the caller block on the entry's mutex. If it has not got that far, the test proves
    // nothing.
    thread::sleep(Duration::from_millis(100));
    assert!(gone.remove());
    drop(locked);
    queues.keys.remove(&gone);

    assert!(!Arc::ptr_eq(&caller.join().expect("no panic"), &gone));
    assert_eq!(queues.len(), 0);
}

/// The event's thread was delayed between reading the clock and locking the key.
#[test]
fn late_event_does_not_turn_time_of_key_back() {
    let queues = queues();
    let _held = queues.acquire(&key(), waiter(), Instant::now()).at_once().expect("it is free");
    let time =
        |now| queues.apply_to_key(&key(), Lane::Exclusive, now, |_, machine| machine.env.now);

    let now = Instant::now();
    assert_eq!([time(now), time(now - Duration::from_secs(1))], [now, now]);
}

/// A caller may see the manager open, and join only after it has closed.
#[test]
fn caller_that_joins_closed_queues_is_refused() {
    let queues = queues();
    queues.close();

    let mut context = Context::from_waker(Waker::noop());
    let mut acquire = queues.acquire(&key(), waiter(), Instant::now());
    assert!(acquire.at_once().is_none());
    let outcome = Pin::new(&mut acquire).poll(&mut context);
    assert_matches!(outcome, Poll::Ready(Err(Refusal::ShutDown)));
    assert_eq!(queues.len(), 0);
}

/// The holder releases its lease before the thread that has found the loss can end it.
#[test]
fn loss_that_is_found_while_the_section_ends_counts_once() {
    let queues = queues();
    let held = queues.acquire(&key(), waiter(), Instant::now()).at_once().expect("it is free");

    held.lease.release(Instant::now());
    queues.record_is_gone(&key(), &held.lease.owner);
    queues.end(&held, Disposal::Release, Instant::now());

    assert_eq!(queues.counts.stats().lost, 1);
}
