//! Each write of a booking or a cancellation is dropped, applied without a reply, or applied late.

use std::{assert_matches, sync::Arc};

use booking::app::Settings;
use booking::booking::Bookings;
use booking::domain::{NewSlot, SlotId, Title, UserId};
use booking::error::{ApiError, Conflict};
use booking::events::Days;
use booking::repository::{MongoRepository, Repository};
use cache_lock::LockManager;
use mongodb::Client;
use test_support::{Direction, MongoServer, Proxy, Trial, eventually, fail_each_write, leave_out};
use time::Duration;
use tokio_util::sync::CancellationToken;

/// A service with one free slot.
struct Studio {
    repository: Arc<MongoRepository>,
    locks: LockManager,
    bookings: Bookings,
    slot: SlotId,
}

impl Studio {
    async fn open(uri: &str) -> Self {
        let client = Client::with_uri_str(uri).await.expect("the URI is valid");
        let repository = MongoRepository::open(client.database("booking")).await;
        let repository = Arc::new(repository.expect("the server replies"));

        let settings = Settings::default();
        let days = Days::new(repository.clone(), CancellationToken::new(), &settings);
        let locks = LockManager::in_memory();
        let bookings = Bookings::new(repository.clone(), locks.clone(), days, &settings);

        let title = Title::parse("Yoga").expect("it is a title");
        let starts = settings.clock.now() + Duration::days(1);
        let slot = NewSlot { title, starts, ends: starts + Duration::hours(1) }.into_slot();
        repository.insert_slot(&slot).await.expect("the server replies");

        Self { repository, locks, bookings, slot: slot.id }
    }

    /// Returns false if another user has the slot.
    async fn book(&self, user: UserId) -> bool {
        match self.bookings.book(self.slot, user).await {
            Ok(_) => true,
            Err(ApiError::Conflict(Conflict::AlreadyBooked)) => false,
            Err(error) => panic!("{error:?}"),
        }
    }

    async fn owner(&self) -> Option<UserId> {
        let slot = self.repository.slot(self.slot).await.expect("the server replies");
        slot.expect("it exists").booking.map(|booking| booking.user)
    }
}

async fn book_beside_a_rival(trial: Trial) {
    let studio = Studio::open(&trial.uri()).await;
    let [ann, bob] = [UserId::random(), UserId::random()];

    let first = trial.disturb(studio.bookings.book(studio.slot, ann)).await;
    let bob_has_it = studio.book(bob).await;
    let ann_has_it = studio.book(ann).await;
    trial.deliver().await;

    assert_ne!(ann_has_it, bob_has_it);
    assert_eq!(studio.owner().await, Some(if ann_has_it { ann } else { bob }));
    match first {
        Ok(_) => assert!(ann_has_it),
        Err(ApiError::OutcomeOpen(_)) => {}
        Err(error) => assert!(bob_has_it, "after {error:?}"),
    }
}

async fn cancel_and_book_again(trial: Trial) {
    let studio = Studio::open(&trial.uri()).await;
    let [ann, bob] = [UserId::random(), UserId::random()];
    assert!(studio.book(ann).await);

    let first = trial.disturb(studio.bookings.cancel(studio.slot, ann)).await;
    assert_matches!(first, Ok(_) | Err(ApiError::OutcomeOpen(_)));

    let repeat = studio.bookings.cancel(studio.slot, ann).await;
    assert_matches!(repeat, Ok(_) | Err(ApiError::NotFound(_)));

    assert!(studio.book(ann).await);
    assert!(!studio.book(bob).await, "the confirmed booking is gone");
    trial.deliver().await;

    assert_eq!(studio.owner().await, Some(ann));
}

/// Ann does not repeat her cancellation, but books the slot that may still be hers.
async fn cancel_and_reconsider(trial: Trial) {
    let studio = Studio::open(&trial.uri()).await;
    let [ann, bob] = [UserId::random(), UserId::random()];
    assert!(studio.book(ann).await);

    let first = trial.disturb(studio.bookings.cancel(studio.slot, ann)).await;
    assert_matches!(first, Ok(_) | Err(ApiError::OutcomeOpen(_)));

    assert!(studio.book(ann).await);
    trial.deliver().await;

    assert!(!studio.book(bob).await, "the confirmed booking is gone");
}

/// Ann cancels after a booking with an unknown outcome. With `is_repeat`, the slot was already hers.
async fn book_and_reconsider(trial: Trial, is_repeat: bool) {
    let studio = Studio::open(&trial.uri()).await;
    let ann = UserId::random();
    if is_repeat {
        assert!(studio.book(ann).await);
    }

    drop(trial.disturb(studio.bookings.book(studio.slot, ann)).await);
    let cancelled = studio.bookings.cancel(studio.slot, ann).await;
    assert_matches!(cancelled, Ok(_) | Err(ApiError::NotFound(_)));
    trial.deliver().await;

    assert_eq!(studio.owner().await, None, "after {cancelled:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn confirmed_booking_survives() {
    let Some(mongo) = MongoServer::replica_set() else {
        return leave_out("retryable writes need mongod");
    };

    fail_each_write(&mongo, 8, book_beside_a_rival).await;
    fail_each_write(&mongo, 8, cancel_and_book_again).await;
    fail_each_write(&mongo, 8, cancel_and_reconsider).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_booking_does_not_return() {
    let Some(mongo) = MongoServer::replica_set() else {
        return leave_out("retryable writes need mongod");
    };

    for is_repeat in [false, true] {
        fail_each_write(&mongo, 8, |trial| book_and_reconsider(trial, is_repeat)).await;
    }
}

/// Ann's cancellation has read her booking, and its write waits while she sends other requests.
#[tokio::test(flavor = "multi_thread")]
async fn slow_cancellation_removes_a_repeated_booking_but_not_a_newer_one() {
    let proxy = Proxy::start(MongoServer::start().port());
    let uri = format!("mongodb://127.0.0.1:{}/?directConnection=true", proxy.port());

    for is_booked_anew in [false, true] {
        let studio = Studio::open(&uri).await;
        let ann = UserId::random();
        assert!(studio.book(ann).await);

        proxy.hold_one_from(Direction::Requests, "booking.token");
        let meanwhile = async {
            eventually("the write is on its way", || proxy.has_held()).await;
            if is_booked_anew {
                studio.bookings.cancel(studio.slot, ann).await.expect("it is hers");
            }
            assert!(studio.book(ann).await);
            proxy.pass();
        };
        let (cancelled, ()) = tokio::join!(studio.bookings.cancel(studio.slot, ann), meanwhile);

        assert!(cancelled.is_ok(), "{cancelled:?}");
        assert_eq!(studio.owner().await, is_booked_anew.then_some(ann));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_does_not_count_as_free_without_its_lock() {
    let studio = Studio::open(MongoServer::start().uri()).await;
    let key = format!("booking:slot:{}", studio.slot);
    let _holder = studio.locks.lock(key).await.expect("it is free");

    let cancelled = studio.bookings.cancel(studio.slot, UserId::random()).await;

    assert_matches!(cancelled, Err(ApiError::Unavailable));
}
