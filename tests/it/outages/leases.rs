//! A server that cannot be reached for a while, or at all.

use std::time::Duration;

use cache_lock::{LockGuard, LockManager, LockOptions, LostReason, ReleaseOutcome};
use test_support::{Data, RedisServer, eventually, simulation::ROUND_TRIP, wait_until};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::common::{
    leases::{EXPIRE, RENEWED, extensions},
    proxied::behind_proxy,
    simulated::simulated,
    store::{PATIENT, loss},
    timing::{ATTEMPT, assert_at_most, assert_within, pttl_of, validity, warm_up},
};

simulated! {
    alone:
        renewal_that_fails_is_tried_again,
        server_may_restart_with_its_data,
        server_may_freeze_for_while,
        server_that_lost_its_data_is_noticed,
        extension_that_the_server_has_lost_is_restored,
        reconnect_prolongs_no_lease_without_renewal,
        lease_is_lost_at_expiry_if_server_is_silent,
        lease_is_lost_at_expiry_if_server_is_dead;
}

/// Long enough for several tries of a renewal.
const OUTLASTS_RETRIES: LockOptions = PATIENT.expire(Duration::from_secs(6));

async fn renewal_that_fails_is_tried_again() {
    let (server, proxy, locks) = behind_proxy().await;
    let guard = locks.acquire("job", &OUTLASTS_RETRIES).await.expect("free");
    let before = proxy.accepted();

    proxy.refuse();
    eventually("several tries have failed", || proxy.accepted() >= before + 3).await;
    assert_eq!(extensions(&server), 0);

    proxy.pass();
    eventually("one has come through", || extensions(&server) > 0).await;
    assert!(!guard.is_lost());
    eventually("the renewal has ended", || locks.in_hand().tasks == 0).await;
    assert_eq!(guard.release().await.expect("no failure"), ReleaseOutcome::Released);
}

async fn server_may_freeze_for_while() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server is there");
    let guard = locks.acquire("job", &OUTLASTS_RETRIES).await.expect("free");
    eventually("the acquisition has ended", || locks.in_hand().tasks == 0).await;

    server.stop();
    eventually("a renewal has begun", || locks.in_hand().tasks > 0).await;

    // For longer than one try.
    sleep(ATTEMPT * 5 / 2).await;
    assert!(!guard.is_lost());

    server.cont();
    eventually("the renewal has ended", || locks.in_hand().tasks == 0).await;
    assert!(!guard.is_lost() && extensions(&server) > 0);
}

async fn server_may_restart_with_its_data() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server is there");
    let guard = locks.acquire("job", &OUTLASTS_RETRIES).await.expect("free");

    server.restart(Data::Keep);
    // The restarted server has lost the scripts and the connections.
    eventually("it is renewed", || extensions(&server) > 0).await;
    assert!(!guard.is_lost());
    assert_eq!(guard.release().await.expect("no failure"), ReleaseOutcome::Released);
}

/// A server that has lost its data reports that the lock is gone, so the holder need not wait for
/// its lease to expire.
async fn server_that_lost_its_data_is_noticed() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server is there");
    let guard = locks.acquire("job", &OUTLASTS_RETRIES).await.expect("free");

    let start = Instant::now();
    server.restart(Data::Lose);
    assert_eq!(guard.lost().await, LostReason::Gone);
    // It reconnects, and checks its lease.
    assert_at_most(start.elapsed(), 3 * ROUND_TRIP);
}

async fn reconnect_prolongs_no_lease_without_renewal() {
    let (server, proxy, locks) = behind_proxy().await;
    let guard = locks.acquire("job", &OUTLASTS_RETRIES.renew(false)).await.expect("free");
    sleep(Duration::from_secs(3)).await;

    let scripts = || server.calls("eval") + server.calls("evalsha");
    let before = scripts();
    proxy.cut();
    eventually("the lease is checked", || scripts() > before).await;
    sleep(ATTEMPT).await;

    let remaining: u64 = server.cli(&["PTTL", "job"]).parse().expect("it is a number");
    assert!(remaining <= 2000 && !guard.is_lost(), "{remaining} ms remain");
}

/// The server stays silent, so only this process's clock ends the lease.
async fn lease_is_lost_at_expiry_if_server_is_silent() {
    let (_server, proxy, locks) = behind_proxy().await;
    warm_up(&locks).await;

    let (sender, dropped) = oneshot::channel::<()>();
    let body = async |_: &LockGuard| {
        let _sender = sender;
        proxy.swallow();

        std::future::pending::<()>().await;
    };

    let start = Instant::now();
    let (result, ()) = tokio::join!(locks.run("job", &RENEWED, body), async {
        dropped.await.expect_err("the body is dropped");
        assert_eq!(start.elapsed(), validity(EXPIRE));
    });
    let connecting = ATTEMPT * 9 / 10;
    assert_eq!(start.elapsed(), validity(EXPIRE) + connecting, "it waits for its release");

    let error = result.expect_err("the body has no end");
    assert_eq!(loss(&error), Some(LostReason::Expired));
}

async fn lease_is_lost_at_expiry_if_server_is_dead() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server is there");
    warm_up(&locks).await;

    let start = Instant::now();
    let guard = locks.acquire("job", &RENEWED).await.expect("free");

    server.kill();
    assert_eq!(guard.lost().await, LostReason::Expired);
    assert_eq!(start.elapsed(), validity(EXPIRE));
    assert!(guard.is_lost());
    assert_eq!(guard.remaining(), Duration::ZERO);
}

/// The wait for the loss ends although nothing else runs on the waiter's runtime, and its timers
/// are never driven.
#[tokio::test]
async fn loss_is_noticed_on_runtime_without_timers() {
    let server = RedisServer::start();
    let waiting = std::thread::spawn({
        let url = server.url();
        move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
            runtime.expect("a runtime").block_on(async {
                let locks = LockManager::connect(&url).await.expect("the server is there");
                let guard = locks.acquire("job", &RENEWED.renew(false)).await.expect("free");
                guard.lost().await
            })
        }
    });
    wait_until("the loss is noticed", || waiting.is_finished());
    assert_eq!(waiting.join().expect("no panic"), LostReason::Expired);
}

/// A replica that has missed the extension becomes the primary.
async fn extension_that_the_server_has_lost_is_restored() {
    const HOUR: Duration = Duration::from_hours(1);

    for options in [RENEWED, RENEWED.renew(false)] {
        let (server, proxy, locks) = behind_proxy().await;
        let guard = locks.acquire("room", &options).await.expect("it is free");
        guard.extend(HOUR).await.expect("it is held");

        server.cli(&["PEXPIRE", "room", "2000"]);
        proxy.cut();
        sleep(3 * EXPIRE).await;

        let remaining = guard.remaining();
        assert!(remaining <= validity(HOUR) - 3 * EXPIRE, "the check prolongs the lease");
        assert_within(pttl_of(&server, "room"), remaining + remaining / 100..=HOUR);
    }
}
