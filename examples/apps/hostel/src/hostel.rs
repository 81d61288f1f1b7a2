//! Reserving a bed, cancelling it, and moving to another room.
//!
//! Three documents and the books of another service must change together, and no transaction spans
//! them. So one document is the source of truth: **the student's document records the student's bed
//! and the payment for that bed**. The room and the payment are brought into line with it, and
//! until then the payment is *open*. The next holder of the student's lock settles open payments
//! ([`settle`](Hostel::settle)), and a successful call ends in the same way.
//!
//! The annotated functions are in `hostel/calls.rs` and `hostel/beds.rs`. This file has the steps
//! that they share.

mod beds;
mod calls;

use std::time::Duration;

use cache_lock::{LockGuard, LockManager, LockOptions};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::error::HostelError;
use crate::model::{Bed, Payment, PaymentState, Student};
use crate::provider::Provider;
use crate::store::Store;

/// Shorthand for the outcome of a call.
pub type Result<T> = std::result::Result<T, HostelError>;

/// A hostel, with its locks, its documents and its payment provider.
#[derive(Debug, Clone)]
pub struct Hostel<S, P> {
    /// Part of every lock key. Hostels that share a Redis server need different names.
    pub name: String,
    /// The lock manager.
    pub locks: LockManager,
    /// The rooms, students and payments.
    pub store: S,
    /// Where payments are made.
    pub provider: P,
    /// If set, each call reports its steps here and waits for permission to continue. Used by tests
    /// and to inject crashes.
    pub steps: Option<mpsc::UnboundedSender<Reached>>,
}

/// A notification that a call has completed a step.
#[derive(Debug)]
pub struct Reached {
    /// The step.
    pub step: Step,
    /// The student of the call.
    pub student: String,
    /// The call waits until this sender is used or dropped.
    pub resume: oneshot::Sender<()>,
}

/// The steps of a call, in order. A process may be killed after any of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ValueEnum)]
pub enum Step {
    /// The student's fence is raised.
    Claimed,
    /// The payment for the bed that the student is leaving is reopened.
    Reopened,
    /// The payment document is inserted.
    Requested,
    /// The provider holds the money.
    Authorised,
    /// The payment document is marked as authorised.
    MarkedAuthorised,
    /// The room's fence is raised, to take a bed or to free one.
    RoomClaimed,
    /// The student's document was confirmed to still carry this holder's fencing token.
    Confirmed,
    /// The room has the student among its occupants.
    BedTaken,
    /// The student's document records the bed: **this is the commit point**. An interrupted call is
    /// undone before this step, and completed after it.
    Assigned,
    /// The bed is removed from the student's document: the commit point of a cancellation.
    Unassigned,
    /// The provider has taken the money.
    Captured,
    /// The student is not among the room's occupants.
    BedFreed,
    /// The provider has given the money back.
    Refunded,
    /// The payment document records its final state, and is no longer open.
    Closed,
}

/// The bed that a student has reserved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// Its room.
    pub room: u32,
    /// What it costs, in cents.
    pub price: i64,
    /// Whether all steps are done. The student has the bed either way. If false, the next holder or
    /// a recovery still has to capture the payment or free the previous bed.
    pub settled: bool,
}

/// Calls wait for each other rather than fail. A killed process blocks a student or a room until
/// its lease expires.
pub(crate) const LOCK_OPTIONS: LockOptions =
    LockOptions::new().timeout(Duration::from_secs(10)).expire(Duration::from_secs(2));

/// A student, and the guard of that student's lock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hold<'a> {
    pub(crate) student: &'a str,
    pub(crate) lock: &'a LockGuard,
}

impl<S: Store, P: Provider> Hostel<S, P> {
    /// Raises the student's fence, which shuts out older holders, and settles the payments that
    /// they left open. This must be a holder's first write. Returns `None` if there is no such
    /// student.
    pub(crate) async fn begin(&self, hold: &Hold<'_>) -> Result<Option<Student>> {
        let found = self.store.claim_student(hold.lock, hold.student).await?;
        self.reached(hold, Step::Claimed).await;

        match self.settle_open(hold).await {
            Ok(_) => Ok(found),
            Err(error) if error.leaves_open() => Err(error),
            // This call may be a retry, and the student may already have the bed.
            Err(error) => Err(HostelError::Unsettled(Box::new(error))),
        }
    }

