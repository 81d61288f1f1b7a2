//! G6 over a bad network: a request whose reply was lost is recognised or taken back.

use std::{
    assert_matches,
    collections::BTreeMap,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex},
    task::Poll,
    time::Duration,
};

use cache_lock::{
    BackendErrorKind, InHand, LockError, LockGuard, LockManager, LockOptions, LockTicket,
    LostReason, ReleaseOutcome,
};
use test_support::{
    Direction, Fault, Proxy, RedisServer, eventually,
    simulation::{self, ROUND_TRIP},
    wait_until,
};
use tokio::time::{Instant, sleep};

use super::ATTEMPT;
use crate::common::{
    monitor::{Call, Monitor},
    poll::poll_once,
    simulated::{ms, simulated},
    store::loss,
};

simulated! {
    alone:
        cancelled_request_is_released_after_its_reply,
        cancelled_request_that_arrives_late_is_taken_back_behind_it,
        request_without_reply_is_taken_back_and_retried,
        caller_that_gives_up_leaves_no_orphan,
        release_whose_reply_is_lost_still_releases,
        two_lost_replies_replace_connection,
        two_late_replies_replace_connection,
        two_late_requests_replace_connection,
        request_for_several_without_reply_is_taken_back,
        release_of_several_with_lost_reply_is_not_called_late,
        #[cfg(feature = "heavy")] cancelled_adoption_is_taken_back_behind_it,
        #[cfg(feature = "heavy")] adoption_without_reply_is_taken_back_behind_it,
        adoption_outlives_its_connection,
        shutdown_waits_for_adoption,
        lost_lock_that_server_still_has_makes_no_ticket,
        request_with_ambiguous_reply_is_taken_back_and_retried,
        connection_with_an_impossible_reply_is_replaced;
}

/// A long lease, so a record that disappears was released and did not expire.
const OPTIONS: LockOptions = LockOptions::new().expire(EXPIRE).timeout(Duration::from_mins(1));
const EXPIRE: Duration = Duration::from_hours(1);

struct Network {
    server: RedisServer,
    proxy: Proxy,
    locks: LockManager,
    monitor: Monitor,
}

impl Network {
    /// A manager with an open connection through a proxy.
    async fn new() -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port());
        let url = server.url_through(proxy.port());
        let locks = LockManager::connect(&url).await.expect("the server runs");

        let guard = locks.acquire("warm", &OPTIONS).await.expect("it is free");
        released(guard).await;
        eventually("it is released", || server.cli(&["EXISTS", "warm"]) == "0").await;

        let monitor = Monitor::of(&server);
        Self { server, proxy, locks, monitor }
    }

    fn record(&self) -> String {
        self.server.cli(&["GET", "room"])
    }

    /// Asserts that nothing is left behind, and that the lock can be acquired.
    async fn assert_clean(&self) {
        eventually("no record is left", || self.record() == "(nil)").await;
        eventually("nothing is in hand", || {
            let InHand { leases, tasks, timers, .. } = self.locks.in_hand();
            (leases, tasks, timers) == (0, 0, 0)
        })
        .await;

        let guard = self.locks.acquire("room", &OPTIONS).await.expect("it is free");
        released(guard).await;
        eventually("no record is left", || self.record() == "(nil)").await;
    }
}

/// Releases a lock that is still held. On real time, the reply may take longer than an attempt, and
/// the release then continues in the background.
async fn released(guard: LockGuard) {
    match guard.release().await {
        Err(error) if !simulation::is_on() => assert!(error.is_retryable(), "{error}"),
        released => assert_eq!(released.ok(), Some(ReleaseOutcome::Released)),
    }
}

/// The calls about a token, in the order in which the server got them.
fn about<'a>(calls: &'a [Call], owner: &str) -> Vec<&'a Call> {
    calls.iter().filter(|call| call.owner == owner).collect()
}

