//! Completing or undoing the calls that were left half done.

use std::collections::{BTreeMap, BTreeSet};

use cache_lock::cache_lock;
use serde::Serialize;
use tokio::task::JoinSet;

use crate::hostel::{Hold, Hostel, LOCK_OPTIONS, Result, Step};
use crate::model::{Payment, PaymentState, Student};
use crate::provider::{Provider, ProviderError};
use crate::store::Store;

/// The number of students that a recovery settles concurrently, since each may wait for a dead
/// holder's lock.
const AT_ONCE: usize = 64;

/// The maximum number of tries for a provider call that times out.
const TRIES: u32 = 3;

/// The open payments that were settled, counted by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Settled {
    /// Payments that were captured, because the student has the bed.
    pub captured: u64,
    /// Payments that were refunded, because the student does not have the bed.
    pub refunded: u64,
}

/// The result of a recovery.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Recovery {
    /// The payments that were settled.
    pub settled: Settled,
    /// Students that could not be settled, and why.
    pub left: BTreeMap<String, String>,
}

impl std::ops::AddAssign for Settled {
    fn add_assign(&mut self, more: Self) {
        self.captured += more.captured;
        self.refunded += more.refunded;
    }
}

impl<S: Store, P: Provider> Hostel<S, P> {
    /// Settles what crashed, dropped and failed calls have left: every payment that is open now ends
    /// captured with a bed, or refunded without one. Call it at startup, and then every few seconds.
    ///
    /// Calls and other recoveries may run meanwhile: each student is settled under its lock. If a
    /// call, or a process that has died, holds the lock, the recovery waits for it, ten seconds at
    /// most.
    ///
    /// # Errors
    /// When the open payments cannot be read. Students that cannot be settled are listed in
    /// [`Recovery::left`].
    ///
    /// # Cancel safety
    /// It can be dropped and called again.
    pub async fn recover(&self) -> Result<Recovery> {
        let open = self.store.open_payments(None).await?;
        let students: BTreeSet<String> = open.into_iter().map(|payment| payment.student).collect();
        let mut students = students.into_iter();

        let mut recovery = Recovery::default();
        let mut running = JoinSet::new();

        loop {
            while running.len() < AT_ONCE {
                let Some(student) = students.next() else { break };
                let hostel = self.clone();
                running.spawn(async move {
                    let settled = hostel.settle(&student).await;
                    (student, settled)
                });
            }

            match running.join_next().await {
                None => return Ok(recovery),
                Some(Ok((_, Ok(settled)))) => recovery.settled += settled,
                Some(Ok((student, Err(error)))) => {
                    recovery.left.insert(student, error.label());
                }
                Some(Err(panic)) => std::panic::resume_unwind(panic.into_panic()),
            }
        }
    }

    /// Settles the open payments of one student.
    ///
    /// # Errors
    /// See [`HostelError`](crate::error::HostelError). What is not settled stays open.
    #[cache_lock(
        prefix = "hostel:student", key = "{self.name}:{student}",
        options = LOCK_OPTIONS, bind = lock, with = self.locks
    )]
    pub async fn settle(&self, student: &str) -> Result<Settled> {
        let hold = Hold { student, lock };
        self.store.claim_student(lock, student).await?;
        self.reached(&hold, Step::Claimed).await;
        self.settle_open(&hold).await
    }

    /// Makes rooms, payments and the provider agree with the student's document.
    pub(crate) async fn settle_open(&self, hold: &Hold<'_>) -> Result<Settled> {
        let mut settled = Settled::default();
        let open = self.store.open_payments(Some(hold.student)).await?;
        if open.is_empty() {
            return Ok(settled);
        }

        let student = self.store.confirm_student(hold.lock, hold.student).await?;
        for payment in open {
            // An earlier holder may still be running. Raising the payment's fence rejects its
            // further writes.
            let claimed = self.store.claim_payment(hold.lock, &payment.key).await?;
            let Some(payment) = claimed else { continue };

            match self.settle_payment(hold, student.as_ref(), &payment).await? {
                PaymentState::Captured => settled.captured += 1,
                _ => settled.refunded += 1,
            }
        }

        Ok(settled)
    }

    /// Each step may run twice, under different holders.
    async fn settle_payment(
        &self,
        hold: &Hold<'_>,
        student: Option<&Student>,
        payment: &Payment,
    ) -> Result<PaymentState> {
        let key = payment.key.as_str();
        let is_for_the_bed = student.is_some_and(|student| student.payment.as_deref() == Some(key));

        let state = if is_for_the_bed {
            self.settle_at_provider(key, PaymentState::Captured).await?;
            self.reached(hold, Step::Captured).await;
            PaymentState::Captured
        } else {
            // A holder marks its payment as authorised before it takes a bed. Without that mark
            // there is no bed to free, and the fence now rejects a late mark.
            if payment.state != PaymentState::Requested {
                self.free_bed(hold, payment.room).await?;
                self.reached(hold, Step::BedFreed).await;
            }

            self.settle_at_provider(key, PaymentState::Refunded).await?;
            self.reached(hold, Step::Refunded).await;
            PaymentState::Refunded
        };

        self.store.set_payment(hold.lock, key, state, false).await?;
        self.reached(hold, Step::Closed).await;
        Ok(state)
    }

    /// Captures or refunds a payment at the provider, and retries on a timeout.
    async fn settle_at_provider(&self, key: &str, state: PaymentState) -> Result<()> {
        let mut tries = 1;
        loop {
            let outcome = match state {
                PaymentState::Captured => self.provider.capture(key).await,
                _ => self.provider.refund(key).await,
            };
            match outcome {
                Err(ProviderError::TimedOut) if tries < TRIES => tries += 1,
                outcome => return Ok(outcome?),
            }
        }
    }
}
