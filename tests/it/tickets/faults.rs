//! Tickets on servers that fail, lose data or refuse requests.

use std::{
    assert_matches,
    pin::pin,
    task::{Context, Waker},
};

use cache_lock::{LockError, LockManager, LockTicket, LostReason, ReleaseOutcome};
use test_support::{Data, RedisServer, eventually, wait_until};

use crate::common::{
    poll::poll_once,
    simulated::{ms, simulated},
    store::{PATIENT, SHORT_LEASE, TestStore, loss, release},
    waiters::wait_until_idle,
};

simulated! {
    alone:
        drain_waits_for_an_adoption,
        adopt_fails_if_polled_after_the_lease_expires,
        second_adoption_does_not_hide_a_loss,
        forced_release_ends_an_adopter_beside_a_lost_holder,
        parked_adoption_does_not_displace_the_holder,
        expired_adoption_does_not_displace_the_holder;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ticket_is_invalid_when_its_record_is_gone() {
    let store = TestStore::redis();
    let server = store.server().expect("it is one");
    let (here, there) = (store.manager().await, store.manager().await);
    for forced in [true, false] {
        let guard = here.acquire("job", &PATIENT).await.expect("free");
        let ticket = guard.into_ticket().await.expect("it is held");
        if forced {
            there.force_release("job").await.expect("no failure").expect("it is taken");
        } else {
            server.restart(Data::Lose);
        }
        let invalid = there.adopt(&ticket, &PATIENT).await.expect_err("it has ended");
        assert_eq!(loss(&invalid), Some(LostReason::TicketOver), "{invalid}");
        release(there.acquire("job", &PATIENT).await.expect("free")).await;
    }
}

/// The server is first out of memory, and then loses its scripts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_adoption_leaves_ticket_good() {
    let server = RedisServer::builder().config("maxmemory-policy", "noeviction").start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let guard = locks.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    let error = locks.adopt(&ticket, &PATIENT).await.expect_err("the server is full");
    assert_matches!(error, LockError::Backend { .. }, "{error}");
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    server.cli(&["SCRIPT", "FLUSH"]);
    let guard = locks.adopt(&ticket, &PATIENT).await.expect("it is valid");
    server.cli(&["SCRIPT", "FLUSH"]);
    let ticket = guard.into_ticket().await.expect("it is held");
    release(locks.adopt(&ticket, &PATIENT).await.expect("it is valid")).await;
    assert_eq!(server.cli(&["EXISTS", "job"]), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_with_least_rights_adopts() {
    let rules = "~job* +evalsha +eval +set +get +pttl +pexpire +del +time +info";
    let server = RedisServer::builder().user("app", "word", rules).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it is let in");
    let guard = locks.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");
    let guard = locks.adopt(&ticket, &PATIENT).await.expect("the rules suffice");
    release(guard).await;
    assert_eq!(server.cli(&["EXISTS", "job"]), "0");
}

/// An unconfirmed adoption leaves the lock without a holder, so it is released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adoption_that_too_few_replicas_have_is_taken_back() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    let strict = store.build(LockManager::builder().replicas(1)).await;
    let guard = locks.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");
    let error = strict.adopt(&ticket, &PATIENT).await.expect_err("there is no replica");
    assert_matches!(error, LockError::Backend { .. }, "{error}");
    wait_until("it is taken back", || store.records() == 0);
    let invalid = locks.adopt(&ticket, &PATIENT).await.expect_err("it has ended");
    assert_eq!(loss(&invalid), Some(LostReason::TicketOver), "{invalid}");
    wait_until_idle(&strict).await;
}

/// The caller is not polled while its lease runs out.
async fn adopt_fails_if_polled_after_the_lease_expires() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let guard = locks.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");

    let mut adoption = pin!(locks.adopt(&ticket, &SHORT_LEASE));
    assert!(adoption.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    eventually("the adopted lease expires", || server.cli(&["EXISTS", "job"]) == "0").await;

    let error = adoption.await.expect_err("its lease has expired");
    assert!(error.is_lost(), "{error}");
    wait_until_idle(&locks).await;
}

/// A job may reach a worker of another environment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ticket_of_other_store_is_invalid() {
    let stores = [TestStore::memory(), TestStore::redis(), TestStore::memory(), TestStore::redis()];
    for (number, store) in stores.iter().enumerate() {
        let guard = store.manager().await.acquire("job", &PATIENT).await.expect("free");
        let ticket = guard.into_ticket().await.expect("it is held").to_string();
        let ticket = ticket.parse().expect("it is one");
        for other in stores.iter().skip(number + 1) {
            let locks = other.manager().await;
            for is_taken in [false, true] {
                let taken =
                    if is_taken { locks.try_acquire("job", &PATIENT).await } else { Ok(None) };
                let invalid = locks.adopt(&ticket, &PATIENT).await.expect_err("it has ended");
                assert_eq!(loss(&invalid), Some(LostReason::TicketOver), "{invalid}");
                if let Some(guard) = taken.expect("no failure") {
                    assert!(!guard.is_lost());
                    release(guard).await;
                }
            }
        }
    }
}

