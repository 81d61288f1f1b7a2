//! G6 over a bad network: a request whose reply was lost is recognised or taken back.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use cache_lock::{
    BackendErrorKind, InHand, LockError, LockGuard, LockManager, LockOptions, LockTicket,
    ReleaseOutcome,
};
use test_support::{Direction, Fault, Proxy, RedisServer, wait_until};

use crate::common::{
    cases::at_once,
    monitor::{Call, Monitor},
    poll::poll_once,
};

/// A long lease, so a record that disappears was released and did not expire.
const OPTIONS: LockOptions = LockOptions::new().expire(EXPIRE).timeout(Duration::from_secs(60));
const EXPIRE: Duration = Duration::from_secs(3600);

struct Network {
    server: RedisServer,
    proxy: Proxy,
    locks: LockManager,
    monitor: Monitor,
}

impl Network {
    /// A manager with this attempt timeout and an open connection through a proxy.
    async fn new(attempt: Duration) -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port());
        let url = server.url_through(proxy.port());
        let locks = LockManager::builder().attempt_timeout(attempt).connect(&url).await;
        let locks = locks.expect("the server runs");
        let guard = locks.acquire("warm", &OPTIONS).await.expect("it is free");
        // On a busy machine the reply may take longer than an attempt. The release is then retried.
        let _ = guard.release().await;
        wait_until("it is released", || server.cli(&["EXISTS", "warm"]) == "0");
        let monitor = Monitor::of(&server);
        Self { server, proxy, locks, monitor }
    }

    fn record(&self) -> String {
        self.server.cli(&["GET", "room"])
    }

    /// Asserts that nothing is left behind, and that the lock can be acquired.
    async fn assert_clean(&self) {
        wait_until("no record is left", || self.record() == "(nil)");
        wait_until("nothing is in hand", || {
            let InHand { leases, tasks, timers, .. } = self.locks.in_hand();
            (leases, tasks, timers) == (0, 0, 0)
        });
        let guard = self.locks.acquire("room", &OPTIONS).await.expect("it is free");
        released(guard).await;
        wait_until("no record is left", || self.record() == "(nil)");
    }
}

/// Extends a lock, and retries whenever the reply takes longer than an attempt.
async fn extended(guard: &LockGuard) {
    loop {
        match guard.extend(Duration::from_secs(7200)).await {
            Err(error @ LockError::Backend { .. }) => assert!(error.is_retryable(), "{error}"),
            outcome => return outcome.expect("the lock is ours"),
        }
    }
}

/// Releases a lock that is still held. If the reply takes longer than an attempt, the release
/// continues in the background.
async fn released(guard: LockGuard) {
    match guard.release().await {
        Err(error) => assert!(error.is_retryable(), "{error}"),
        released => assert_eq!(released.ok(), Some(ReleaseOutcome::Released)),
    }
}

/// The calls about a token, in the order in which the server got them.
fn about<'a>(calls: &'a [Call], owner: &str) -> Vec<&'a Call> {
    calls.iter().filter(|call| call.owner == owner).collect()
}

