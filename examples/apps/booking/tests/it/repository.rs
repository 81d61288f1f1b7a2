//! Both repositories keep the same promises.

use std::sync::Arc;

use booking::domain::{Booking, Day, Email, NewSlot, Role, Slot, SlotId, Title, User, UserId};
use booking::repository::{
    LocalRepository, MongoRepository, Repository, RepositoryError, SlotQuery,
};
use cache_lock::{LockGuard, LockManager, LockOptions};
use example_support::mongodb_at;
use test_support::{MongoServer, Proxy, eventually, leave_out};
use time::Duration;

use crate::service::{database, now, repository};

/// Runs a test on both repositories.
async fn on_both(test: impl AsyncFn(Arc<dyn Repository>)) {
    test(Arc::new(LocalRepository::new())).await;
    let mongo = repository(&database()).await;
    test(Arc::new(mongo.clone())).await;
    mongo.discard().await.expect("it goes");
}

fn slot(hours: i64) -> Slot {
    let starts = now() + Duration::hours(hours);
    let title = Title::parse("Yoga").expect("it is a title");
    NewSlot { title, starts, ends: starts + Duration::hours(1) }.into_slot()
}

fn booking(user: UserId, lock: &LockGuard) -> Booking {
    Booking { user, at: now(), token: lock.token().as_i64() }
}

/// Acquires a slot's lock on a new, independent manager. Each call gets a higher fencing token.
async fn holder() -> LockGuard {
    let held = LockManager::in_memory().acquire("slot", &LockOptions::new()).await;
    held.expect("it is free")
}

