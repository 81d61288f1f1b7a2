//! Stale holders that do not know that they have lost their lock. They use a separate lock manager,
//! so only the fences stop them.

use std::assert_matches;

use cache_lock::{LockGuard, LockManager, LockOptions};
use hostel::error::HostelError;
use hostel::hostel::Hostel;
use hostel::model::PaymentState;
use hostel::provider::Provider;
use hostel::store::{self, Store, StoreError};

use crate::crashes::{Call, all_steps, recover};
use crate::house::{
    in_mongodb, local, read_snapshot, room_of, sound, step_by_step, stop_at, without_exclusion,
};

/// Pauses a call after each of its steps, runs `meanwhile`, and then resumes the call.
async fn overtaken<S: Store, P: Provider>(
    hostel: &Hostel<S, P>,
    meanwhile: impl AsyncFn(&Hostel<S, P>, usize),
) {
    let mut refused = 0;
    for (round, (call, index, step, is_decided)) in all_steps().enumerate() {
        call.prepare(hostel, round).await;
        let (slow, mut reached) = step_by_step(&without_exclusion(hostel));
        let mut late = Box::pin(call.make(&slow, round));
        let Ok(stopped) = stop_at(&mut late, &mut reached, index).await else {
            panic!("{call:?} ends before {step:?}");
        };
        assert_eq!(stopped.step, step, "{call:?}");

        let others = without_exclusion(hostel);
        meanwhile(&others, round).await;
        let before = sound(&read_snapshot(hostel).await);

        drop(reached);
        drop(stopped);
        let outcome = late.await;
        let what = format!("{call:?} after {step:?}: {outcome:?}");
        // A call that has committed succeeds. The others are rejected by a fence, unless they first
        // hit a full room or a closed payment.
        assert_eq!(outcome.is_ok(), is_decided, "{what}");
        refused += u32::from(matches!(outcome, Err(HostelError::Store(StoreError::Fence(_)))));
        // The stale call may have left an open payment, but must not have changed a bed.
        let now = read_snapshot(hostel).await.rooms.into_iter();
        let now: Vec<_> = now.map(|room| (room.number, room.occupants)).collect();
        assert_eq!(now, before, "{what}");
        recover(&without_exclusion(hostel)).await;
        assert_eq!(sound(&read_snapshot(hostel).await), before, "{what}");

        for student in ["ann", "bob"] {
            match without_exclusion(hostel).cancel(student).await {
                Ok(_) | Err(HostelError::NoBed) => {}
                Err(error) => panic!("{what}: {error:?}"),
            }
        }
    }
    assert!(refused > 0, "the fences have refused nobody");
}

async fn recovery_overtakes<S: Store, P: Provider>(hostel: Hostel<S, P>) {
    overtaken(&hostel, async |others, _| {
        // Settle the student directly. A recovery finds students only through open payments, and a
        // call that it misses would not become stale.
        others.settle("ann").await.expect("it can be settled");
    })
    .await;
}

async fn a_reservation_overtakes<S: Store, P: Provider>(hostel: Hostel<S, P>) {
    overtaken(&hostel, async |others, round| {
        // Reserve in the room that the stale call wants, or in the one that it leaves.
        for room in [1, 2] {
            let _ = others.reserve("ann", room, &format!("c-{round}-{room}")).await;
        }
        assert!(room_of(others, "ann").await.is_some());
    })
    .await;
}

async fn another_student_overtakes<S: Store, P: Provider>(hostel: Hostel<S, P>) {
    overtaken(&hostel, async |others, round| {
        others.settle("ann").await.expect("it can be settled");
        let _ = others.cancel("ann").await;
        // The stale call's bed is gone when it tries to take it, or belongs to another student when
        // it frees it.
        others.reserve("bob", 1, &format!("d-{round}")).await.expect("it is free");
    })
    .await;
}

#[tokio::test]
async fn a_holder_that_a_recovery_has_overtaken_does_no_harm() {
    recovery_overtakes(local().await).await;
}

#[tokio::test]
async fn a_holder_that_its_own_student_has_overtaken_does_no_harm() {
    a_reservation_overtakes(local().await).await;
}

