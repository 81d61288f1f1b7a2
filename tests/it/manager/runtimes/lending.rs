//! The socket that the link lends to a caller's runtime.

use std::{
    cell::RefCell,
    panic,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::Duration,
};

use cache_lock::{LockManager, LockOptions};
use futures_util::future::try_join_all;
use test_support::{Proxy, RedisServer};
use tokio::runtime::Builder;

/// Enough requests for the link to lend its socket to the current runtime.
async fn borrow_socket(locks: &LockManager) {
    for _ in 0..20 {
        locks.ping().await.expect("the server runs");
    }
}

#[cfg(feature = "heavy")]
#[test]
fn runtime_that_ends_during_a_write_breaks_no_connection() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let locks = LockManager::builder().connect_lazy(&server.url_through(proxy.port()));
    let locks = locks.expect("the URL is valid");
    for _ in 0..300 {
        let (runtime, has_ended) = (super::current_thread(), AtomicBool::new(false));
        runtime.block_on(borrow_socket(&locks));
        let handle = runtime.handle().clone();
        thread::scope(|scope| {
            // Their requests count as that runtime's, so they do not recall the socket.
            let submit = || {
                let _entered = handle.enter();
                while !has_ended.load(SeqCst) {
                    pollster::block_on(locks.ping()).expect("the server runs");
                }
            };
            let submitters = [scope.spawn(submit), scope.spawn(submit)];
            runtime.block_on(borrow_socket(&locks));
            drop(runtime);
            has_ended.store(true, SeqCst);
            drop(submitters);
        });
    }
    assert_eq!(proxy.accepted(), 1);
}

#[test]
fn panic_hook_may_use_the_manager() {
    thread_local! {
        static OF_HOOK: RefCell<Option<LockManager>> = const { RefCell::new(None) };
    }
    let earlier = panic::take_hook();
    panic::set_hook(Box::new(move |panic| match OF_HOOK.take() {
        // The statistics lock the link's state.
        Some(locks) => drop(locks.stats()),
        None => earlier(panic),
    }));
    let server = RedisServer::start();
    let locks = LockManager::builder().connect_lazy(&server.url()).expect("the URL is valid");
    let caller = thread::spawn(move || {
        OF_HOOK.set(Some(locks.clone()));
        Builder::new_current_thread().build().expect("a runtime without I/O").block_on(async {
            borrow_socket(&locks).await;
            drop(locks.acquire("room", &LockOptions::new()).await.expect("it is free"));
        });
        OF_HOOK.take().is_none()
    });
    test_support::wait_until("the caller ends", || caller.is_finished());
    assert!(caller.join().expect("it does not panic"), "the probe has run the hook");
}

/// One read completes many acquisitions, so the reader yields. The caller then queues the releases
/// and blocks the runtime, with no request in flight.
#[test]
fn releases_that_wait_for_a_blocked_reader_are_sent() {
    let server = RedisServer::start();
    let locks = LockManager::builder().connect_lazy(&server.url()).expect("the URL is valid");
    let observer = LockManager::builder().connect_lazy(&server.url()).expect("the URL is valid");
    let keys: Vec<_> = (0..64).map(|room| format!("room:{room}")).collect();
    let options =
        LockOptions::new().expire(Duration::from_hours(1)).timeout(Duration::from_secs(30));

    let caller = async move {
        borrow_socket(&locks).await;
        let acquisitions = keys.iter().map(|key| locks.acquire(key.as_str(), &options));
        let guards = try_join_all(acquisitions).await.expect("they are free");
        drop(guards);

        for key in &keys {
            let acquired = pollster::block_on(observer.acquire(key.as_str(), &options));
            drop(acquired.expect("it was released"));
        }
    };

    let runtime = super::current_thread();
    runtime.block_on(runtime.spawn(caller)).expect("it does not panic");
}