async fn manager_with_ticket(server: &RedisServer) -> (LockManager, LockTicket) {
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let guard = locks.acquire("job", &PATIENT).await.expect("free");

    (locks, guard.into_ticket().await.expect("it is held"))
}

async fn drain_waits_for_an_adoption() {
    let server = RedisServer::start();
    let (locks, ticket) = manager_with_ticket(&server).await;

    let job = async {
        let guard = locks.adopt(&ticket, &PATIENT).await.expect("it began before the drain");
        tokio::time::sleep(ms(5000)).await;
        assert!(!guard.is_lost());
    };
    let ((), interrupted) = tokio::join!(biased; job, locks.drain(ms(10_000)));

    assert_eq!(interrupted, 0);
}

/// Deletes the lock's record, as an eviction would, and has another manager write a new ticket.
async fn ticket_after_a_loss(server: &RedisServer) -> LockTicket {
    assert_eq!(server.cli(&["DEL", "job"]), "1");
    manager_with_ticket(server).await.1
}

async fn second_adoption_does_not_hide_a_loss() {
    let server = RedisServer::start();
    let (locks, ticket) = manager_with_ticket(&server).await;
    let lost = locks.adopt(&ticket, &PATIENT).await.expect("it is valid");

    let ticket = ticket_after_a_loss(&server).await;
    let holder = locks.adopt(&ticket, &PATIENT).await.expect("it is valid");

    assert_eq!(lost.release().await.expect("the server runs"), ReleaseOutcome::AlreadyExpired);
    release(holder).await;
    assert_eq!(locks.stats().lost, 1);
    wait_until_idle(&locks).await;
}

async fn forced_release_ends_an_adopter_beside_a_lost_holder() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let lost = locks.acquire("job", &PATIENT).await.expect("it is free");

    let ticket = ticket_after_a_loss(&server).await;
    let adopter = locks.adopt(&ticket, &PATIENT).await.expect("it is valid");
    locks.force_release("job").await.expect("the server runs").expect("it is held");

    assert!(lost.is_lost());
    assert!(adopter.is_lost());
    assert_eq!(locks.stats().lost, 2);
}

/// The older adoption returns last, so the order of the returns does not show which one is lost.
async fn parked_adoption_does_not_displace_the_holder() {
    let server = RedisServer::start();
    let (locks, old_ticket) = manager_with_ticket(&server).await;

    let mut parked = pin!(locks.adopt(&old_ticket, &PATIENT));
    assert!(poll_once(parked.as_mut()).await.is_none());
    tokio::time::sleep(ms(20)).await;

    let new_ticket = ticket_after_a_loss(&server).await;
    let holder = locks.adopt(&new_ticket, &PATIENT).await.expect("it is valid");
    let lost = parked.await.expect("its response came before the loss");

    release(holder).await;
    assert_eq!(server.cli(&["EXISTS", "job"]), "0");

    assert_eq!(lost.release().await.expect("the server runs"), ReleaseOutcome::AlreadyExpired);
    assert_eq!(locks.stats().lost, 1);
    wait_until_idle(&locks).await;
}

async fn expired_adoption_does_not_displace_the_holder() {
    let server = RedisServer::start();
    let (locks, old_ticket) = manager_with_ticket(&server).await;

    let mut parked = pin!(locks.adopt(&old_ticket, &SHORT_LEASE));
    assert!(poll_once(parked.as_mut()).await.is_none());
    eventually("the adopted lease expires", || server.cli(&["EXISTS", "job"]) == "0").await;

    let (_, new_ticket) = manager_with_ticket(&server).await;
    let holder = locks.adopt(&new_ticket, &PATIENT).await.expect("it is valid");
    let error = parked.await.expect_err("its lease has expired");
    assert_eq!(loss(&error), Some(LostReason::Expired), "{error}");

    release(holder).await;
    assert_eq!(server.cli(&["EXISTS", "job"]), "0");
    wait_until_idle(&locks).await;
}
