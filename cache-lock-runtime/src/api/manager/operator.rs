//! Operator tools: finding a lock's holder, and forcing its release.

use std::time::Duration;

use super::LockManager;
use crate::{
    protocol::effects::Waiting,
    store::FoundRecord,
    types::{
        error::{BackendError, LockError},
        fence::FencingToken,
        key::LockKey,
        kind::LockKind,
    },
    util::clock::Instant,
};

/// The holder of a lock, as returned by [`LockManager::holder`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The host and process ID, such as `app-7.4242`. `None` if the holder uses another library, or
    /// the store is in memory. While [`hold_at_least`](crate::LockOptions::hold_at_least) keeps a
    /// released lock, this is the process that released it. For a shared lock, it is the holder
    /// whose lease ends last.
    pub process: Option<String>,
    /// The [label](crate::LockManagerBuilder::label) of that holder's manager, if it has one.
    pub label: Option<String>,
    /// The time until the lease expires, unless it is extended. `None` if the key has no expiry.
    /// On a quorum, it is an upper bound.
    pub remaining: Option<Duration>,
    /// How long the holder has had the lock; for a shared lock, the oldest holder. The overlapping
    /// readers of a manager count as one holder. `None` if the
    /// record does not say, as for another library's lock.
    ///
    /// It comes from the wall clocks of the holder and this process, so it is as accurate as they
    /// agree.
    pub age: Option<Duration>,
    /// Whether `age` is only an upper bound, which counts from the start of the holder's wait. The
    /// server stores the end of a wait only for a holder with a fencing token.
    pub age_includes_wait: bool,
    /// Whether a caller of this manager holds the lock.
    pub is_here: bool,
    /// Whether the lock is held alone, by readers, or with permits.
    pub kind: LockKind,
    /// The number of permits in use, or of managers that have readers. 1 for an exclusive lock.
    pub count: usize,
}

