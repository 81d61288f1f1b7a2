//! The lock manager: what a program has one of.

use std::{
    fmt,
    panic::{RefUnwindSafe, UnwindSafe},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use crate::{
    acquire,
    blocking::BlockingLockManager,
    clock::Instant,
    counts::LockStats,
    error::LockError,
    guard::{LockGuard, UnfencedGuard},
    key::LockKey,
    lock_set::{self, LockSet},
    manager_core::Core,
    options::LockOptions,
    scope,
    store::memory::MemoryStore,
};

pub(crate) use self::operator::FoundRecord;
pub use self::{builder::LockManagerBuilder, operator::Holder, stats::InHand};

mod builder;
mod leadership;
mod operator;
mod stats;

/// Acquires locks, renews them while they are held, and releases them.
///
/// A program has one: it is made when the program starts, and found by the attribute because it is
/// [installed](Self::install). Clones are handles of the same manager. It serves any number of
/// runtimes; a thread of its own renews the leases, so that a body may block.
///
/// ```no_run
/// # async fn main_() -> Result<(), cache_lock::LockError> {
/// use cache_lock::LockManager;
///
/// let locks = LockManager::connect("redis://127.0.0.1/").await?;
/// locks.install()?;
/// // .. run the program ..
/// locks.shutdown().await;
/// # Ok(()) }
/// ```
///
/// When the last handle is dropped and no guard is left, what is still to be released is released,
/// and the thread ends.
#[derive(Clone)]
pub struct LockManager {
    core: Arc<Core>,
}

// A panic of the user's code never leaves a manager half changed: that code runs outside of its locks, or its panic is caught.
impl UnwindSafe for LockManager {}
impl RefUnwindSafe for LockManager {}

impl LockManager {
    /// Settings other than the defaults.
    pub fn builder() -> LockManagerBuilder {
        LockManagerBuilder::default()
    }

    /// Connects to a Redis server: `redis://[user[:password]@]host[:port][/database]`, the same
    /// with `rediss://` for TLS (feature `tls`), or `unix:///path`. Behind sentinels, to the primary that they name:
    /// `redis-sentinel://[user[:password]@]host[:port][/database]?sentinelServiceName=NAME&node=host:port`, with a
    /// `node` for each sentinel after the first.
    ///
    /// Without a runtime: `LockManager::builder().connect_lazy(url)?`, and [`blocking`](Self::blocking).
    ///
    /// # Errors
    /// [`LockError::Connect`] if the URL cannot be read, or no server that can keep locks be reached in 5 s.
    ///
    /// # Cancel safety
    /// Nothing is left behind.
    #[cfg(feature = "redis")]
    pub async fn connect(url: &str) -> Result<Self, LockError> {
        Self::builder().connect(url).await
    }

    /// Locks among the tasks of this process alone, in memory. For tests, and for programs that
    /// may do without a server.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockKey, LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory();
    /// let guard = locks.acquire(LockKey::new("room").part(42), &LockOptions::new()).await?;
    /// assert_eq!(guard.key().as_str(), "room:42");
    /// guard.release().await?;
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn in_memory() -> Self {
        LockManagerBuilder::default().build_in_memory(MemoryStore::new()).into()
    }

    /// Makes this the manager that the attribute uses, for the rest of the process.
    ///
    /// # Errors
    /// [`LockError::AlreadyInstalled`] if there is one.
    pub fn install(&self) -> Result<(), LockError> {
        scope::install(&self.core)
    }

    /// The manager that the attribute would use here: that of the innermost
    /// [scope](Self::scope), else the [installed](Self::install) one.
    ///
    /// # Errors
    /// [`LockError::NoManager`].
    pub fn current() -> Result<Self, LockError> {
        scope::core().map(Self::from)
    }

    /// Runs a future with this manager in place of the installed one, for the attribute on
    /// functions that it calls. It does not cross `spawn`: a spawned task needs a scope of its own,
    /// `spawn(locks.scope(future))`. A server spawns its requests, so a scope around it reaches none.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::LockManager;
    ///
    /// # async fn reserve() {}
    /// LockManager::in_memory().scope(async { reserve().await }).await;
    /// # });
    /// ```
    ///
    /// # Cancel safety
    /// That of the future.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        scope::with_core(Arc::clone(&self.core), future)
    }

    /// Acquires a lock with the manager's default options. Dropping the guard releases the lock.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// let locks = cache_lock::LockManager::in_memory();
    /// let guard = locks.lock("report").await?;
    /// assert!(locks.try_lock("report").await?.is_none());
    /// guard.release().await?;
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// The same as [`acquire`](Self::acquire). Unlike a mutex, it does not wait forever: it returns
    /// [`LockError::Contended`] after the manager's [`timeout`](LockManagerBuilder::timeout).
    ///
    /// # Cancel safety
    /// The same as [`acquire`](Self::acquire).
    pub async fn lock(&self, key: impl Into<LockKey>) -> Result<LockGuard, LockError> {
        self.acquire(key, &LockOptions::new()).await
    }

    /// Acquires a lock with the manager's default options, or returns `None` if it is held.
    ///
    /// # Errors
    /// The same as [`try_acquire`](Self::try_acquire).
    ///
    /// # Cancel safety
    /// The same as [`acquire`](Self::acquire).
    pub async fn try_lock(&self, key: impl Into<LockKey>) -> Result<Option<LockGuard>, LockError> {
        self.try_acquire(key, &LockOptions::new()).await
    }

    /// Acquires a lock, and waits for another holder for as long as the options say.
    ///
    /// # Errors
    /// [`LockError::Contended`] if another holder had it all that time; [`LockError::Backend`] if
    /// the server could not be asked; [`LockError::Nested`] if an enclosing body of this task
    /// holds it; [`LockError::InvalidOption`] and [`LockError::InvalidKey`];
    /// [`LockError::ShutDown`].
    ///
    /// It ends within the timeout, or within one attempt (1 s, at most half of the lease) if that
    /// is longer, also when the server is dead or silent.
    ///
    /// # Cancel safety
    /// Dropped at any point, it leaves no lock behind: what a request may have acquired whose
    /// answer was not seen is given back in the background.
    pub async fn acquire(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<LockGuard, LockError> {
        LockGuard::new(acquire::acquire(&self.core, key.into(), options, true).await?)
    }

    /// Acquires a lock without a fencing number: a free lock costs one plain command then, as with
    /// `SET key token NX PX`. For work that writes nowhere where a number is looked at.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory();
    /// let guard = locks.acquire_unfenced("report", &LockOptions::new()).await?;
    /// guard.release().await?;
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire).
    ///
    /// # Cancel safety
    /// That of [`acquire`](Self::acquire).
    pub async fn acquire_unfenced(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<UnfencedGuard, LockError> {
        acquire::acquire(&self.core, key.into(), options, false).await
    }

    /// Acquires a lock without waiting; `None` if it is held.
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire), without contention.
    ///
    /// # Cancel safety
    /// That of [`acquire`](Self::acquire).
    pub async fn try_acquire(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<Option<LockGuard>, LockError> {
        match self.acquire(key, &options.timeout(Duration::ZERO)).await {
            Ok(guard) => Ok(Some(guard)),
            Err(error) if error.is_contended() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Acquires several locks: all of them, or none. For work that changes several things at once, such as a transfer between
    /// two accounts.
    ///
    /// Calls with common keys take turns. They never deadlock, in whichever order each call names its keys. If all locks are
    /// free, it costs one round trip, and each lock that is taken costs another one and the wait. The locks before a
    /// taken one, in the order of their keys, are held meanwhile, so keep the sets and the timeout small.
    ///
    /// All locks have one set of options: those of the prefix of the least key, in text order. `timeout` bounds the wait for
    /// all locks together; the last requests may add two attempts (1 s each). `expire`, `max_hold` and `hold_at_least` count
    /// from the moment at which the set is complete: after a wait, one more round trip extends the earlier leases.
    ///
    /// Behind a sharding proxy, and on a cluster unless the keys share a hash tag, each lock takes a round trip.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockKey, LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory();
    /// let accounts = [9, 4].map(|id| LockKey::new("account").part(id));
    /// let held = locks.acquire_all(accounts, &LockOptions::new()).await?;
    /// assert!(held.guard("account:4").is_some());
    /// held.release().await?;
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire), and [`LockError::InvalidSet`] unless there are from 1 to 1000 different keys.
    ///
    /// # Cancel safety
    /// That of [`acquire`](Self::acquire), for each lock.
    pub async fn acquire_all<K: Into<LockKey>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: &LockOptions,
    ) -> Result<LockSet, LockError> {
        let keys = keys.into_iter().map(Into::into).collect();
        // Boxed, since a lock must not make its user's own future large.
        Box::pin(lock_set::acquire_all(&self.core, keys, options)).await
    }

    /// Runs a body while holding a lock. It is what the attribute does. The body's own `Result` comes
    /// inside of that of the lock.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockGuard, LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory();
    /// let body = async |lock: &LockGuard| lock.token();
    /// let token = locks.run("job", &LockOptions::new(), body).await?;
    /// assert!(token.as_i64() > 0);
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire), and [`LockError::Lost`] if the lease is lost while the
    /// body runs (unless [`OnLost::Finish`](crate::OnLost::Finish)). A release that fails never
    /// takes the place of the body's value.
    ///
    /// # Cancel safety
    /// Dropped at any point, the body is dropped, and then the lock is released in the background.
    pub async fn run<T>(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
        body: impl AsyncFnOnce(&LockGuard) -> T,
    ) -> Result<T, LockError> {
        let guard = self.acquire(key, options).await?;
        let outcome = guard.hold(pin!(body(&guard))).await;
        UnfencedGuard::from(guard).finish().await;
        outcome
    }

    /// This manager for threads that run no async code: its calls block. See [`BlockingLockManager`].
    ///
    /// ```
    /// use cache_lock::{LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory().blocking();
    /// let value = locks.run("job", &LockOptions::new(), |_| 7)?;
    /// assert_eq!(value, 7);
    /// # Ok::<(), cache_lock::LockError>(())
    /// ```
    #[must_use]
    pub fn blocking(&self) -> BlockingLockManager {
        BlockingLockManager::new(self.clone())
    }

    /// Panics unless the caller runs in a body that holds the lock: one under the attribute or [`run`](Self::run), in the
    /// same task. For functions that rely on a lock of their callers. Under the attribute, the manager is
    /// [`LockManager::current`]. A guard alone does not count.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockManager, LockOptions};
    ///
    /// async fn move_stock(locks: &LockManager, item: u64) {
    ///     locks.assert_held(format!("item:{item}"));
    ///     // ..
    /// }
    ///
    /// let locks = LockManager::in_memory();
    /// locks.run("item:7", &LockOptions::new(), async |_| move_stock(&locks, 7).await).await?;
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Panics
    /// If no enclosing body holds the lock, or its lease is over.
    #[track_caller]
    pub fn assert_held(&self, key: impl Into<LockKey>) {
        let key = key.into();
        let enclosing = scope::enclosing();
        let held = scope::enclosing_on(enclosing.as_ref(), self.core.id, &key);
        let is_held = held.is_some_and(|lease| lease.is_valid(Instant::now()));
        assert!(
            is_held,
            "lock `{key}` is not held by an enclosing body of this task; call this function inside of \
             `LockManager::run`, or of a function under `#[cache_lock]`"
        );
    }

    /// Sees that the server answers, for a program's health checks. One round trip, which touches no
    /// record, over the connection that the caller's locks use; it ends after one attempt (1 s).
    ///
    /// An answer does not say that a lock can be written: a replica gives one, too, and so does a server
    /// that is full.
    ///
    /// # Errors
    /// [`LockError::Ping`] if the server does not answer, and [`LockError::ShutDown`].
    ///
    /// # Cancel safety
    /// Nothing is left behind.
    pub async fn ping(&self) -> Result<(), LockError> {
        let Core { store, attempt_timeout, .. } = &*self.core;
        if self.core.is_closed() {
            return Err(LockError::ShutDown);
        }
        let error = |source| LockError::ping(store.server(), source);
        self.core.start().map_err(error)?;
        let give_up = Instant::now() + *attempt_timeout;
        // The extension of no lease at all: a script that every user of locks may run.
        store.extend(&[], give_up, |_| (), give_up).await.map(drop).map_err(error)
    }

    /// Ends the manager. Later acquisitions fail ([`LockError::ShutDown`]), `local` flights end, and each holder sees its
    /// lease as lost ([`LostReason::ShutDown`](crate::LostReason::ShutDown)). Holders have one attempt (1 s) to let go;
    /// then the locks of remaining guards are released. The call waits for acquisitions and releases that are under way.
    /// It returns after three attempts (3 s) at most, also when the server is silent.
    ///
    /// A body that cannot be stopped keeps its lock, with renewal, until it ends, also after this call has returned: one
    /// with [`OnLost::Finish`](crate::OnLost::Finish), a plain `fn`, or one that blocks its thread. Wait for such bodies
    /// before the program ends. [`hold_at_least`](LockOptions::hold_at_least) applies as after any other section.
    ///
    /// Call it before the program ends: otherwise the last locks outlive it, for a lease.
    ///
    /// # Cancel safety
    /// Steps already started continue in the background; call it again to wait for them.
    pub async fn shutdown(&self) {
        let Core { renewer, queues, driver, attempt_timeout, .. } = &*self.core;
        self.core.close();
        if driver.check_process().is_err() {
            return; // What is held is the parent's.
        }
        queues.close();
        renewer.close();
        self.core.flights.close();
        // On the driver, as this future may be dropped: a guard would be renewed for ever.
        let core = Arc::clone(&self.core);
        driver.spawn(async move { core.release_stopped().await });
        driver.within(Instant::now() + *attempt_timeout * 3, driver.idle()).await;
    }

    /// What the manager has done since it was made, for a program's metrics.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory();
    /// locks.run("job", &LockOptions::new(), async |_| ()).await?;
    /// assert_eq!(locks.stats().acquired, 1);
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    #[must_use]
    pub fn stats(&self) -> LockStats {
        self.core.counts.stats()
    }

    /// What the manager has in hand; all zero but the connections when nothing is held or waited
    /// for. For tests of this project.
    #[doc(hidden)]
    #[must_use]
    pub fn in_hand(&self) -> InHand {
        let Core { queues, renewer, driver, .. } = &*self.core;
        InHand {
            keys: queues.len(),
            leases: renewer.len(),
            flights: self.core.flights.len(),
            tasks: driver.tasks(),
            timers: driver.timers(),
            connections: self.core.store.connections(),
        }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }
}

impl From<Arc<Core>> for LockManager {
    fn from(core: Arc<Core>) -> Self {
        Self { core }
    }
}

impl fmt::Debug for LockManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockManager")
            .field("store", &self.core.store)
            .field("timeout", &self.core.defaults.timeout)
            .field("expire", &self.core.defaults.expire)
            .finish_non_exhaustive()
    }
}
