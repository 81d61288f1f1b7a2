//! A waker is the caller's code, and may panic.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Wake, Waker},
};

use cache_lock::{LockKey, LockManager};
use test_support::{Direction, Fault, LONG_LEASE, Proxy, RedisServer};

use crate::common::store::PATIENT;
use crate::common::{
    proxied::behind_proxy,
    store::guarded,
    waiters::{wait_until_clean, wait_until_idle},
};

struct Panics;

impl Wake for Panics {
    fn wake(self: Arc<Self>) {
        panic!("a waker of the caller's");
    }
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wakers_that_panic_end_no_connection() {
    let (server, proxy, locks) = behind_proxy().await;
    guarded(locks.run("first", &PATIENT, async |_| ())).await.expect("it is free");
    let connections = proxy.accepted();
    proxy.set(Direction::Replies, Fault::Hold);
    let waker = Waker::from(Arc::new(Panics));
    let mut panicking: Vec<Pin<Box<dyn Future<Output = ()> + Send>>> = Vec::new();
    let mut others = Vec::new();
    // More callers than the initial limit on requests in flight, with and without a panicking
    // waker.
    for number in 0..400 {
        let locks = locks.clone();
        let acquiring = async move {
            let key = LockKey::new("room").part(number);
            locks.run(key, &PATIENT, async |_| ()).await.expect("it is free");
        };
        if number % 4 == 0 {
            others.push(tokio::spawn(acquiring));
        } else {
            panicking.push(Box::pin(acquiring));
        }
    }
    for acquiring in &mut panicking {
        assert!(acquiring.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    }
    proxy.pass();
    for other in others {
        guarded(other).await.expect("it gets its lock");
    }
    for acquiring in panicking {
        guarded(acquiring).await;
    }
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;
    // The manager's thread may have opened its own connection meanwhile.
    assert!(proxy.accepted() <= connections + 1, "no connection has ended");
}

/// The link would otherwise drop the waker under its mutex, once it gets to the request.
#[tokio::test]
async fn dropped_call_leaves_no_waker_in_the_queue() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    proxy.set(Direction::Replies, Fault::Hold);
    let builder = LockManager::builder().attempt_timeout(LONG_LEASE / 10);
    let locks = builder.connect_lazy(&server.url_through(proxy.port())).expect("a valid URL");

    let task = Arc::new(Panics);
    let waker = Waker::from(Arc::clone(&task));
    let mut call = Box::pin(locks.ping());
    assert!(call.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

    drop((call, waker));
    assert_eq!(Arc::strong_count(&task), 1);
}