    /// Returns the result of an earlier call with the same key, if there was one. After
    /// [`begin`](Self::begin) the student has no open payment, so each payment is either for the
    /// current bed or refunded.
    async fn replay(
        &self,
        hold: &Hold<'_>,
        found: Option<&Student>,
        room: u32,
        key: &str,
    ) -> Result<Option<Receipt>> {
        let Some(earlier) = self.store.payment(key).await? else { return Ok(None) };
        if earlier.student != hold.student || earlier.room != room {
            return Err(HostelError::KeyUsed(key.to_owned()));
        }
        match found.and_then(Student::bed) {
            Some(bed) if bed.payment == key => {
                Ok(Some(Receipt { room, price: earlier.price, settled: true }))
            }
            _ => Err(HostelError::Refunded(key.to_owned())),
        }
    }

    /// Pays for a bed and takes it, replacing `old` if given.
    async fn take(
        &self,
        hold: &Hold<'_>,
        room: u32,
        key: &str,
        old: Option<Bed<'_>>,
    ) -> Result<Receipt> {
        // Reject a full room before charging. This check is only a shortcut: the one under the
        // room's lock decides.
        let price = match self.store.room(room).await? {
            None => return Err(HostelError::NoSuchRoom(room)),
            Some(found) if found.is_full() => return Err(HostelError::RoomFull(room)),
            Some(found) => found.price,
        };

        if let Some(old) = old {
            self.reopen(hold, old.payment).await?;
        }

        let payment = Payment {
            key: key.to_owned(),
            student: hold.student.to_owned(),
            room,
            price,
            state: PaymentState::Requested,
            open: true,
            fence: hold.lock.token().as_i64(),
        };
        if !self.store.add_payment(&payment).await? {
            return Err(HostelError::KeyUsed(key.to_owned()));
        }
        self.reached(hold, Step::Requested).await;

        let taken = self.pay_and_take(hold, &payment).await;

        // A failed write may still arrive, and the fence accepts it, since it has this holder's
        // token. So this holder must undo nothing: the next one raises the fence, and then settles.
        if let Err(error @ HostelError::Store(_)) = taken {
            return Err(error);
        }

        // Success, other failures and a recovery all end with this same step. A payment that cannot
        // be settled now stays open.
        let settled = self.settle_open(hold).await.is_ok();
        taken.map(|()| Receipt { room, price, settled })
    }

    async fn pay_and_take(&self, hold: &Hold<'_>, payment: &Payment) -> Result<()> {
        let Payment { key, room, price, .. } = payment;
        self.provider.authorise(key, *price).await?;
        self.reached(hold, Step::Authorised).await;
        self.store.set_payment(hold.lock, key, PaymentState::Authorised, true).await?;
        self.reached(hold, Step::MarkedAuthorised).await;
        self.take_bed(hold, *room).await?;
        self.reached(hold, Step::BedTaken).await;
        let bed = Bed { room: *room, payment: key };
        if !self.store.assign(hold.lock, hold.student, Some(bed)).await? {
            return Err(HostelError::NoSuchStudent(hold.student.to_owned()));
        }
        self.reached(hold, Step::Assigned).await;
        Ok(())
    }

    /// Reopens the payment of the bed that the student is leaving, so that it is settled even if
    /// this call dies.
    async fn reopen(&self, hold: &Hold<'_>, key: &str) -> Result<()> {
        if let Some(payment) = self.store.claim_payment(hold.lock, key).await? {
            self.store.set_payment(hold.lock, key, payment.state, true).await?;
        }
        self.reached(hold, Step::Reopened).await;
        Ok(())
    }

    pub(crate) async fn reached(&self, hold: &Hold<'_>, step: Step) {
        if let Some(steps) = &self.steps {
            let (resume, wait) = oneshot::channel();
            if steps.send(Reached { step, student: hold.student.to_owned(), resume }).is_ok() {
                let _ = wait.await;
            }
        }
    }
}