/// Cancels an acquisition whose request the proxy holds back for some time.
async fn cancel_while_held(held: Duration, released_after: Duration) {
    let network = Network::new().await;
    let Network { server, proxy, monitor, locks, .. } = &network;

    proxy.set(Direction::Requests, Fault::Hold);
    {
        let mut acquire = pin!(locks.acquire("room", &OPTIONS));
        assert!(poll_once(acquire.as_mut()).await.is_none());
        eventually("the request is on its way", || proxy.has_held()).await;
    }

    sleep(held).await;
    assert_eq!(monitor.calls(server), [], "the proxy holds it");

    proxy.pass();
    sleep(released_after).await;
    let calls = monitor.calls(server);
    let acquire = calls.iter().position(Call::is_acquire).expect("the request has arrived");
    let later = about(&calls[acquire..], &calls[acquire].owner);
    assert!(later.into_iter().any(Call::is_release), "{calls:#?}");

    eventually("nothing is in hand", || locks.in_hand().tasks == 0).await;
    let calls = monitor.calls(server);
    assert_eq!(calls.iter().filter(|call| call.is_acquire()).count(), 1, "{calls:#?}");
    network.assert_clean().await;
}

async fn cancelled_request_is_released_after_its_reply() {
    cancel_while_held(Duration::ZERO, 2 * ROUND_TRIP).await;
}

/// The request arrives so late that a take-back was also sent over another connection.
async fn cancelled_request_that_arrives_late_is_taken_back_behind_it() {
    cancel_while_held(5 * ATTEMPT, ROUND_TRIP).await;
}

/// The owner token of a request without a reply is retired. Its lock is released, and the retry
/// uses a new token.
async fn request_without_reply_is_taken_back_and_retried() {
    let network = Network::new().await;
    let Network { server, proxy, monitor, locks, .. } = &network;

    proxy.set(Direction::Replies, Fault::Hold);
    let acquire = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire("room", &OPTIONS).await }
    });
    eventually("it is granted", || network.record() != "(nil)").await;

    let first = network.record();
    // The next request uses the same connection, and is taken back before that connection is
    // abandoned.
    eventually("the manager reconnects", || proxy.accepted() > 1).await;
    eventually("all are taken back", || network.record() == "(nil)").await;

    proxy.pass();
    let guard = acquire.await.expect("no panic").expect("the network is back");
    let calls = monitor.calls(server);
    let requests = about(&calls, &first).into_iter().filter(|call| call.is_acquire()).count();
    assert_eq!(requests, 1, "{calls:#?}");

    guard.extend(2 * EXPIRE).await.expect("the lock is ours");
    released(guard).await;
    network.assert_clean().await;
}

async fn caller_that_gives_up_leaves_no_orphan() {
    let network = Network::new().await;
    let Network { server, proxy, monitor, locks } = &network;

    proxy.set(Direction::Replies, Fault::Swallow);
    let start = Instant::now();
    let error = locks.acquire("room", &OPTIONS.timeout(Duration::ZERO)).await;
    assert_eq!(start.elapsed(), ATTEMPT);
    let Err(LockError::Backend { source, .. }) = error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Timeout);

    let calls = monitor.calls(server);
    assert!(calls.iter().any(Call::is_acquire), "the server has executed it");

    proxy.pass();
    network.assert_clean().await;
}

async fn release_whose_reply_is_lost_still_releases() {
    let network = Network::new().await;
    let Network { proxy, locks, .. } = &network;

    for requests_too in [false, true] {
        let guard = locks.acquire("room", &OPTIONS).await.expect("it is free");
        proxy.set(Direction::Replies, Fault::Swallow);
        if requests_too {
            proxy.swallow();
        }

        let start = Instant::now();
        let error = guard.release().await.expect_err("there is no reply");
        assert_eq!(start.elapsed(), ATTEMPT);
        assert_matches!(error, LockError::Backend { .. }, "{error}");

        proxy.pass();
        network.assert_clean().await;
    }
}