impl LockManager {
    /// Returns the holder of a lock, or `None` if the lock is free.
    ///
    /// It takes one round trip. The result may already be out of date when it arrives, so use
    /// [`try_acquire`](Self::try_acquire) if you need the lock to be free.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory();
    /// let guard = locks.acquire("job", &LockOptions::new()).await?;
    /// assert!(locks.holder("job").await?.is_some_and(|holder| holder.is_here));
    /// guard.release().await?;
    /// assert_eq!(locks.holder("job").await?, None);
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`LockError::Backend`], [`LockError::InvalidKey`] and [`LockError::ShutDown`].
    ///
    /// # Cancel safety
    /// Cancelling leaves nothing behind.
    pub async fn holder(&self, key: impl Into<LockKey>) -> Result<Option<Holder>, LockError> {
        let key = key.into();
        let found = self.find(&key).await?;

        Ok(found.map(|FoundRecord { process, label, remaining, age, kind, count, token }| Holder {
            process,
            label,
            remaining,
            age: age.map(|age| age.time),
            age_includes_wait: age.is_some_and(|age| age.includes_wait),
            is_here: self.core.queues.holds(&key, kind, &String::from_utf8_lossy(&token)),
            kind,
            count,
        }))
    }

    /// Takes a lock away from its holder, or from all readers or permits, for use by an operator.
    ///
    /// The lock goes to the next waiter, or becomes free. The call returns a fencing token greater
    /// than the holder's, or `None` if the lock was free or changed holders during the call.
    ///
    /// **The holder keeps running** until it learns of the loss. That can take until its next
    /// renewal, which is up to a third of `expire`, or until its lease expires if renewal is off. To
    /// reject its writes, raise the fence of the protected resource to the returned token. See
    /// `docs/fencing.md`.
    ///
    /// # Errors
    /// The same as [`holder`](Self::holder). [`LockError::Backend`] also refuses a value without an
    /// expiry that cache-lock has not written, since that is probably data.
    ///
    /// # Cancel safety
    /// A cancelled call may still have released the lock.
    pub async fn force_release(
        &self,
        key: impl Into<LockKey>,
    ) -> Result<Option<FencingToken>, LockError> {
        let key = key.into();
        match self.find(&key).await? {
            Some(FoundRecord { process: None, remaining: None, .. }) => {
                let refusal =
                    BackendError::configuration(&self.core.namespace.why_not_released(&key));
                Err(LockError::backend(&key, Duration::ZERO, refusal))
            }
            Some(FoundRecord { token, .. }) => self.force_release_of(&key, &token).await,
            None => Ok(None),
        }
    }

    /// Like `force_release`, but only if the lock is still held under this owner token.
    ///
    /// # Errors
    /// The same as [`holder`](Self::holder).
    #[doc(hidden)]
    pub async fn force_release_of(
        &self,
        key: &LockKey,
        token: &[u8],
    ) -> Result<Option<FencingToken>, LockError> {
        let stored = self.core.namespace.qualify(key);
        let forced =
            self.core.backend.operator.force_release(&stored, token, self.reply_deadline()).await;
        let token = forced.map_err(|error| self.unanswered(key, error))?;

        // Its own holders may get no push, and would keep this manager's other callers out.
        self.core.queues.verify_all(key).await;
        Ok(token)
    }

    /// Sends any command to the server that keeps the locks, for the `cache-lock` command. It may
    /// be executed twice, and follows a cluster's redirects. `None` without a server.
    #[cfg(feature = "redis")]
    #[doc(hidden)]
    pub async fn command(&self, command: redis::Cmd) -> Option<Result<redis::Value, BackendError>> {
        let store = self.core.servers.as_ref()?.single()?;
        if let Err(error) = self.core.start() {
            return Some(Err(error));
        }

        Some(store.command(command, self.reply_deadline()).await)
    }

    /// The only server, or all servers of a cluster or quorum, for the `cache-lock` command. If the
    /// nodes are not known, returns the URL's server and why.
    #[cfg(feature = "redis")]
    #[doc(hidden)]
    pub async fn servers(&self) -> (Vec<crate::redis::ServerHandle>, Option<BackendError>) {
        let started = self.core.start();
        match (&self.core.servers, started) {
            (Some(servers), Ok(())) => servers.handles(self.reply_deadline()).await,
            (_, started) => (Vec::new(), started.err()),
        }
    }

    /// The `restart_wait` of a quorum, for the `cache-lock` command. `None` for any other store.
    #[doc(hidden)]
    #[must_use]
    pub fn restart_wait(&self) -> Option<Duration> {
        let capabilities = self.core.backend.capabilities;
        let is_quorum = capabilities.waiting == Waiting::Polled;
        is_quorum.then(|| capabilities.longest_lease.unwrap_or_default())
    }

    /// Returns each sentinel's address, and its reply to `SENTINEL <question> <service>`.
    #[cfg(feature = "redis")]
    #[doc(hidden)]
    pub async fn ask_sentinels(
        &self,
        question: &str,
    ) -> Vec<(String, Result<redis::Value, BackendError>)> {
        let Some(store) = self.core.servers.as_ref().and_then(|servers| servers.single()) else {
            return Vec::new();
        };
        store.query_sentinels(question).await
    }

    /// Whether the server's pushes reach this manager. Without them, its waiters poll.
    ///
    /// # Errors
    /// If the manager cannot connect.
    #[cfg(feature = "redis")]
    #[doc(hidden)]
    pub async fn receives_pushes(&self) -> Result<bool, BackendError> {
        let Some(store) = self.core.servers.as_ref().and_then(|servers| servers.single()) else {
            return Ok(false);
        };

        self.core.start()?;
        store.receives_pushes(self.reply_deadline()).await
    }

    /// The address of the server or the sentinels, without a password.
    #[cfg(feature = "redis")]
    #[doc(hidden)]
    #[must_use]
    pub fn server(&self) -> Option<&str> {
        self.core.servers.is_some().then_some(&*self.core.backend.name)
    }

    /// The manager's namespace, for the `cache-lock` command.
    #[cfg(feature = "redis")]
    #[doc(hidden)]
    #[must_use]
    pub fn namespace(&self) -> &crate::types::namespace::Namespace {
        &self.core.namespace
    }

    async fn find(&self, key: &LockKey) -> Result<Option<FoundRecord>, LockError> {
        if self.core.is_closed() {
            return Err(LockError::ShutDown);
        }
        LockError::check_key(key)?;

        self.core.start().map_err(|error| self.unanswered(key, error))?;
        let stored = self.core.namespace.qualify(key);
        let found = self.core.backend.operator.find(&stored, self.reply_deadline()).await;
        let found = found.map_err(|error| self.unanswered(key, error))?;

        // A record without holders only reserves the lock for a writer.
        Ok(found.filter(|found| found.count > 0))
    }

    fn reply_deadline(&self) -> Instant {
        Instant::now() + self.core.attempt_timeout
    }

    fn unanswered(&self, key: &LockKey, error: BackendError) -> LockError {
        LockError::backend(key, Duration::ZERO, error)
    }
}