/// Cancels an acquisition whose request the proxy holds back for some time.
async fn cancel_while_held(attempt: Duration, held: Duration) {
    let network = Network::new(attempt).await;
    let Network { server, proxy, monitor, locks, .. } = &network;
    proxy.set(Direction::Requests, Fault::Hold);
    {
        let mut acquire = pin!(locks.acquire("room", &OPTIONS));
        assert!(poll_once(acquire.as_mut()).await.is_none());
        wait_until("the request is on its way", || proxy.has_held());
    }
    tokio::time::sleep(held).await;
    assert_eq!(monitor.calls(server), [], "the proxy holds it");
    proxy.pass();
    wait_until("the request is taken back", || {
        let calls = monitor.calls(server);
        let Some(acquire) = calls.iter().position(Call::is_acquire) else { return false };
        let (acquire, later) = (&calls[acquire], &calls[acquire + 1..]);
        later.iter().any(|call| call.is_release() && call.owner == acquire.owner)
    });
    wait_until("nothing is in hand", || locks.in_hand().tasks == 0);
    let calls = monitor.calls(server);
    assert_eq!(calls.iter().filter(|call| call.is_acquire()).count(), 1, "{calls:#?}");
    network.assert_clean().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_request_is_released_after_its_reply() {
    cancel_while_held(Duration::from_secs(30), Duration::ZERO).await;
}

/// The request arrives so late that a take-back was also sent over another connection.
#[tokio::test(flavor = "multi_thread")]
async fn cancelled_request_that_arrives_late_is_taken_back_behind_it() {
    cancel_while_held(Duration::from_millis(500), Duration::from_millis(2500)).await;
}

/// The owner token of a request without a reply is retired. Its lock is released, and the retry
/// uses a new token.
#[tokio::test(flavor = "multi_thread")]
async fn request_without_reply_is_taken_back_and_retried() {
    let network = Network::new(Duration::from_millis(500)).await;
    let Network { server, proxy, monitor, locks, .. } = &network;
    proxy.set(Direction::Replies, Fault::Hold);
    let acquire = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire("room", &OPTIONS).await }
    });
    wait_until("it is granted", || network.record() != "(nil)");
    let first = network.record();
    // The next request uses the same connection, and is taken back before that connection is
    // abandoned.
    wait_until("the manager reconnects", || proxy.accepted() > 1);
    wait_until("all are taken back", || network.record() == "(nil)");
    proxy.pass();
    let guard = acquire.await.expect("no panic").expect("the network is back");
    let calls = monitor.calls(server);
    let requests = about(&calls, &first).into_iter().filter(|call| call.is_acquire()).count();
    assert_eq!(requests, 1, "{calls:#?}");
    extended(&guard).await;
    released(guard).await;
    network.assert_clean().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_that_gives_up_leaves_no_orphan() {
    let network = Network::new(Duration::from_millis(200)).await;
    let Network { server, proxy, monitor, locks } = &network;
    proxy.set(Direction::Replies, Fault::Swallow);
    let error = locks.acquire("room", &OPTIONS.timeout(Duration::ZERO)).await;
    let Err(LockError::Backend { source, .. }) = error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Timeout);
    let calls = monitor.calls(server);
    assert!(calls.iter().any(Call::is_acquire), "the server has carried it out");
    proxy.pass();
    network.assert_clean().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn release_whose_reply_is_lost_still_releases() {
    let network = Network::new(Duration::from_millis(200)).await;
    let Network { proxy, locks, .. } = &network;
    for requests_too in [false, true] {
        let guard = locks.acquire("room", &OPTIONS).await.expect("it is free");
        proxy.set(Direction::Replies, Fault::Swallow);
        if requests_too {
            proxy.swallow();
        }
        let error = guard.release().await.expect_err("there is no reply");
        assert!(matches!(error, LockError::Backend { .. }), "{error}");
        proxy.pass();
        network.assert_clean().await;
    }
}

