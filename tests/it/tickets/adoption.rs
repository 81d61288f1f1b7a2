//! Locks that go from one process to another with a ticket.

use std::{assert_matches, pin::pin, time::Duration};

use cache_lock::{LockError, LockTicket, LostReason};
use test_support::{eventually, simulation::ROUND_TRIP, wait_until};
use tokio::time::{Instant, sleep};

use crate::common::{
    poll::poll_once,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, loss, on_each_store_but_quorum, release},
};

simulated! {
    without_quorum:
        ticket_expires_with_its_lease,
        waiters_follow_adopter,
        adopted_lock_is_renewed_and_lost_as_others,
        lock_of_ignored_ticket_is_free_in_the_end;
}

on_each_store_but_quorum!(
    lock_goes_to_process_with_its_ticket,
    ticket_is_adopted_once,
    lost_lock_has_no_ticket,
    dropped_adoption_leaves_no_lock,
    shutdown_releases_adopted_lock,
    adopted_lock_goes_on_with_another_ticket,
    callers_with_one_ticket_get_one_lock,
    ticket_is_not_adopted_inside_of_its_lock,
    lock_with_other_plans_goes_on_with_its_ticket,
    refused_options_leave_ticket_good,
);

async fn lock_goes_to_process_with_its_ticket(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    let first = guard.token();
    let text = guard.into_ticket().await.expect("it is held").to_string();
    for locks in [&here, &there] {
        assert!(locks.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
    }
    let ticket: LockTicket = text.parse().expect("it is a ticket");
    assert_eq!(ticket.key().as_str(), "job");
    let guard = there.adopt(&ticket, &PATIENT).await.expect("it is valid");
    assert!(guard.token() > first);
    assert!(here.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
    let holder = there.holder("job").await.expect("no failure").expect("it is held");
    assert!(holder.is_here);
    assert_eq!(there.in_hand().keys, 1);
    release(guard).await;
    assert_eq!(store.records(), 0);
    assert_eq!((here.in_hand().keys, there.in_hand().keys), (0, 0));
}

async fn ticket_is_adopted_once(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");
    let guard = there.adopt(&ticket, &PATIENT).await.expect("it is valid");
    for locks in [&here, &there] {
        let again = locks.adopt(&ticket, &PATIENT).await.expect_err("it has ended");
        assert_eq!(loss(&again), Some(LostReason::TicketOver));
    }
    assert!(!guard.is_lost());
    release(guard).await;
    let next = here.acquire("job", &PATIENT).await.expect("free");
    let again = there.adopt(&ticket, &PATIENT).await.expect_err("it has ended");
    assert_eq!(loss(&again), Some(LostReason::TicketOver));
    assert!(!next.is_lost());
    release(next).await;
}

async fn ticket_expires_with_its_lease(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("job", &PATIENT.expire(Duration::from_secs(3))).await.expect("free");
    let ticket = guard.into_ticket().await.expect("the lease is renewed");

    sleep(ms(3000) - ROUND_TRIP).await;
    assert_eq!(store.records(), 1);

    sleep(ROUND_TRIP).await;
    assert_eq!(store.records(), 0);

    let late = locks.adopt(&ticket, &PATIENT).await.expect_err("the ticket has expired");
    assert_eq!(loss(&late), Some(LostReason::TicketOver));

    release(locks.acquire("job", &PATIENT).await.expect("free")).await;
}

async fn lost_lock_has_no_ticket(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    there.force_release("job").await.expect("no failure").expect("it was held");
    let next = there.acquire("job", &PATIENT).await.expect("free");
    let lost = guard.into_ticket().await.expect_err("it is another's");
    assert_eq!(loss(&lost), Some(LostReason::Gone));
    assert!(here.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
    release(next).await;
}

/// One caller waits in the process that creates the ticket, and one in the process that adopts it.
async fn waiters_follow_adopter(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    let waiters = [&here, &there].map(|locks| {
        let locks = locks.clone();
        tokio::spawn(async move {
            let guard = locks.acquire("job", &PATIENT).await.expect("it is free at last");
            let token = guard.token();
            release(guard).await;
            token
        })
    });
    eventually("both wait", || here.in_hand().keys + there.in_hand().keys == 2).await;

    let ticket = guard.into_ticket().await.expect("it is held");
    let guard = there.adopt(&ticket, &PATIENT).await.expect("it is valid");
    sleep(ms(20)).await;
    let adopted = guard.token();
    assert!(!guard.is_lost() && waiters.iter().all(|waiter| !waiter.is_finished()));

    release(guard).await;
    for waiter in waiters {
        assert!(waiter.await.expect("no panic") > adopted);
    }
}

async fn adopted_lock_is_renewed_and_lost_as_others(store: TestStore) {
    const EXPIRE: Duration = ms(600);
    let here = store.manager().await;
    let there = store.manager().await;
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");
    let guard = there.adopt(&ticket, &PATIENT.expire(EXPIRE)).await.expect("it is valid");
    sleep(EXPIRE * 2).await;
    assert!(!guard.is_lost());
    assert!(here.try_acquire("job", &PATIENT).await.expect("no failure").is_none());

    let start = Instant::now();
    here.force_release("job").await.expect("no failure").expect("it was held");
    assert_eq!(guard.lost().await, LostReason::Gone);
    // The holder notices at the latest with its next renewal.
    assert!(start.elapsed() <= EXPIRE / 3 + ROUND_TRIP, "{:?}", start.elapsed());
}

async fn dropped_adoption_leaves_no_lock(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");
    {
        let adoption = pin!(there.adopt(&ticket, &PATIENT));
        // In memory the adoption completes in the first poll.
        drop(poll_once(adoption).await);
    }
    wait_until("the requested lock is released", || there.in_hand().tasks == 0);
    // If the request was never sent, the ticket is still valid.
    if let Ok(guard) = there.adopt(&ticket, &PATIENT).await {
        release(guard).await;
    }
    release(here.acquire("job", &PATIENT).await.expect("free")).await;
}

async fn shutdown_releases_adopted_lock(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let guard = here.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");
    let guard = there.adopt(&ticket, &PATIENT).await.expect("it is valid");
    there.shutdown().await;
    assert!(guard.is_lost());
    assert_eq!(store.records(), 0);
    let late = there.adopt(&ticket, &PATIENT).await.expect_err("it has ended");
    assert_matches!(late, LockError::ShutDown, "{late}");
}

async fn adopted_lock_goes_on_with_another_ticket(store: TestStore) {
    let managers = [store.manager().await, store.manager().await, store.manager().await];
    let mut guard = managers[0].acquire("job", &PATIENT).await.expect("free");
    for locks in managers.iter().cycle().skip(1).take(4) {
        let (before, ticket) = (guard.token(), guard.into_ticket().await.expect("it is held"));
        for other in &managers {
            assert!(other.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
        }
        guard = locks.adopt(&ticket, &PATIENT).await.expect("it is valid");
        assert!(guard.token() > before);
    }
    release(guard).await;
    assert_eq!(store.records(), 0);
    assert!(managers.iter().all(|locks| locks.in_hand().keys == 0));
}

async fn lock_of_ignored_ticket_is_free_in_the_end(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");
    let brief = PATIENT.expire(Duration::from_secs(1));
    let guard = locks.adopt(&ticket, &brief).await.expect("it is valid");
    let ticket = guard.into_ticket().await.expect("it is held");

    let start = Instant::now();
    release(locks.acquire("job", &PATIENT).await.expect("free in the end")).await;
    // The waiter retries when the lease ends, plus up to a sixteenth of jitter.
    assert!(
        (ms(1000)..=ms(1000) * 17 / 16 + 4 * ROUND_TRIP).contains(&start.elapsed()),
        "{:?}",
        start.elapsed()
    );

    let late = locks.adopt(&ticket, &PATIENT).await.expect_err("it has ended");
    assert_eq!(loss(&late), Some(LostReason::TicketOver));
    assert_eq!(locks.in_hand().keys, 0);
}

async fn callers_with_one_ticket_get_one_lock(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    for _ in 0..20 {
        let guard = here.acquire("job", &PATIENT).await.expect("free");
        let ticket = guard.into_ticket().await.expect("it is held");
        let callers = [&here, &there, &here, &there].map(|locks| {
            let (locks, ticket) = (locks.clone(), ticket.clone());
            tokio::spawn(async move { locks.adopt(&ticket, &PATIENT).await })
        });
        let mut adopted = Vec::new();
        for caller in callers {
            match caller.await.expect("no panic") {
                Ok(guard) => adopted.push(guard),
                Err(error) => assert_eq!(loss(&error), Some(LostReason::TicketOver), "{error}"),
            }
        }
        assert_eq!(adopted.len(), 1);
        assert!(!adopted[0].is_lost());
        release(adopted.remove(0)).await;
    }
    assert_eq!(store.records(), 0);
    assert_eq!((here.in_hand().keys, there.in_hand().keys), (0, 0));
}

/// An adoption inside the lock's own body is nested, like any other acquisition.
async fn ticket_is_not_adopted_inside_of_its_lock(store: TestStore) {
    let locks = store.manager().await;
    let ticket = locks.acquire("job", &PATIENT).await.expect("free").into_ticket().await;
    let ticket = ticket.expect("it is held");
    let other = locks.run("other", &PATIENT, async |_| locks.adopt(&ticket, &PATIENT).await);
    let guard = other.await.expect("free").expect("another lock encloses it");
    release(guard).await;
    let old = locks.run("job", &PATIENT, async |_| locks.adopt(&ticket, &PATIENT).await);
    let error = old.await.expect("free").expect_err("it is held");
    assert_matches!(error, LockError::Nested { .. }, "{error}");
}

/// Without the ticket, the lock would be retained or kept for an hour after its release.
async fn lock_with_other_plans_goes_on_with_its_ticket(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let hour = PATIENT.hold_at_least(Duration::from_hours(1));
    for options in [PATIENT.retain(Duration::from_secs(1)), hour] {
        for _ in 0..3 {
            let guard = here.acquire("job", &options).await.expect("free");
            let ticket = guard.into_ticket().await.expect("it is held");
            assert!(here.try_acquire("job", &options).await.expect("no failure").is_none());
            release(there.adopt(&ticket, &options).await.expect("it is valid")).await;
            assert_eq!(store.records(), 0);
        }
    }
}

async fn refused_options_leave_ticket_good(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("job", &PATIENT).await.expect("free");
    let ticket = guard.into_ticket().await.expect("it is held");
    let error = locks.adopt(&ticket, &PATIENT.expire(Duration::ZERO)).await.expect_err("too short");
    assert_matches!(error, LockError::InvalidOption { .. }, "{error}");
    release(locks.adopt(&ticket, &PATIENT).await.expect("it is valid")).await;
}

/// The adopter's release grants the lock to the waiter, which has sent no request meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listed_waiter_is_granted_lock_by_adopter() {
    let store = TestStore::redis();
    let server = store.server().expect("it is one");
    let (here, there, waits) =
        (store.manager().await, store.manager().await, store.manager().await);
    let mut granted = 0;
    for _ in 0..5 {
        let guard = here.acquire("job", &PATIENT).await.expect("free");
        let waiter = tokio::spawn({
            let waits = waits.clone();
            async move { waits.acquire("job", &PATIENT).await.expect("free in the end") }
        });
        wait_until("it is on the list", || server.cli(&["ZCARD", "job:{job}:waiting"]) == "1");
        let ticket = guard.into_ticket().await.expect("it is held");
        let guard = there.adopt(&ticket, &PATIENT).await.expect("it is valid");
        guard.release().await.expect("no failure");
        granted += usize::from(server.cli(&["EXISTS", "job"]) == "1");
        release(waiter.await.expect("no panic")).await;
    }
    assert_eq!(granted, 5);
}

#[test]
fn other_texts_are_no_tickets() {
    for text in ["", "job", " job", "cl2:host.1.2:3 job", "cl0:host.1.2:3 job", "cl0:host.1.2:3k "]
    {
        let error = text.parse::<LockTicket>().expect_err(text);
        assert_matches!(error, LockError::InvalidTicket, "{text}: {error}");
    }
    let key = "with a space";
    let ticket: LockTicket = format!("cl0:host.1.2:3k {key}").parse().expect("it is a ticket");
    assert_eq!(ticket.key().as_str(), key);
}