/// A connection without replies is replaced, and its requests cannot affect those on the new
/// connection.
async fn replace_the_connection(fault: Fault, direction: Direction) {
    let network = Network::new().await;
    let Network { server, proxy, monitor, locks } = &network;
    let before = proxy.accepted();

    // In a simulation, MONITOR shows the same address for all connections.
    let sent = Arc::new(Mutex::new(BTreeMap::<u64, String>::new()));
    proxy.observe({
        let sent = Arc::clone(&sent);
        move |connection, direction, bytes| {
            if direction == Direction::Requests {
                let mut sent = sent.lock().expect("no panic");
                sent.entry(connection).or_default().push_str(&String::from_utf8_lossy(bytes));
            }
        }
    });

    proxy.set(direction, fault);
    let acquire = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire("room", &OPTIONS).await }
    });
    eventually("the connection is replaced", || proxy.accepted() > before).await;

    proxy.pass();
    let guard = acquire.await.expect("no panic").expect("the network is back");
    eventually("the old request is taken back", || locks.in_hand().tasks == 0).await;

    guard.extend(2 * EXPIRE).await.expect("the lock is ours");

    let calls = monitor.calls(server);
    for call in calls.iter().filter(|call| call.is_acquire()) {
        let owner = format!("\n{}\r", call.owner);
        let is_acquire = |script: &str| script.contains(":fence\r") && script.contains(&owner);
        let sent = sent.lock().expect("no panic");
        let connections = sent.values().filter(|text| text.split("\nEVAL").any(is_acquire));
        assert_eq!(connections.count(), 1, "each token is used on one connection: {calls:#?}");
    }

    released(guard).await;
    network.assert_clean().await;
    eventually("the old connection is closed", || proxy.open() <= locks.in_hand().connections)
        .await;
}

async fn two_lost_replies_replace_connection() {
    replace_the_connection(Fault::Swallow, Direction::Replies).await;
}

async fn two_late_replies_replace_connection() {
    replace_the_connection(Fault::Hold, Direction::Replies).await;
}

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
    let network = first.block_on(Network::new());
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

async fn request_for_several_without_reply_is_taken_back() {
    let network = Network::new().await;
    let Network { server, proxy, locks, .. } = &network;
    let both = || locks.acquire_all(["hall", "room"], &OPTIONS);
    both().await.expect("free").release().await.expect("no failure");

    proxy.set(Direction::Replies, Fault::Swallow);
    let mut set = Box::pin(both());
    assert!(poll_fn(|context| Poll::Ready(set.as_mut().poll(context))).await.is_pending());
    eventually("both are taken", || server.cli(&["EXISTS", "hall", "room"]) == "2").await;

    drop(set);
    proxy.pass();
    eventually("both are free", || server.cli(&["EXISTS", "hall", "room"]) == "0").await;
}

