//! Each write of a booking or a cancellation is dropped, applied without a reply, or applied late.

use std::sync::Arc;

use booking::app::Settings;
use booking::booking::Bookings;
use booking::domain::{NewSlot, SlotId, Title, UserId};
use booking::error::{ApiError, Conflict};
use booking::events::Days;
use booking::repository::{MongoRepository, Repository};
use cache_lock::LockManager;
use mongodb::Client;
use test_support::{MongoServer, Trial, fail_each_write, leave_out};
use time::Duration;
use tokio_util::sync::CancellationToken;

/// A service with one free slot.
struct Studio {
    repository: Arc<MongoRepository>,
    bookings: Bookings,
    slot: SlotId,
}

impl Studio {
    async fn open(trial: &Trial) -> Self {
        let client = Client::with_uri_str(trial.uri()).await.expect("the URI is valid");
        let repository = MongoRepository::open(client.database("booking")).await;
        let repository = Arc::new(repository.expect("the server replies"));

        let settings = Settings::default();
        let days = Days::new(repository.clone(), CancellationToken::new(), &settings);
        let bookings = Bookings::new(repository.clone(), LockManager::in_memory(), days, &settings);

        let title = Title::parse("Yoga").expect("it is a title");
        let starts = settings.clock.now() + Duration::days(1);
        let slot = NewSlot { title, starts, ends: starts + Duration::hours(1) }.into_slot();
        repository.insert_slot(&slot).await.expect("the server replies");

        Self { repository, bookings, slot: slot.id }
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
    let studio = Studio::open(&trial).await;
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
    let studio = Studio::open(&trial).await;
    let [ann, bob] = [UserId::random(), UserId::random()];
    assert!(studio.book(ann).await);

    let first = trial.disturb(studio.bookings.cancel(studio.slot, ann)).await;
    assert!(matches!(first, Ok(_) | Err(ApiError::OutcomeOpen(_))), "{first:?}");

    let repeat = studio.bookings.cancel(studio.slot, ann).await;
    assert!(matches!(repeat, Ok(_) | Err(ApiError::NotFound(_))), "{repeat:?}");

    assert!(studio.book(ann).await);
    assert!(!studio.book(bob).await, "the confirmed booking is gone");
    trial.deliver().await;

    assert_eq!(studio.owner().await, Some(ann));
}

#[tokio::test(flavor = "multi_thread")]
async fn confirmed_booking_survives() {
    let Some(mongo) = MongoServer::replica_set() else {
        return leave_out("retryable writes need mongod");
    };

    fail_each_write(&mongo, 8, book_beside_a_rival).await;
    fail_each_write(&mongo, 8, cancel_and_book_again).await;
}
