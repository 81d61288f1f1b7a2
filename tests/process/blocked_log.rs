//! A log that blocks stops no renewal and no timeout. This is a separate binary because its
//! subscriber is global.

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
use test_support::{eventually, wait_until};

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
async fn renewals_and_timeouts_go_on_and_the_log_is_complete_after_the_shutdown() {
    tracing_subscriber::fmt().with_writer(|| Pipe).init();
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