/// The retries find no record, which does not mean that the leases had expired.
async fn release_of_several_with_lost_reply_is_not_called_late() {
    let network = Network::new().await;
    let Network { server, proxy, locks, .. } = &network;
    let both = async || locks.acquire_all(["hall", "room"], &OPTIONS).await.expect("free");
    both().await.release().await.expect("no failure");
    let set = both().await;

    proxy.set(Direction::Replies, Fault::Hold);
    let released = tokio::spawn(set.release());
    eventually("both are free", || server.cli(&["EXISTS", "hall", "room"]) == "0").await;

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

#[cfg(feature = "heavy")]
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
async fn give_up_adoption(timeout: Duration) {
    let network = Network::new().await;
    let Network { proxy, locks, .. } = &network;
    let ticket = ticket(&network).await;
    let kept = network.record();

    proxy.set(Direction::Requests, Fault::Delay(4 * ATTEMPT));
    let mut adoption = Box::pin(locks.adopt(&ticket, &OPTIONS));

    let start = Instant::now();
    if let Ok(adopted) = tokio::time::timeout(timeout, &mut adoption).await {
        let error = adopted.expect_err("there is no reply");
        assert!(error.is_retryable(), "{error}");
    }
    assert_eq!(start.elapsed(), timeout.min(ATTEMPT));

    // What is sent from now on is not delayed.
    proxy.pass();
    drop(adoption);
    eventually("the request has arrived", || network.record() != kept).await;
    network.assert_clean().await;
}

#[cfg(feature = "heavy")]
async fn cancelled_adoption_is_taken_back_behind_it() {
    give_up_adoption(ATTEMPT / 2).await;
}

#[cfg(feature = "heavy")]
async fn adoption_without_reply_is_taken_back_behind_it() {
    give_up_adoption(2 * ATTEMPT).await;
}

/// The connection closes, so the request is resent. The first request may arrive at any later time,
/// and does no harm.
async fn adoption_outlives_its_connection() {
    let network = Network::new().await;
    let Network { server, proxy, locks, .. } = &network;
    let late = Fault::Delay(ATTEMPT);

    for (direction, fault) in [(Direction::Replies, Fault::Hold), (Direction::Requests, late)] {
        let ticket = ticket(&network).await;
        proxy.set(direction, fault);
        let adoption = tokio::spawn({
            let locks = locks.clone();
            async move { locks.adopt(&ticket, &OPTIONS).await }
        });

        // By then the request is in flight.
        sleep(ROUND_TRIP).await;
        proxy.hang_up();
        let guard = adoption.await.expect("no panic").expect("it is adopted all the same");
        guard.extend(2 * EXPIRE).await.expect("the lock is ours");

        // The first request has arrived by then, too.
        sleep(ATTEMPT).await;
        let left = server.cli(&["PTTL", "room"]).parse().expect("a time");
        assert!(ms(left) > EXPIRE, "the lease was shortened: {left}");

        released(guard).await;
        network.assert_clean().await;
    }
}

async fn shutdown_waits_for_adoption() {
    let network = Network::new().await;
    let Network { proxy, locks, .. } = &network;
    let ticket = ticket(&network).await;
    let kept = network.record();

    proxy.set(Direction::Replies, Fault::Hold);
    let adoption = tokio::spawn({
        let locks = locks.clone();
        async move { locks.adopt(&ticket, &OPTIONS).await }
    });
    eventually("the server has executed it", || network.record() != kept).await;

    let mut shutdown = pin!(locks.shutdown());
    assert!(poll_once(shutdown.as_mut()).await.is_none());

    proxy.pass();
    shutdown.await;
    assert_eq!(network.record(), "(nil)");

    // `LockError::ShutDown` would advise a retry in another process, but the ticket is used up.
    let error = adoption.await.expect("no panic").expect_err("the manager has ended");
    assert_eq!(loss(&error), Some(LostReason::ShutDown), "{error}");
}

/// The server has extended the lease, but the holder does not know that. The lock is released, and
/// no ticket is issued.
async fn lost_lock_that_server_still_has_makes_no_ticket() {
    let network = Network::new().await;
    let Network { proxy, locks, .. } = &network;
    let brief = OPTIONS.expire(Duration::from_secs(1)).renew(false);
    let guard = locks.acquire("room", &brief).await.expect("it is free");

    proxy.set(Direction::Replies, Fault::Hold);
    let start = Instant::now();
    guard.extend(EXPIRE).await.expect_err("there is no reply");
    // An attempt takes at most half of the lease.
    assert_eq!(start.elapsed(), ms(500));

    sleep(guard.remaining()).await;
    proxy.pass();
    let error = guard.into_ticket().await.expect_err("the lease has expired");
    assert!(error.is_lost(), "{error}");
    network.assert_clean().await;
}

/// A proxy that gives up on a slow server replies with its own error, although the server still
/// executes the request. The outcome is equally unknown if the reply is not one that the script
/// returns, or cannot be parsed.
async fn request_with_ambiguous_reply_is_taken_back_and_retried() {
    for reply in ["-ERR Connection timed out\r\n", "-upstream failure\r\n", "+what\r\n", "?\r\n"] {
        let network = Network::new().await;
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
        eventually("it is executed, and taken back if possible", || {
            assert!(!acquire.is_finished(), "{reply:?} ends the wait");
            let calls = monitor.calls(server).split_off(before);
            let Some(first) = calls.iter().find(|call| call.is_acquire()) else { return false };
            !stays_connected || about(&calls, &first.owner).into_iter().any(Call::is_release)
        })
        .await;

        // The reply is on its way back.
        sleep(ROUND_TRIP).await;
        assert!(!acquire.is_finished(), "{reply:?} ends the wait");

        proxy.pass();
        let guard = acquire.await.expect("no panic").expect(reply);
        assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::Released), "{reply:?}");
        network.assert_clean().await;
    }
}

/// After a proxy has lost a reply, each request on that connection would get the reply of the next
/// one.
async fn connection_with_an_impossible_reply_is_replaced() {
    let network = Network::new().await;
    let Network { proxy, locks, .. } = &network;
    let before = proxy.accepted();

    proxy.set(Direction::Replies, Fault::Replace("+what\r\n"));
    locks.try_acquire("room", &OPTIONS).await.expect_err("the reply is none of the script's");

    proxy.pass();
    eventually("the manager reconnects", || proxy.accepted() > before).await;
}
