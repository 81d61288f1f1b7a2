//! What the pause of a failover stops, and when it ends. The sentinels are scripted, so that the
//! clock is simulated.

use std::{fmt::Debug, sync::atomic::Ordering::SeqCst};

use cache_lock::{BackendErrorKind, LockError, LockManager};
use test_support::{Direction, Fault, Proxy, RedisServer};
use tokio::time::{Instant, sleep};

use super::sentinel_reports::{Sentinel, connect};
use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, release},
    timing::ATTEMPT,
    waiters::{acquiring, wait_until_listed},
};

simulated! {
    alone:
        no_kind_of_lock_is_acquired,
        renewals_and_releases_go_on,
        #[cfg(feature = "heavy")] granted_lock_is_not_claimed,
        lock_is_not_passed,
        cancelled_request_is_taken_back_on_the_new_primary,
        lock_is_released_when_its_refused_pass_is_given_up,
        shutdown_releases_in_the_pause,
        waiting_set_or_share_reports_the_pause_and_leaves_nothing,
        waiters_get_through_between_aborted_failovers,
        wait_that_ends_in_the_pause_is_no_contention,
        #[cfg(feature = "heavy")] pause_ends_on_the_new_primary,
        pause_ends_when_each_sentinel_has_aborted,
        pause_lasts_five_seconds_at_most;
}

pub(super) const BEGUN: &str = "+try-failover";

#[track_caller]
pub(super) fn assert_paused<T: Debug>(result: Result<T, LockError>) {
    let error = result.expect_err("acquisitions are paused");
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };

    assert_eq!(source.kind(), BackendErrorKind::Unavailable, "{error}");
    assert!(error.is_retryable() && error.to_string().contains("failover"), "{error}");
}

pub(super) struct Service {
    pub(super) old: RedisServer,
    pub(super) new: RedisServer,
    /// The server that publishes the events of each sentinel.
    publishers: [RedisServer; 3],
    sentinels: [Sentinel; 3],
}

impl Service {
    pub(super) fn start() -> Self {
        let [old, new] = [(); 2].map(|()| RedisServer::start());
        let publishers = [(); 3].map(|()| RedisServer::start());
        let sentinels = publishers.each_ref().map(|publisher| Sentinel::start(publisher, &old));
        Self { old, new, publishers, sentinels }
    }

    pub(super) async fn manager(&self) -> LockManager {
        let locks = connect(&self.sentinels).await;
        sleep(ms(10)).await;
        locks
    }

    /// Publishes an event about the old primary.
    pub(super) async fn publish(&self, sentinel: usize, channel: &str) {
        let primary = format!("master main 127.0.0.1 {}", self.old.port());
        self.publishers[sentinel].cli(&["PUBLISH", channel, &primary]);
        sleep(ms(10)).await;
    }

    pub(super) async fn switch(&self) {
        for (number, sentinel) in self.sentinels.iter().enumerate() {
            sentinel.primary.store(self.new.port(), SeqCst);
            self.publish(number, "+switch-master").await;
        }
    }
}

async fn no_kind_of_lock_is_acquired() {
    let service = Service::start();
    let locks = service.manager().await;
    let guard = locks.acquire("ticket", &ONCE).await.expect("it is free");
    let ticket = guard.into_ticket().await.expect("no failure");
    let records = service.old.cli(&["DBSIZE"]);

    service.publish(0, BEGUN).await;

    for options in [ONCE, PATIENT.timeout(ms(100))] {
        assert_paused(locks.acquire("room", &options).await);
        assert_paused(locks.acquire_unfenced("room", &options).await);
        assert_paused(locks.acquire_read("room", &options).await);
        assert_paused(locks.acquire_permit("room", 2, &options).await);
        assert_paused(locks.acquire_all(["room", "hall"], &options).await);
    }
    assert_paused(locks.try_lock("room").await);
    assert_paused(locks.adopt(&ticket, &ONCE).await);
    assert_eq!(service.old.cli(&["DBSIZE"]), records);

    service.publish(0, "-failover-abort-no-good-slave").await;
    release(locks.adopt(&ticket, &ONCE).await.expect("the ticket is still valid")).await;
}