#[tokio::test]
async fn a_holder_that_another_student_has_overtaken_does_no_harm() {
    another_student_overtakes(local().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_holders_are_refused_by_a_database_too() {
    in_mongodb(recovery_overtakes).await;
    in_mongodb(a_reservation_overtakes).await;
    in_mongodb(another_student_overtakes).await;
}

/// Acquires a lock on a new, independent manager. Each call gets a higher fencing token.
async fn holder() -> LockGuard {
    let held = LockManager::in_memory().acquire("any", &LockOptions::new()).await;
    held.expect("it is free")
}

/// The result of an operation, or `None` if the fence rejected it.
fn unless_refused<T>(outcome: store::Result<T>) -> Option<T> {
    match outcome {
        Err(StoreError::Fence(_)) => None,
        outcome => Some(outcome.expect("the request succeeds")),
    }
}

async fn older_holders_are_refused<S: Store, P: Provider>(hostel: Hostel<S, P>) {
    let store = &hostel.store;
    let [older, holder, newer] = [holder().await, holder().await, holder().await];
    let token = holder.token().as_i64();
    let claimed = unless_refused(store.claim_room(&holder, 1).await).expect("it is the first");
    assert_eq!(claimed.expect("it is there").fence, token);
    assert_eq!(unless_refused(store.claim_room(&older, 1).await), None);
    assert_eq!(unless_refused(store.claim_room(&older, 9).await), Some(None), "there is none");
    let occupants =
        async || store.room(1).await.expect("the request succeeds").expect("it is there").occupants;
    assert_eq!(unless_refused(store.add_occupant(&older, 1, "ann").await), None);
    assert_eq!(occupants().await, [""; 0]);
    for _ in 0..2 {
        assert!(unless_refused(store.add_occupant(&holder, 1, "ann").await).is_some());
        assert_eq!(occupants().await, ["ann"], "twice is once");
    }
    assert_eq!(unless_refused(store.remove_occupant(&older, 1, "ann").await), None);
    assert_eq!(occupants().await, ["ann"]);
    for _ in 0..2 {
        assert!(unless_refused(store.remove_occupant(&holder, 1, "ann").await).is_some());
        assert_eq!(occupants().await, [""; 0]);
    }

    let confirm = async |lock| {
        unless_refused(store.confirm_student(lock, "ann").await).map(|found| found.is_some())
    };
    let assign = async |lock| unless_refused(store.assign(lock, "ann", None).await);
    assert!(unless_refused(store.claim_student(&holder, "ann").await).flatten().is_some());
    for (lock, outcome) in [(&older, None), (&holder, Some(true)), (&newer, Some(false))] {
        assert_eq!(confirm(lock).await, outcome);
        assert_eq!(assign(lock).await, outcome);
    }

    // A student who was expelled and enrolled again is not the one that an old holder claimed.
    assert!(store.expel("ann").await.expect("the request succeeds"));
    assert_eq!(confirm(&holder).await, Some(false));
    let again = hostel::model::Student::new("ann".to_owned());
    store.enrol(&[again]).await.expect("the request succeeds");
    assert_eq!(confirm(&holder).await, Some(false));
    assert_eq!(assign(&holder).await, Some(false));
}

#[tokio::test]
async fn writes_of_older_holders_are_refused() {
    older_holders_are_refused(local().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_refuses_writes_of_older_holders() {
    in_mongodb(older_holders_are_refused).await;
}

/// Each call has steps before and after its commit point, so the tests above cover both cases.
#[test]
fn there_are_steps_before_and_after_each_decision() {
    for call in [Call::Reserve, Call::Move, Call::Cancel] {
        for decided in [false, true] {
            assert!(all_steps().any(|(of, _, _, is)| of == call && is == decided));
        }
    }
}

async fn write_of_a_deleted_document_fails<S: Store, P: Provider>(hostel: Hostel<S, P>) {
    let lock = holder().await;
    let store = &hostel.store;

    for written in [
        store.add_occupant(&lock, 9999, "ann").await,
        store.remove_occupant(&lock, 9999, "ann").await,
        store.set_payment(&lock, "deleted", PaymentState::Authorised, true).await,
    ] {
        assert_matches!(written, Err(StoreError::Deleted));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_of_deleted_documents_fail() {
    write_of_a_deleted_document_fails(local().await).await;
    in_mongodb(write_of_a_deleted_document_fails).await;
}

/// Only its release finds the loss, so the call returns `Lost` although its writes were accepted.
#[tokio::test]
async fn books_agree_after_a_loss_whose_writes_were_accepted() {
    let redis = test_support::RedisServer::start();
    let locks = LockManager::connect(&redis.url()).await.expect("Redis runs");
    let hostel = Hostel { locks, ..local().await };

    for (round, (call, index, step, _)) in all_steps().enumerate() {
        call.prepare(&hostel, round).await;
        let (slow, mut reached) = step_by_step(&hostel);
        let mut running = Box::pin(call.make(&slow, round));
        let stopped = stop_at(&mut running, &mut reached, index).await.ok();

        redis.cli(&["FLUSHDB"]);
        drop((reached, stopped));
        let error = running.await.expect_err("the lock is lost");
        assert!(error.leaves_open(), "{call:?} after {step:?}: {error}");

        recover(&hostel).await;
        sound(&read_snapshot(&hostel).await);
        assert_matches!(hostel.cancel("ann").await, Ok(_) | Err(HostelError::NoBed));
    }
}
