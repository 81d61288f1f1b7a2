//! Locks that go from one process to another: a ticket names the lock, and the process that gets it adopts the lock.

use std::{fmt, slice, str::FromStr, sync::Arc, time::Duration};

use crate::{
    acquire,
    clock::Instant,
    error::{LockError, LostReason},
    fence::Numbers,
    guard::{LockGuard, UnfencedGuard},
    key::LockKey,
    manager::LockManager,
    options::LockOptions,
    owner::may_have_ticket,
    protocol::{
        messages::{Adoption, ReleaseOutcome},
        waiter::Waiter,
    },
};

/// A lock on its way from one process to another: [`LockGuard::into_ticket`] makes it, [`LockManager::adopt`] turns it
/// into a guard again.
///
/// It travels as text, by `to_string` and `parse`, in a job of a queue for example; with the feature `serde` also as a field.
/// The first process to adopt it has the lock, so keep it as secret as the job.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LockTicket {
    key: LockKey,
    /// The record that keeps the lock.
    record: Arc<str>,
}

impl LockTicket {
    /// What is locked.
    #[must_use]
    pub fn key(&self) -> &LockKey {
        &self.key
    }
}

impl fmt::Display for LockTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A record has no space.
        write!(f, "{} {}", self.record, self.key)
    }
}

impl FromStr for LockTicket {
    type Err = LockError;

    /// # Errors
    /// [`LockError::InvalidTicket`].
    fn from_str(text: &str) -> Result<Self, LockError> {
        let (record, key) = text.split_once(' ').ok_or(LockError::InvalidTicket)?;
        let key = LockKey::new(key);
        if !may_have_ticket(record) || key.validate().is_err() {
            return Err(LockError::InvalidTicket);
        }
        Ok(Self { key, record: record.into() })
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for LockTicket {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for LockTicket {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

impl LockGuard {
    /// Ends this guard and keeps the lock taken, for the process that [adopts](LockManager::adopt) the ticket. Nothing
    /// extends the lease in between: if no process adopts it within `expire`, the lock is free. `hold_at_least` has no
    /// effect on a lock that is given away.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockManager, LockOptions, LockTicket};
    ///
    /// # let store = cache_lock::MemoryStore::new();
    /// # let web = LockManager::builder().in_memory(store.clone())?;
    /// # let worker = LockManager::builder().in_memory(store)?;
    /// let options = LockOptions::new();
    /// // The request checks and locks the order, and leaves the rest to a job.
    /// let guard = web.acquire("order:7", &options).await?;
    /// let job: String = guard.into_ticket().await?.to_string();
    ///
    /// // The worker goes on under the same lock.
    /// let ticket: LockTicket = job.parse()?;
    /// let guard = worker.adopt(&ticket, &options).await?;
    /// guard.release().await?;
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`LockError::Lost`] if the lease is over, [`LockError::Backend`] if the server did not answer. The lock may stay taken
    /// for `expire` then.
    ///
    /// # Cancel safety
    /// The lock stays taken for `expire`.
    pub async fn into_ticket(self) -> Result<LockTicket, LockError> {
        let lease = Arc::clone(self.lease());
        let until = Instant::now() + lease.settings.expire;
        if !self.is_lost() {
            lease.write_ticket(until);
        }
        match UnfencedGuard::from(self).release_in_time().await? {
            // After a broken connection the adoption finds out.
            (ReleaseOutcome::Released | ReleaseOutcome::Unknown, true) => Ok(LockTicket {
                key: lease.key.clone(),
                record: lease.owner.kept(&lease.key, until).into(),
            }),
            (_, in_time) => {
                let reason = if in_time { LostReason::Gone } else { LostReason::Expired };
                Err(lease.lost_error(lease.lost_reason().unwrap_or(reason)))
            }
        }
    }
}

impl LockManager {
    /// Goes on with a lock that another process has [given away](LockGuard::into_ticket). The grant has a new fencing token,
    /// greater than the one before. Of the options, `timeout`, `retain` and `hold_at_least` have no effect.
    ///
    /// # Errors
    /// [`LockError::Lost`] with [`LostReason::TicketOver`] if a process has adopted the ticket before, or none has within the
    /// `expire` of its guard. [`LockError::Backend`] if the server did not answer: the ticket may be over then.
    ///
    /// # Cancel safety
    /// The ticket may be over. The lock is released in the background.
    pub async fn adopt(
        &self,
        ticket: &LockTicket,
        options: &LockOptions,
    ) -> Result<LockGuard, LockError> {
        let (core, LockTicket { key, record }) = (self.core(), ticket);
        let mut settings = acquire::settings(core, key, options, true)?;
        (settings.retain, settings.hold_at_least) = (Duration::ZERO, Duration::ZERO);
        let enclosing = acquire::enclosing(core, slice::from_ref(key), Duration::ZERO)?;
        // A shutdown waits for it, and so for what it takes back.
        let _running = core.driver.running();
        let (started, expire) = (Instant::now(), settings.expire);
        let token = core.queues.token_to_adopt();
        let adoption = Adoption { key: key.clone(), ticket: Arc::clone(record), token, expire };
        let adopted = core.store.adopt(&adoption, core.attempt_end(started, expire)).await;
        let adopted = adopted.map_err(|error| {
            core.counts.failed(key);
            LockError::backend(key, started.elapsed(), error)
        })?;
        let lost = |reason| LockError::Lost { key: key.clone(), reason };
        let (number, sent_at) = adopted.ok_or_else(|| lost(LostReason::TicketOver))?;
        let adopter = Waiter::new(settings, enclosing, started, started);
        let numbers = Numbers::new(number.as_i64(), number.as_i64());
        let acquired = core.queues.adopt(adopter, adoption, numbers, sent_at);
        // The process may have been stopped since the answer, so the clock counts.
        if !acquired.lease.is_valid(Instant::now()) {
            core.give_back(&acquired);
            return Err(lost(LostReason::Expired));
        }
        let guard = UnfencedGuard::new(Arc::clone(core), acquired, started.elapsed());
        // After the renewer has the lease: a shutdown that begins later finds it there.
        if core.is_closed() {
            return Err(LockError::ShutDown);
        }
        LockGuard::new(guard)
    }
}
