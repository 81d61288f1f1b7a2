//! A shutdown waits for a slow log, even after an outage has used up its time for requests. This is
//! a separate binary because its subscriber is global.

use std::{io, sync::Mutex, thread, time::Duration};

use cache_lock::{LockManager, LockOptions};
use test_support::{LONG_LEASE, RedisServer};

static WRITTEN: Mutex<String> = Mutex::new(String::new());

struct SlowPipe;

impl io::Write for SlowPipe {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // The driver waits less than this for a line.
        thread::sleep(Duration::from_millis(100));

        WRITTEN.lock().expect("no panic").push_str(&String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn summaries_are_written_before_a_shutdown_in_an_outage_returns() {
    tracing_subscriber::fmt().with_writer(|| SlowPipe).init();
    let redis = RedisServer::start();
    let builder = LockManager::builder().attempt_timeout(Duration::from_secs(3));
    let locks = builder.connect(&redis.url()).await.expect("it is up");

    let options = LockOptions::new().expire(LONG_LEASE);
    let first = locks.acquire("first", &options).await.expect("it is free");
    let second = locks.acquire("second", &options).await.expect("it is free");

    drop(redis);
    drop((first, second));
    locks.shutdown().await;

    let written = WRITTEN.lock().expect("no panic");
    assert!(written.contains("unlogged"), "{written}");
}
