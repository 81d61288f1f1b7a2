//! Booking a slot, and deleting one: the critical sections of this service.

use std::sync::Arc;
use std::time::Duration;

use cache_lock::{BackendErrorKind, LockError, LockGuard, LockManager, cache_lock};
use tokio::sync::Semaphore;

use crate::app::Settings;
use crate::clock::Clock;
use crate::domain::{Booking, Slot, SlotId, UserId};
use crate::error::{ApiError, Conflict, Write};
use crate::events::Days;
use crate::metrics::{self, Outcome};
use crate::repository::{Repository, RepositoryError};
use crate::turns::Turns;

/// How long a booking waits for another of the same slot before it fails with 423. Users perceive
/// this as immediate.
const LOCK_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a crashed replica keeps a slot from being booked.
const LEASE: Duration = Duration::from_secs(5);

/// The limit on concurrent bookings in a replica. More would add no throughput, and slow all of
/// them until their lock waits time out. The rest queue here for a limited time.
const AT_ONCE: usize = 128;
const LONGEST_QUEUE: Duration = Duration::from_secs(2);

/// Books slots, cancels bookings, and deletes slots.
#[derive(Debug)]
pub struct Bookings {
    /// One booking per user in this replica. The user's lock does that for the fleet, but each of
    /// its waiters would occupy a place.
    turns: Turns<UserId>,
    places: Semaphore,
    repository: Arc<dyn Repository>,
    locks: LockManager,
    days: Days,
    per_day: u64,
    think: Duration,
    clock: Clock,
}

/// A slot that the user now holds.
#[derive(Debug)]
pub enum Booked {
    /// This request booked the slot.
    Now(Slot),
    /// An earlier request booked the slot, perhaps one whose response was lost.
    Already(Slot),
}