async fn renewals_and_releases_go_on() {
    let service = Service::start();
    let locks = service.manager().await;
    let guard = locks.acquire("room", &ONCE.expire(ms(1000))).await.expect("it is free");

    service.publish(0, BEGUN).await;
    sleep(ms(3000)).await;

    assert!(!guard.is_lost());
    release(guard).await;
    assert_eq!(service.old.cli(&["EXISTS", "room"]), "0");
    assert_paused(locks.try_lock("room").await);
}

#[cfg(feature = "heavy")]
async fn granted_lock_is_not_claimed() {
    let service = Service::start();
    let [holder, waiter] = [service.manager().await, service.manager().await];
    let guard = holder.acquire("room", &ONCE).await.expect("it is free");
    let waiting = tokio::spawn(acquiring(&waiter, PATIENT));
    wait_until_listed(&service.old, 1).await;

    service.publish(0, BEGUN).await;
    release(guard).await;
    sleep(ms(2000)).await;
    assert!(!waiting.is_finished());

    service.switch().await;
    let _guard = waiting.await.expect("no panic").expect("it is free");
    assert_eq!(service.new.cli(&["EXISTS", "room"]), "1");
}

async fn cancelled_request_is_taken_back_on_the_new_primary() {
    let service = Service::start();
    let link = Proxy::start(service.old.port());
    for sentinel in &service.sentinels {
        sentinel.primary.store(link.port(), SeqCst);
    }
    let locks = service.manager().await;
    release(locks.acquire("room", &ONCE).await.expect("it is free")).await;

    link.set(Direction::Replies, Fault::Hold);
    let failover = async {
        sleep(ms(10)).await;
        service.new.cli(&["SET", "room", &service.old.cli(&["GET", "room"]), "PX", "3600000"]);
        let primary = format!("master main 127.0.0.1 {}", link.port());
        service.publishers[0].cli(&["PUBLISH", BEGUN, &primary]);
        sleep(ms(10)).await;
    };
    tokio::select! {
        biased;
        acquired = locks.acquire("room", &PATIENT) => panic!("{acquired:?}"),
        () = failover => {}
    }

    // The request is taken back once its reply is overdue.
    sleep(ATTEMPT + ms(100)).await;
    link.pass();
    sleep(ms(100)).await;
    assert_eq!(service.old.cli(&["EXISTS", "room"]), "0");
    assert_eq!(service.new.cli(&["EXISTS", "room"]), "1");

    service.switch().await;
    sleep(ms(300)).await;
    assert_eq!(service.new.cli(&["EXISTS", "room"]), "0");
}

/// The waiter wants another lease length, so it needs a pass in place of a hand-over.
async fn lock_is_not_passed() {
    let service = Service::start();
    let locks = service.manager().await;
    let guard = locks.acquire("room", &ONCE).await.expect("it is free");
    let record = service.old.cli(&["GET", "room"]);
    let waiting = tokio::spawn(acquiring(&locks, PATIENT.expire(ms(20_000))));

    service.publish(0, BEGUN).await;
    release(guard).await;
    sleep(ms(2000)).await;
    assert!(!waiting.is_finished());

    // The new primary has replicated the record, which the pass has to release there.
    service.new.cli(&["SET", "room", &record, "PX", "3600000"]);
    service.switch().await;
    let _guard = waiting.await.expect("no panic").expect("the pass succeeds");
    assert_ne!(service.new.cli(&["GET", "room"]), record);
    assert_eq!(locks.stats().lost, 0);
}

async fn wait_that_ends_in_the_pause_is_no_contention() {
    let service = Service::start();
    let [holder, other] = [service.manager().await, service.manager().await];
    let _guard = holder.acquire("room", &ONCE).await.expect("it is free");
    let waits = [&holder, &other].map(|locks| acquiring(locks, PATIENT.timeout(ms(200))));
    let waits = waits.map(tokio::spawn);
    wait_until_listed(&service.old, 1).await;

    service.publish(0, BEGUN).await;

    for wait in waits {
        assert_paused(wait.await.expect("no panic"));
    }
    for locks in [&holder, &other] {
        assert_paused(locks.try_lock("room").await);
    }

    service.publish(0, "-failover-abort-slave-timeout").await;
    for locks in [&holder, &other] {
        assert!(locks.try_lock("room").await.expect("no failure").is_none());
    }
}