/// What a write returned; `None` if the fence refused it.
fn unless_refused<T>(written: booking::repository::Result<T>) -> Option<T> {
    match written {
        Err(RepositoryError::Fence(error)) if error.is_stale() => None,
        written => Some(written.expect("it writes")),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_has_one_account() {
    on_both(async |repository| {
        let email = Email::parse("ann@example.org").expect("it is an address");
        let user = |role| User {
            id: UserId::random(),
            email: email.clone(),
            password_hash: "$argon2id$".to_owned(),
            role,
            networks: Vec::new(),
        };
        let (first, second) = (user(Role::Organiser), user(Role::Guest));
        assert!(repository.insert_user(&first).await.expect("it writes"));
        assert!(!repository.insert_user(&second).await.expect("it writes"));
        let found = repository.user_by_email(&email).await.expect("it reads").expect("it is there");
        assert_eq!((found.id, found.role), (first.id, Role::Organiser));
        assert!(repository.user(first.id).await.expect("it reads").is_some());
        assert!(repository.user(second.id).await.expect("it reads").is_none());
        let both = repository.users(&[second.id, first.id]).await.expect("it reads");
        assert_eq!(both.iter().map(|user| user.id).collect::<Vec<_>>(), [first.id]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_holder_writes_nothing() {
    on_both(async |repository| {
        let [ann, bob] = [UserId::random(), UserId::random()];
        let yoga = slot(24);
        repository.insert_slots(std::slice::from_ref(&yoga)).await.expect("it writes");
        let [older, newer, newest] = [holder().await, holder().await, holder().await];
        let claim = async |lock| unless_refused(repository.claim_slot(lock, yoga.id).await);
        let book = async |user, lock| {
            unless_refused(repository.book_slot(lock, yoga.id, &booking(user, lock)).await)
        };
        assert_eq!(claim(&newer).await, Some(Some(yoga.clone())));
        assert_eq!(claim(&newer).await, Some(Some(yoga.clone())), "a claim may be repeated");
        assert_eq!(claim(&older).await, None);
        assert_eq!(book(bob, &older).await, None, "the fence is raised without a booking");
        assert_eq!(book(ann, &newer).await, Some(true));
        assert_eq!(book(bob, &newer).await, Some(false), "it is booked");
        let cancel = async |user, lock| {
            repository.cancel_booking(yoga.id, &booking(user, lock)).await.expect("it writes")
        };
        assert!(!repository.release_slot(yoga.id, bob).await.expect("it writes"));
        assert!(!cancel(bob, &newer).await, "it is Ann's");
        assert!(!cancel(ann, &older).await, "it names an earlier booking");

        let confirm = async |lock| {
            unless_refused(repository.confirm_booking(lock, yoga.id, &booking(ann, &newer)).await)
        };
        assert_eq!(confirm(&older).await, None);
        assert_eq!(confirm(&newest).await, Some(true));
        assert!(!cancel(ann, &newer).await, "the booking has a new token");
        assert!(cancel(ann, &newest).await);
        assert_eq!(book(bob, &older).await, None, "a cancellation does not lower the fence");
        assert_eq!(book(bob, &newest).await, Some(true), "a newer holder may book without a claim");
        let found = repository.slot(yoga.id).await.expect("it reads").expect("it is there");
        assert!(found.is_booked_by(bob));
        let nothing = repository.claim_slot(&newest, SlotId::random()).await.expect("it reads");
        assert!(nothing.is_none());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_free_slot_is_deleted_by_the_newest_holder_alone() {
    on_both(async |repository| {
        let ann = UserId::random();
        let [free, taken] = [slot(24), slot(24)];
        repository.insert_slots(&[free.clone(), taken.clone()]).await.expect("it writes");
        let [older, newer] = [holder().await, holder().await];
        let delete =
            async |lock, slot: &Slot| unless_refused(repository.delete_slot(lock, slot.id).await);
        let booked = repository.book_slot(&newer, taken.id, &booking(ann, &newer)).await;
        assert!(booked.expect("it writes"));
        assert_eq!(delete(&newer, &taken).await, Some(false), "it is booked");
        repository.claim_slot(&newer, free.id).await.expect("it writes");
        assert_eq!(delete(&older, &free).await, None);
        assert_eq!(delete(&newer, &free).await, Some(true));
        assert_eq!(delete(&newer, &free).await, Some(false), "it has gone");
        let late = repository.book_slot(&older, free.id, &booking(ann, &older)).await;
        assert!(!late.expect("it writes"), "what has gone is not booked");
        let left = repository.slots(&SlotQuery { limit: 9, ..SlotQuery::default() }).await;
        let left: Vec<_> = left.expect("it reads").into_iter().map(|slot| slot.id).collect();
        assert_eq!(left, [taken.id]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_free_slot_starts_after_the_time() {
    on_both(async |repository| {
        let slots = [slot(24), slot(25), slot(26), slot(27)];
        repository.insert_slots(&slots).await.expect("it writes");
        let next = async |after: &Slot| {
            let found = repository.next_free_slot(after.starts).await.expect("it reads");
            found.map(|slot| slot.id)
        };
        assert_eq!(next(&slots[0]).await, Some(slots[1].id), "not the one that starts then");
        let (lock, ann) = (holder().await, UserId::random());
        for slot in &slots[1..3] {
            let booked = repository.book_slot(&lock, slot.id, &booking(ann, &lock)).await;
            assert!(booked.expect("it writes"));
        }
        assert_eq!(next(&slots[0]).await, Some(slots[3].id));
        assert_eq!(next(&slots[3]).await, None);
        assert!(repository.release_slot(slots[2].id, ann).await.expect("it writes"));
        assert_eq!(next(&slots[0]).await, Some(slots[2].id), "it is free again");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_slots_are_not_inserted_again() {
    on_both(async |repository| {
        let slots = [slot(24), slot(25), slot(26)];
        repository.insert_slots(&slots[1..2]).await.expect("it writes");
        let (lock, ann) = (holder().await, UserId::random());
        let booked = repository.book_slot(&lock, slots[1].id, &booking(ann, &lock)).await;
        assert!(booked.expect("it writes"));
        repository.insert_slots(&slots).await.expect("it writes");
        let query = SlotQuery { limit: 9, ..SlotQuery::default() };
        let found = repository.slots(&query).await.expect("it reads");
        let ids = |slots: &[Slot]| slots.iter().map(|slot| slot.id).collect::<Vec<_>>();
        assert_eq!(ids(&found), ids(&slots));
        assert!(found[1].is_booked_by(ann), "it is as it was");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_are_found_in_order_by_day_and_by_owner() {
    on_both(async |repository| {
        let ann = UserId::random();
        let slots = [slot(72), slot(24), slot(24), slot(24), slot(-2)];
        repository.insert_slots(&slots).await.expect("it writes");
        let list = async |day: Option<Day>, after, limit| {
            let query = SlotQuery { day, after, limit, ..SlotQuery::default() };
            repository.slots(&query).await.expect("it reads")
        };
        let all = list(None, None, 10).await;
        assert!(all.is_sorted_by_key(Slot::position) && all.len() == 5, "{all:?}");
        assert_eq!(all[4], slots[0], "a slot comes back as it went in");
        let mut pages = Vec::new();
        while let Some(slot) =
            list(None, pages.last().map(Slot::position), 1).await.into_iter().next()
        {
            pages.push(slot);
        }
        assert_eq!(pages, all, "each once, those of the same time too");
        let day = list(Some(slots[1].day), None, 10).await;
        assert_eq!(day.len(), 3);
        for (before, slot) in day.iter().enumerate() {
            let query = SlotQuery { day: Some(slot.day), skip: before, limit: 1, after: None };
            let found = repository.slots(&query).await.expect("it reads");
            assert_eq!(found.as_slice(), std::slice::from_ref(slot));
            let counted = repository.slots_before(slot).await.expect("it reads");
            assert_eq!(counted, before as u64, "others of the same time have an order, too");
        }

        let lock = holder().await;
        for slot in [&slots[0], &slots[1], &slots[4]] {
            let booked = repository.book_slot(&lock, slot.id, &booking(ann, &lock)).await;
            assert!(booked.expect("it writes"));
        }
        let his = repository.slots_of(ann, now()).await.expect("it reads");
        let ids: Vec<_> = his.iter().map(|slot| slot.id).collect();
        assert_eq!(ids, [slots[1].id, slots[0].id], "not the one that has ended");
        let count = repository.count_bookings(ann, slots[1].day).await.expect("it reads");
        assert_eq!(count, 1);
        assert_eq!(repository.count_bookings(UserId::random(), slots[1].day).await.ok(), Some(0));
        repository.ping().await.expect("it is there");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn building_an_index_may_take_longer_than_a_request() {
    let uri = MongoServer::start().uri();
    let (_, port) = uri.trim_end_matches('/').rsplit_once(':').expect("it has a port");
    let Ok(port) = port.parse() else {
        return leave_out("MONGODB_URI names no single server");
    };

    let proxy = Proxy::start(port);
    let url = format!("mongodb://127.0.0.1:{}/?directConnection=true", proxy.port());
    let mongodb = mongodb_at(&url.into()).await.expect("it is reachable");

    proxy.hold_from("createIndexes");
    let opening = tokio::spawn(MongoRepository::open(mongodb.database(&database())));
    eventually("the index is requested", || proxy.has_held()).await;

    // A request may take 5 s.
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    proxy.pass();

    let repository = opening.await.expect("no panic").expect("it waits for the index");
    repository.discard().await.expect("it goes");
}
