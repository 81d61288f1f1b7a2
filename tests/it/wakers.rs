//! A waker is code of the caller's: it may panic, or have its future polled at once.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, mpsc},
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use cache_lock::{LockKey, LockManager, LockOptions};
use test_support::{Direction, Fault, Proxy, RedisServer, wait_until};

use crate::common::{
    fleet::guarded,
    waiters::{listed, wait_until_clean, wait_until_idle},
};

const PATIENT: LockOptions =
    LockOptions::new().timeout(Duration::from_secs(50)).expire(Duration::from_secs(60));

struct Panics;

impl Wake for Panics {
    fn wake(self: Arc<Self>) {
        panic!("a waker of the caller's");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wakers_that_panic_end_no_connection() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let locks = LockManager::connect(&server.url_through(proxy.port())).await.expect("it runs");
    guarded(locks.run("first", &PATIENT, async |_| ())).await.expect("it is free");
    let connections = proxy.accepted();
    proxy.set(Direction::Replies, Fault::Hold);
    let waker = Waker::from(Arc::new(Panics));
    let mut panicking: Vec<Pin<Box<dyn Future<Output = ()> + Send>>> = Vec::new();
    let mut others = Vec::new();
    // More than are in flight at first, of both kinds.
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
    wait_until_idle(&locks);
    wait_until_clean(&server);
    // The thread of the manager may have opened its own meanwhile.
    assert!(proxy.accepted() <= connections + 1, "no connection has ended");
}

/// Keeps the thread that wakes until the test drops the sender that it receives.
struct Pauses(mpsc::Sender<mpsc::Sender<()>>);

impl Wake for Pauses {
    fn wake(self: Arc<Self>) {
        let (resume, resumed) = mpsc::channel();
        drop(self.0.send(resume));
        let _ = resumed.recv();
    }
}

/// The waiter's timer may ask before the grant comes, and such a request wakes no waiter early. So the test repeats.
#[test]
fn waiter_that_is_polled_before_its_claim_is_read_is_woken_again() {
    let server = RedisServer::start();
    let manager = || LockManager::builder().connect_lazy(&server.url()).expect("it is a URL");
    let (holder, locks) = (manager().blocking(), manager());
    let is_polled_too_soon = |_| {
        let held = holder.acquire("room", &PATIENT).expect("it is free");
        let mut acquiring = Box::pin(locks.acquire("room", &PATIENT));
        let mut poll = |waker: &Waker| acquiring.as_mut().poll(&mut Context::from_waker(waker));
        // A second waiter has the driver send all requests, so only the grant wakes the first.
        let mut second = Box::pin(locks.acquire("room", &PATIENT));
        assert!(poll(Waker::noop()).is_pending());
        assert!(second.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        wait_until("the manager is listed", || listed(&server).len() == 1);
        drop(second);

        let (wakes, woken) = mpsc::channel();
        let waker = Waker::from(Arc::new(Pauses(wakes)));
        assert!(poll(&waker).is_pending());
        drop(held);
        let mut polls = 0;
        loop {
            let paused = woken.recv_timeout(Duration::from_secs(30)).expect("it is woken");
            polls += 1;
            let polled = poll(&waker);
            drop(paused);
            if let Poll::Ready(guard) = polled {
                drop(guard.expect("it gets its turn"));
                wait_until_idle(&locks);
                return polls == 2;
            }
        }
    };
    assert!((0..20).any(is_polled_too_soon));
}
