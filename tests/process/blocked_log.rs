//! A log that blocks stops no renewal, no timeout and no shutdown. This is a separate binary with
//! one test, because its subscriber is global.

use std::{
    io,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use cache_lock::{LockManager, LockOptions, MemoryStore};
use test_support::{LONG_LEASE, eventually, wait_until};

static IS_BLOCKED: AtomicBool = AtomicBool::new(true);
static HAS_BLOCKED: AtomicBool = AtomicBool::new(false);
static WRITTEN: Mutex<String> = Mutex::new(String::new());

struct Pipe;

impl io::Write for Pipe {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        HAS_BLOCKED.store(true, SeqCst);
        while IS_BLOCKED.load(SeqCst) {
            thread::sleep(Duration::from_millis(100));
        }

        WRITTEN.lock().expect("no panic").push_str(&String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn blocked_log_stops_nothing() {
    tracing_subscriber::fmt().with_writer(|| Pipe).init();
    renewals_and_timeouts_go_on_and_the_log_is_complete_after_the_shutdown().await;

    IS_BLOCKED.store(true, SeqCst);
    for grace in [None, Some(Duration::ZERO)] {
        manager_ends_and_releases_its_locks(grace).await;
    }
    IS_BLOCKED.store(false, SeqCst);
}

async fn manager_ends_and_releases_its_locks(grace: Option<Duration>) {
    let store = MemoryStore::new();
    let builder = LockManager::builder().attempt_timeout(Duration::from_millis(100));
    let locks =
        builder.expire(LONG_LEASE).in_memory(store.clone()).expect("the settings are valid");
    let _held = locks.lock("held").await.expect("it is free");

    // On this thread, a blocked call would make the test hang instead of fail.
    let ending = thread::spawn(move || match grace {
        Some(grace) => assert_eq!(pollster::block_on(locks.drain(grace)), 1),
        None => pollster::block_on(locks.shutdown()),
    });

    wait_until("it has ended", || ending.is_finished() && store.is_empty());
    ending.join().expect("no panic");
}

async fn renewals_and_timeouts_go_on_and_the_log_is_complete_after_the_shutdown() {
    let store = MemoryStore::new();
    let builder = LockManager::builder().attempt_timeout(Duration::from_secs(20));
    let locks = builder.in_memory(store.clone()).expect("the settings are valid");

    let renewed = locks.lock("renewed").await.expect("it is free");
    store.fail();
    wait_until("the failed renewal is logged", || HAS_BLOCKED.load(SeqCst));
    let remaining = renewed.remaining();
    store.recover();
    eventually("it is renewed", || renewed.remaining() > remaining).await;

    let brief = LockOptions::new().expire(Duration::from_secs(1)).renew(false);
    let expired = locks.acquire("expired", &brief).await.expect("it is free");
    assert!(locks.lock("renewed").await.is_err_and(|error| error.is_contended()));
    eventually("the loss is counted", || locks.stats().lost == 1).await;

    drop((renewed, expired));
    IS_BLOCKED.store(false, SeqCst);
    locks.shutdown().await;

    let written = WRITTEN.lock().expect("no panic");
    let (first, rest) = written.split_once('\n').expect("there are two lines");
    assert!(first.contains("not renewed yet") && rest.contains("lock lost"), "{written}");
}