/// Why a slot was not booked.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BookingError {
    /// A lock was not acquired, or was lost. cache-lock has logged the error.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The user has another booking under way.
    #[error("this user has another booking under way")]
    Busy,
    /// The database failed before anything was booked.
    #[error(transparent)]
    Read(#[from] RepositoryError),
    /// The database failed while the slot was being booked.
    #[error("the outcome of the booking is unknown: {0}")]
    Write(#[source] RepositoryError),
    /// There is no such slot.
    #[error("there is no such slot")]
    NotFound,
    /// The state of the slot or the user does not allow the request.
    #[error("{0:?}")]
    Conflict(Conflict),
}

impl Bookings {
    /// Creates the booking service on `repository` and `locks`. It notifies `days` of changes.
    #[must_use]
    pub fn new(
        repository: Arc<dyn Repository>,
        locks: LockManager,
        days: Days,
        settings: &Settings,
    ) -> Self {
        let Settings { per_day, think, clock, .. } = *settings;
        let places = Semaphore::new(AT_ONCE);
        let turns = Turns::default();
        Self { turns, places, repository, locks, days, per_day, think, clock }
    }

    /// Books a slot for a user. The call is idempotent.
    ///
    /// # Errors
    /// [`ApiError::Locked`] if another user is booking this slot, [`ApiError::Busy`] if this user
    /// is booking another, [`ApiError::NotFound`], [`ApiError::Conflict`],
    /// [`ApiError::Unavailable`], [`ApiError::OutcomeOpen`].
    ///
    /// # Cancel safety
    /// A dropped call may have booked the slot. It leaves no lock behind.
    pub async fn book(&self, slot: SlotId, user: UserId) -> Result<Booked, ApiError> {
        let Some(_turn) = self.turns.take(user, LOCK_TIMEOUT).await else {
            metrics::booking(Outcome::Locked);
            return Err(ApiError::Busy);
        };
        let place = tokio::time::timeout(LONGEST_QUEUE, self.places.acquire()).await;
        let Ok(Ok(_place)) = place else {
            metrics::booking(Outcome::Overloaded);
            return Err(ApiError::Unavailable);
        };
        let outcome = book_as_user(self, user, slot).await;
        metrics::booking(match &outcome {
            Ok(Booked::Now(_)) => Outcome::Booked,
            Ok(Booked::Already(_)) => Outcome::HadAlready,
            Err(BookingError::Conflict(Conflict::AlreadyBooked)) => Outcome::TakenByOther,
            Err(BookingError::Conflict(_) | BookingError::NotFound) => Outcome::Refused,
            Err(BookingError::Lock(error)) if error.is_contended() => Outcome::Locked,
            Err(BookingError::Lock(LockError::Backend { source, .. }))
                if source.kind() == BackendErrorKind::Stalled =>
            {
                Outcome::Overloaded
            }
            Err(
                BookingError::Read(RepositoryError::Fence(_))
                | BookingError::Write(RepositoryError::Fence(_))
                | BookingError::Busy,
            ) => Outcome::Locked,
            Err(_) => Outcome::Failed,
        });
        outcome.map_err(|error| error.response(Write::Booking))
    }

    /// Cancels a user's booking.
    ///
    /// The write needs no lock: the booking is in a single document, so a condition is enough. That
    /// condition names the booking's fencing token, since the write may arrive late.
    ///
    /// # Errors
    /// [`ApiError::Forbidden`] if another user has it, [`ApiError::NotFound`] if it is free or
    /// there is no such slot, [`ApiError::Conflict`] if it has begun; [`ApiError::Unavailable`],
    /// [`ApiError::OutcomeOpen`].
    ///
    /// # Cancel safety
    /// A dropped call may have cancelled the booking.
    pub async fn cancel(&self, id: SlotId, user: UserId) -> Result<Slot, ApiError> {
        let mut slot = self.slot_to_cancel(id).await?;
        let mut booking = slot.booking.take().ok_or(ApiError::NotFound("Nobody has this slot."))?;
        if booking.user != user {
            return Err(ApiError::Forbidden("Somebody else has this slot."));
        }
        if slot.starts <= self.clock.now() {
            return Err(ApiError::Conflict(Conflict::Past));
        }

        // After a miss, another request of this user has cancelled or confirmed the booking. A
        // confirmed one still has to be cancelled, but a newer one must stay.
        let failed = |error| outcome_open(Write::Cancellation, &error);
        while !self.repository.cancel_booking(id, &booking).await.map_err(failed)? {
            let found = self.repository.slot(id).await?;
            match found.and_then(|found| found.booking) {
                Some(found) if found.is_confirmation_of(&booking) => booking = found,
                _ => break,
            }
        }

        metrics::booking(Outcome::Cancelled);
        self.days.changed(slot.day);
        Ok(slot)
    }

    /// A read can miss a booking whose write is still on its way. So a slot counts as free only
    /// after its fence is raised, which rejects that write.
    async fn slot_to_cancel(&self, id: SlotId) -> Result<Slot, ApiError> {
        let mut found = self.repository.slot(id).await?;
        if found.as_ref().is_some_and(|slot| slot.booking.is_none()) {
            found = claim_slot(self, id).await.map_err(|error| {
                match error.response(Write::Cancellation) {
                    // No booking has changed, and this route has no 423.
                    ApiError::Locked | ApiError::OutcomeOpen(_) => ApiError::Unavailable,
                    other => other,
                }
            })?;
        }

        found.ok_or(ApiError::NotFound("There is no such slot."))
    }

    /// Deletes a slot that is not booked. Only a booking's owner can cancel it.
    ///
    /// # Errors
    /// [`ApiError::Locked`] if a user is booking the slot, [`ApiError::Conflict`] if it is booked
    /// or has begun, [`ApiError::NotFound`], [`ApiError::Unavailable`], [`ApiError::OutcomeOpen`].
    ///
    /// # Cancel safety
    /// A dropped call may have deleted the slot. It leaves no lock behind.
    pub async fn delete(&self, id: SlotId) -> Result<(), ApiError> {
        let deleted = delete_slot(self, id).await;
        let slot = deleted.map_err(|error| error.response(Write::Deletion))?;
        self.days.changed(slot.day);
        Ok(())
    }

    /// The critical section. It runs under the slot's lock, but is safe even if the lock is lost,
    /// because every write is fenced.
    async fn book_under_fence(
        &self,
        lock: &LockGuard,
        id: SlotId,
        user: UserId,
    ) -> Result<Booked, BookingError> {
        // The first write raises the slot's fence. From then on no older holder can write, so it is
        // safe to decide on the slot that it returns.
        let claimed = self.repository.claim_slot(lock, id).await?;
        let mut slot = claimed.ok_or(BookingError::NotFound)?;

        // A cancellation of this user may still be on its way, and the fence does not stop it.
        if let Some(booking) = slot.booking.take_if(|booking| booking.user == user) {
            let confirmed = self.repository.confirm_booking(lock, id, &booking).await;
            if confirmed.map_err(BookingError::Write)? {
                slot.booking = Some(Booking { token: lock.token().as_i64(), ..booking });
                return Ok(Booked::Already(slot));
            }
        }

        if slot.booking.is_some() {
            return Err(BookingError::Conflict(Conflict::AlreadyBooked));
        }
        if slot.starts <= self.clock.now() {
            return Err(BookingError::Conflict(Conflict::Past));
        }
        if self.repository.count_bookings(user, slot.day).await? >= self.per_day {
            return Err(BookingError::Conflict(Conflict::LimitReached));
        }
        tokio::time::sleep(self.think).await;

        let booking = Booking { user, at: self.clock.now(), token: lock.token().as_i64() };
        let (repository, days) = (Arc::clone(&self.repository), self.days.clone());
        store_booking(self.locks.clone(), repository, days, slot, booking).await.map(Booked::Now)
    }
}

/// Writes a booking under the locks of its caller, and keeps them until the write has ended.
/// Otherwise a user who disconnects during the write could book again before it is counted, and so
/// exceed the daily limit.
#[cache_lock(prefix = "booking:slot", key = "{slot.id}", reentrant, on_drop = "finish", bind = lock, with = locks)]
async fn store_booking(
    locks: LockManager,
    repository: Arc<dyn Repository>,
    days: Days,
    mut slot: Slot,
    booking: Booking,
) -> Result<Slot, BookingError> {
    let booked = repository.book_slot(lock, slot.id, &booking).await;
    if !booked.map_err(BookingError::Write)? {
        return Err(BookingError::Conflict(Conflict::AlreadyBooked));
    }
    days.changed(slot.day);
    slot.booking = Some(booking);
    Ok(slot)
}

/// Serializes the bookings of a user, because the daily limit spans several slots: two concurrent
/// requests could both count the bookings and find room for one more.
///
/// The slot's lock is always acquired inside the user's, never the other way round, so bookings
/// cannot deadlock. The user's lock is not fenced: if it is lost, or if writes arrive late, a user
/// may exceed the limit. The slot itself is fenced.
#[cache_lock(
    prefix = "booking:user",
    key = "{user}",
    timeout = LOCK_TIMEOUT,
    expire = LEASE,
    or_else = without_users_lock,
    with = bookings.locks
)]
async fn book_as_user(
    bookings: &Bookings,
    user: UserId,
    slot: SlotId,
) -> Result<Booked, BookingError> {
    book_slot(bookings, slot, user).await
}