/// A connection without replies is replaced, and its requests cannot affect those on the new
/// connection.
async fn replace_the_connection(fault: Fault, direction: Direction) {
    let network = Network::new(Duration::from_millis(200)).await;
    let Network { server, proxy, monitor, locks } = &network;
    let before = proxy.accepted();
    proxy.set(direction, fault);
    let acquire = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire("room", &OPTIONS).await }
    });
    wait_until("the connection is replaced", || proxy.accepted() > before);
    proxy.pass();
    let guard = acquire.await.expect("no panic").expect("the network is back");
    wait_until("the old request is taken back", || locks.in_hand().tasks == 0);
    extended(&guard).await;

    let calls = monitor.calls(server);
    for call in calls.iter().filter(|call| call.is_acquire()) {
        let elsewhere = |other: &&Call| other.is_acquire() && other.client != call.client;
        let reused = about(&calls, &call.owner).into_iter().find(elsewhere);
        assert_eq!(reused, None, "a token was used over two connections: {calls:#?}");
    }
    released(guard).await;
    network.assert_clean().await;
    wait_until("the old connection is closed", || proxy.open() <= locks.in_hand().connections);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_lost_replies_replace_connection() {
    replace_the_connection(Fault::Swallow, Direction::Replies).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_late_replies_replace_connection() {
    replace_the_connection(Fault::Hold, Direction::Replies).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_late_requests_replace_connection() {
    replace_the_connection(Fault::Hold, Direction::Requests).await;
}

/// The kind of request.
#[derive(Clone, Copy, PartialEq)]
enum Requested {
    Lock,
    Several,
    Ticket,
}

/// A runtime's connection closes when the runtime ends. A request that was already sent may still
/// arrive, even after its take-back on another connection.
fn outlive_runtime(requested: Requested) {
    let runtime = || tokio::runtime::Runtime::new().expect("there are threads");
    let first = runtime();
    let network = first.block_on(Network::new(Duration::from_secs(1)));
    let Network { server, proxy, monitor, locks } = &network;
    let ticket = (requested == Requested::Ticket).then(|| first.block_on(ticket(&network)));
    if requested == Requested::Several {
        // Load the script.
        drop(first.block_on(locks.acquire_all(["hall", "room"], &OPTIONS)).expect("free"));
        wait_until("they are released", || server.cli(&["EXISTS", "hall", "room"]) == "0");
    }
    let keys = if requested == Requested::Several { 4 } else { 3 };
    let requests = || monitor.calls(server).iter().filter(|call| call.keys == keys).count();
    let before = requests();
    proxy.set(Direction::Requests, Fault::Delay(Duration::from_secs(4)));
    first.spawn({
        let locks = locks.clone();
        async move {
            match ticket {
                Some(ticket) => drop(locks.adopt(&ticket, &OPTIONS).await),
                None if requested == Requested::Several => {
                    drop(locks.acquire_all(["hall", "room"], &OPTIONS).await);
                }
                None => drop(locks.acquire("room", &OPTIONS).await),
            }
        }
    });
    // By then the request is in flight.
    std::thread::sleep(Duration::from_millis(1500));
    // Later connections are not delayed.
    proxy.pass();
    drop(first);
    wait_until("the request arrives", || requests() > before);
    runtime().block_on(network.assert_clean());
    wait_until("no other record is left", || server.cli(&["EXISTS", "hall"]) == "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_for_several_without_reply_is_taken_back() {
    let network = Network::new(Duration::from_secs(2)).await;
    let Network { server, proxy, locks, .. } = &network;
    let both = || locks.acquire_all(["hall", "room"], &OPTIONS);
    both().await.expect("free").release().await.expect("no failure");
    proxy.set(Direction::Replies, Fault::Swallow);
    let mut set = Box::pin(both());
    assert!(poll_fn(|context| Poll::Ready(set.as_mut().poll(context))).await.is_pending());
    wait_until("both are taken", || server.cli(&["EXISTS", "hall", "room"]) == "2");
    drop(set);
    proxy.pass();
    wait_until("both are free", || server.cli(&["EXISTS", "hall", "room"]) == "0");
}

/// The retries find no record, which does not mean that the leases had expired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_of_several_with_lost_reply_is_not_called_late() {
    let network = Network::new(Duration::from_secs(30)).await;
    let Network { server, proxy, locks, .. } = &network;
    let both = async || locks.acquire_all(["hall", "room"], &OPTIONS).await.expect("free");
    both().await.release().await.expect("no failure");
    let set = both().await;
    proxy.set(Direction::Replies, Fault::Hold);
    let released = tokio::spawn(set.release());
    wait_until("both are free", || server.cli(&["EXISTS", "hall", "room"]) == "0");
    proxy.cut();
    proxy.pass();
    assert_eq!(released.await.expect("no panic").expect("no failure"), ReleaseOutcome::Unknown);
}

#[test]
fn request_that_outlives_its_runtime_is_taken_back() {
    outlive_runtime(Requested::Lock);
}

#[test]
fn request_for_several_that_outlives_its_runtime_is_taken_back() {
    outlive_runtime(Requested::Several);
}

#[test]
fn adoption_that_outlives_its_runtime_is_taken_back() {
    outlive_runtime(Requested::Ticket);
}

/// Creates a ticket with a manager that bypasses the proxy. Also loads the script that adopts it.
async fn ticket(network: &Network) -> LockTicket {
    let giver = LockManager::connect(&network.server.url()).await.expect("the server runs");
    let make = async || {
        let guard = giver.acquire("room", &OPTIONS).await.expect("it is free");
        guard.into_ticket().await.expect("it is held")
    };
    released(network.locks.adopt(&make().await, &OPTIONS).await.expect("it is valid")).await;
    make().await
}

/// The adoption request arrives after its caller was cancelled or has timed out.
async fn give_up_adoption(attempt: Duration, timeout: Duration) {
    let network = Network::new(attempt).await;
    let Network { proxy, locks, .. } = &network;
    let ticket = ticket(&network).await;
    let kept = network.record();
    proxy.set(Direction::Requests, Fault::Delay(Duration::from_secs(2)));
    let mut adoption = Box::pin(locks.adopt(&ticket, &OPTIONS));
    if let Ok(adopted) = tokio::time::timeout(timeout, &mut adoption).await {
        let error = adopted.expect_err("there is no reply");
        assert!(error.is_retryable(), "{error}");
    }
    // What is sent from now on is not delayed.
    proxy.pass();
    drop(adoption);
    wait_until("the request has arrived", || network.record() != kept);
    network.assert_clean().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_adoption_is_taken_back_behind_it() {
    give_up_adoption(Duration::from_secs(30), Duration::from_millis(500)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adoption_without_reply_is_taken_back_behind_it() {
    give_up_adoption(Duration::from_millis(500), Duration::from_secs(30)).await;
}

/// The connection closes, so the request is resent. The first request may arrive at any later time,
/// and does no harm.
#[tokio::test(flavor = "multi_thread")]
async fn adoption_outlives_its_connection() {
    let network = Network::new(Duration::from_secs(30)).await;
    let Network { server, proxy, locks, .. } = &network;
    let late = Fault::Delay(Duration::from_secs(1));
    for (direction, fault) in [(Direction::Replies, Fault::Hold), (Direction::Requests, late)] {
        let ticket = ticket(&network).await;
        proxy.set(direction, fault);
        let adoption = tokio::spawn({
            let locks = locks.clone();
            async move { locks.adopt(&ticket, &OPTIONS).await }
        });
        // By then the request is in flight.
        tokio::time::sleep(Duration::from_millis(100)).await;
        proxy.hang_up();
        let guard = adoption.await.expect("no panic").expect("it is adopted all the same");
        extended(&guard).await;
        // The first request has arrived by then, too.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let left = server.cli(&["PTTL", "room"]).parse().expect("a time");
        assert!(Duration::from_millis(left) > EXPIRE, "the lease was shortened: {left}");
        released(guard).await;
        network.assert_clean().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_waits_for_adoption() {
    let network = Network::new(Duration::from_secs(30)).await;
    let Network { proxy, locks, .. } = &network;
    let ticket = ticket(&network).await;
    let kept = network.record();
    proxy.set(Direction::Replies, Fault::Hold);
    let adoption = tokio::spawn({
        let locks = locks.clone();
        async move { locks.adopt(&ticket, &OPTIONS).await }
    });
    wait_until("the server has executed it", || network.record() != kept);
    let mut shutdown = pin!(locks.shutdown());
    assert!(poll_once(shutdown.as_mut()).await.is_none());
    proxy.pass();
    shutdown.await;
    assert_eq!(network.record(), "(nil)");
    let error = adoption.await.expect("no panic").expect_err("the manager has ended");
    assert!(matches!(error, LockError::ShutDown), "{error}");
}

/// The server has extended the lease, but the holder does not know that. The lock is released, and
/// no ticket is issued.
#[tokio::test(flavor = "multi_thread")]
async fn lost_lock_that_server_still_has_makes_no_ticket() {
    let network = Network::new(Duration::from_secs(30)).await;
    let Network { proxy, locks, .. } = &network;
    let brief = OPTIONS.expire(Duration::from_secs(1)).renew(false);
    let guard = locks.acquire("room", &brief).await.expect("it is free");
    proxy.set(Direction::Replies, Fault::Hold);
    guard.extend(EXPIRE).await.expect_err("there is no reply");
    tokio::time::sleep(guard.remaining()).await;
    proxy.pass();
    let error = guard.into_ticket().await.expect_err("the lease has expired");
    assert!(error.is_lost(), "{error}");
    network.assert_clean().await;
}

/// A proxy that gives up on a slow server replies with its own error, although the server still
/// executes the request. The outcome is equally unknown if the reply is not one that the script
/// returns, or cannot be parsed.
#[test]
fn request_with_ambiguous_reply_is_taken_back_and_retried() {
    at_once(
        ["-ERR Connection timed out\r\n", "-upstream failure\r\n", "+what\r\n", "?\r\n"],
        async |reply| {
            let network = Network::new(Duration::from_secs(1)).await;
            let Network { server, proxy, monitor, locks, .. } = &network;
            // The server learns the script, so that it executes the request.
            released(locks.acquire("room", &OPTIONS).await.expect("it is free")).await;
            let before = monitor.calls(server).len();
            proxy.set(Direction::Replies, Fault::Replace(reply));
            let acquire = tokio::spawn({
                let locks = locks.clone();
                async move { locks.acquire("room", &OPTIONS).await }
            });
            // After a reply that is no error, the connection is replaced, and the take-back has to
            // wait for the next one.
            let stays_connected = reply.starts_with('-');
            wait_until("it is executed, and taken back if possible", || {
                assert!(!acquire.is_finished(), "{reply:?} ends the wait");
                let calls = monitor.calls(server).split_off(before);
                let Some(first) = calls.iter().find(|call| call.is_acquire()) else { return false };
                !stays_connected || about(&calls, &first.owner).into_iter().any(Call::is_release)
            });
            // The reply is on its way back.
            tokio::time::sleep(Duration::from_millis(50)).await;
            assert!(!acquire.is_finished(), "{reply:?} ends the wait");
            proxy.pass();
            let guard = acquire.await.expect("no panic").expect(reply);
            assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::Released), "{reply:?}");
            network.assert_clean().await;
        },
    );
}

/// After a proxy has lost a reply, each request on that connection would get the reply of the next
/// one.
#[tokio::test(flavor = "multi_thread")]
async fn connection_with_an_impossible_reply_is_replaced() {
    let network = Network::new(Duration::from_secs(30)).await;
    let Network { proxy, locks, .. } = &network;
    let before = proxy.accepted();
    proxy.set(Direction::Replies, Fault::Replace("+what\r\n"));
    locks.try_acquire("room", &OPTIONS).await.expect_err("the reply is none of the script's");
    proxy.pass();
    wait_until("the manager reconnects", || proxy.accepted() > before);
}