#[cfg(feature = "heavy")]
async fn pause_ends_on_the_new_primary() {
    for has_crashed in [false, true] {
        let service = Service::start();
        let locks = service.manager().await;
        if has_crashed {
            service.old.kill();
        }

        service.publish(0, BEGUN).await;
        let waiting = tokio::spawn(acquiring(&locks, PATIENT));
        sleep(ms(1000)).await;

        let switched = Instant::now();
        service.switch().await;
        let _guard = waiting.await.expect("no panic").expect("it is free");
        assert!(switched.elapsed() < ms(150), "{:?}", switched.elapsed());
        assert_eq!(service.new.cli(&["EXISTS", "room"]), "1");

        // A sentinel that has missed the failover begins another one.
        service.publish(1, BEGUN).await;
        release(locks.acquire("hall", &ONCE).await.expect("nothing is paused")).await;
    }
}

async fn pause_ends_when_each_sentinel_has_aborted() {
    let service = Service::start();
    let locks = service.manager().await;
    service.publish(0, BEGUN).await;
    service.publish(1, BEGUN).await;

    service.publish(0, "-failover-abort-not-elected").await;
    assert_paused(locks.try_lock("room").await);

    service.publish(1, "-failover-abort-not-elected").await;
    release(locks.acquire("room", &ONCE).await.expect("nothing is paused")).await;
}

async fn pause_lasts_five_seconds_at_most() {
    let service = Service::start();
    let locks = service.manager().await;

    for _ in 0..2 {
        let begun = Instant::now();
        service.publish(0, BEGUN).await;
        sleep(ms(3000)).await;
        service.publish(1, BEGUN).await;

        let guard = locks.acquire("room", &PATIENT).await.expect("it is free");
        assert!((ms(5000)..ms(5100)).contains(&begun.elapsed()), "{:?}", begun.elapsed());
        release(guard).await;
    }
}

async fn lock_is_released_when_its_refused_pass_is_given_up() {
    let service = Service::start();
    let locks = service.manager().await;
    let guard = locks.acquire("room", &ONCE).await.expect("it is free");
    let waiting = tokio::spawn(acquiring(&locks, PATIENT.expire(ms(20_000)).timeout(ms(500))));

    service.publish(0, BEGUN).await;
    release(guard).await;
    assert_paused(waiting.await.expect("no panic"));

    sleep(ms(200)).await;
    assert_eq!(service.old.cli(&["EXISTS", "room"]), "0");
}

async fn shutdown_releases_in_the_pause() {
    let service = Service::start();
    let locks = service.manager().await;
    let guard = locks.acquire("room", &ONCE).await.expect("it is free");
    let waiting = tokio::spawn(acquiring(&locks, PATIENT.expire(ms(20_000))));

    service.publish(0, BEGUN).await;
    release(guard).await;
    sleep(ms(100)).await;

    // It waits for three attempts, in which it could repeat the release on the next primary.
    let begun = Instant::now();
    locks.shutdown().await;
    assert_eq!(begun.elapsed(), ms(3000));
    assert!(waiting.await.expect("no panic").is_err());
    assert_eq!(service.old.cli(&["EXISTS", "room"]), "0");
}

async fn waiting_set_or_share_reports_the_pause_and_leaves_nothing() {
    let service = Service::start();
    let [holder, other] = [service.manager().await, service.manager().await];
    let _guard = holder.acquire("room", &ONCE).await.expect("it is free");
    let options = PATIENT.timeout(ms(200));

    for locks in [&holder, &other] {
        let (set, reader, ()) = tokio::join!(
            locks.acquire_all(["hall", "room"], &options),
            locks.acquire_read("room", &options),
            async {
                sleep(ms(190)).await;
                service.publish(0, BEGUN).await;
            },
        );
        assert_paused(set);
        assert_paused(reader);
        assert_paused(locks.acquire_all(["hall", "room"], &ONCE).await);

        sleep(ms(100)).await;
        assert_eq!(service.old.cli(&["EXISTS", "hall"]), "0");
        service.publish(0, "-failover-abort-no-good-slave").await;
    }
}

async fn waiters_get_through_between_aborted_failovers() {
    let service = Service::start();
    let locks = service.manager().await;

    for _ in 0..5 {
        service.publish(0, BEGUN).await;
        let waiting = tokio::spawn(acquiring(&locks, PATIENT));
        sleep(ms(3000)).await;

        service.publish(0, "-failover-abort-not-elected").await;
        sleep(ms(150)).await;
        assert!(waiting.is_finished());
        release(waiting.await.expect("no panic").expect("it is free")).await;
    }
}