/// Reports contention for the user's lock as `Busy`, since it does not concern the slot.
fn without_users_lock(error: LockError) -> Result<Booked, BookingError> {
    Err(if error.is_contended() { BookingError::Busy } else { error.into() })
}

/// One booking of a slot at a time, in the whole fleet.
#[cache_lock(
    prefix = "booking:slot",
    key = "{slot}",
    timeout = LOCK_TIMEOUT,
    expire = LEASE,
    bind = lock,
    with = bookings.locks
)]
async fn book_slot(
    bookings: &Bookings,
    slot: SlotId,
    user: UserId,
) -> Result<Booked, BookingError> {
    bookings.book_under_fence(lock, slot, user).await
}

/// Reads a slot after raising its fence, which rejects each pending booking.
#[cache_lock(
    prefix = "booking:slot",
    key = "{slot}",
    timeout = LOCK_TIMEOUT,
    expire = LEASE,
    bind = lock,
    with = bookings.locks
)]
async fn claim_slot(bookings: &Bookings, slot: SlotId) -> Result<Option<Slot>, BookingError> {
    Ok(bookings.repository.claim_slot(lock, slot).await?)
}

/// Uses the same lock as a booking. Otherwise a slot could be deleted between the reads and the
/// write of [`book_slot`].
#[cache_lock(
    prefix = "booking:slot",
    key = "{slot}",
    timeout = LOCK_TIMEOUT,
    expire = LEASE,
    bind = lock,
    with = bookings.locks
)]
async fn delete_slot(bookings: &Bookings, slot: SlotId) -> Result<Slot, BookingError> {
    let claimed = bookings.repository.claim_slot(lock, slot).await?;
    let claimed = claimed.ok_or(BookingError::NotFound)?;
    if claimed.booking.is_some() {
        return Err(BookingError::Conflict(Conflict::Booked));
    }
    if claimed.starts <= bookings.clock.now() {
        return Err(BookingError::Conflict(Conflict::Past));
    }
    let deleted = bookings.repository.delete_slot(lock, slot).await;
    if !deleted.map_err(BookingError::Write)? {
        return Err(BookingError::Conflict(Conflict::Booked));
    }
    Ok(claimed)
}

fn outcome_open(write: Write, error: &RepositoryError) -> ApiError {
    tracing::warn!(error = ?error.to_string(), "a write failed, but may have been applied");
    ApiError::OutcomeOpen(write)
}

impl BookingError {
    /// The API error for a request that attempted `write`.
    fn response(self, write: Write) -> ApiError {
        match self {
            // A refusal of the slot's lock is not retryable, since the user's lock encloses it. But
            // nothing is booked before both are held, so this does not use `http_status`.
            Self::Lock(error) if error.is_contended() => ApiError::Locked,
            // The section may already have sent its write to the database.
            Self::Lock(error) if error.is_lost() => ApiError::OutcomeOpen(write),
            Self::Lock(LockError::ShutDown) => ApiError::Unavailable,
            Self::Lock(LockError::Backend { source, .. }) if source.is_transient() => {
                ApiError::Unavailable
            }
            Self::Lock(error) => {
                tracing::error!(error = ?error.to_string(), "a lock has failed, and a retry cannot help");
                ApiError::Internal
            }
            Self::Busy => ApiError::Busy,
            Self::Read(error) | Self::Write(error @ RepositoryError::Fence(_)) => error.into(),
            Self::Write(error) => outcome_open(write, &error),
            Self::NotFound => ApiError::NotFound("There is no such slot."),
            Self::Conflict(conflict) => ApiError::Conflict(conflict),
        }
    }
}
