//! Builds a manager on Redis.

use std::{sync::Arc, time::Duration};

use super::{DEFAULT_EXPIRE, LockManager, LockManagerBuilder};
use crate::{
    driver::Driver,
    engine::manager_core::Core,
    redis::{Deployment, QuorumStore, RedisSettings, RedisStore, Servers, Target},
    types::{
        error::{BackendError, LockError},
        options::{MAX_EXPIRE, MIN_EXPIRE},
        owner::TokenSource,
    },
    util::clock::Instant,
};

impl LockManagerBuilder {
    /// Builds a manager and connects to a Redis server, like [`LockManager::connect`].
    ///
    /// # Errors
    /// The same as [`LockManager::connect`], [`LockError::InvalidOption`] if a setting is out of
    /// range, and [`LockError::InvalidName`].
    ///
    /// # Cancel safety
    /// Cancelling leaves nothing behind.
    pub async fn connect(self, url: &str) -> Result<LockManager, LockError> {
        self.connect_checked(Target::Url(url)).await
    }

    /// Like [`connect`](Self::connect), with the address, credentials and database of a redis-rs
    /// 1.x client.
    ///
    /// The manager opens its own connections, and prefers RESP3 whatever the client uses. It cannot
    /// read the client's certificates, so pass those to `LockManagerBuilder::tls`. The client also
    /// drops the parameters of its URL, so **behind a sharding proxy, call
    /// [`sharded`](Self::sharded)**.
    ///
    /// ```no_run
    /// # async fn main_(client: redis::Client) -> Result<(), cache_lock::LockError> {
    /// use cache_lock::LockManager;
    ///
    /// let locks = LockManager::builder().connect_to(client.get_connection_info()).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// Cancelling leaves nothing behind.
    pub async fn connect_to(
        self,
        server: &redis::ConnectionInfo,
    ) -> Result<LockManager, LockError> {
        self.connect_checked(Target::Info(server)).await
    }

    /// Builds a manager that locks on a majority of independent servers (Redlock), and connects to
    /// them.
    ///
    /// Each URL may have its own credentials. If all have the same, you can also pass
    /// `redis-quorum://a?node=b&node=c` to [`connect`](Self::connect). A quorum has only exclusive
    /// locks, and its leases are limited by [`restart_wait`](Self::restart_wait). See
    /// `docs/redis/quorum.md`.
    ///
    /// ```no_run
    /// # async fn main_() -> Result<(), cache_lock::LockError> {
    /// use cache_lock::LockManager;
    ///
    /// let servers = ["redis://a", "redis://b", "redis://c"];
    /// let locks = LockManager::builder().connect_quorum(servers).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as [`connect`](Self::connect). [`LockError::Connect`] also reports that no majority
    /// can be reached, that a server is a cluster node, or that two URLs lead to the same server.
    ///
    /// # Cancel safety
    /// Cancelling leaves nothing behind.
    pub async fn connect_quorum(
        self,
        urls: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<LockManager, LockError> {
        let urls = Vec::from_iter(urls.into_iter().map(|url| url.as_ref().to_owned()));
        self.connect_checked(Target::Quorum(&urls)).await
    }

    /// Builds a manager that connects on its first acquisition.
    ///
    /// Use it in programs that may start before their server. If the first connection finds a server
    /// that [evicts](Self::allow_eviction), all requests fail with the error of `connect`, until the
    /// server is corrected.
    ///
    /// # Errors
    /// [`LockError::Connect`] if the URL is invalid, [`LockError::InvalidOption`] if a setting is
    /// out of range, and [`LockError::InvalidName`].
    pub fn connect_lazy(self, url: &str) -> Result<LockManager, LockError> {
        Ok(LockManager { core: Arc::new(self.build_on_redis(Target::Url(url))?) })
    }

    async fn connect_checked(mut self, target: Target<'_>) -> Result<LockManager, LockError> {
        let give_up = Instant::now() + self.redis.connect_timeout;
        let attempt = self.attempt_timeout;
        let allows_eviction = self.allows_eviction(target)?;

        // This call checks all servers at once. One that joins a cluster later only causes a warning.
        self.redis.is_checked_by_connect = true;
        let core = Arc::new(self.build_on_redis(target)?);

        let error = |error| LockError::connect(&core.backend.name, error);
        core.start().map_err(error)?;
        if let Some(servers) = &core.servers {
            servers.check(give_up).await.map_err(error)?;
            if !allows_eviction {
                // A silent node of a cluster must not hold up the start for long.
                let give_up = give_up.min(Instant::now() + attempt);
                servers.check_eviction(give_up).await.map_err(error)?;
            }
        }

        Ok(LockManager { core })
    }

    fn allows_eviction(&self, target: Target<'_>) -> Result<bool, LockError> {
        let in_url =
            target.allows_eviction().map_err(|error| LockError::connect("Redis", error))?;
        Ok(in_url || self.redis.allows_eviction)
    }

    fn build_on_redis(mut self, target: Target<'_>) -> Result<Core, LockError> {
        let settings = RedisSettings {
            attempt: self.attempt_timeout,
            allows_eviction: self.allows_eviction(target)?,
            namespace: self.namespace.clone(),
            ..self.redis.clone()
        };
        let servers =
            target.parse(&settings).map_err(|error| LockError::connect("Redis", error))?;
        if let Servers::Quorum(quorum) = &servers {
            self.fit_to_quorum(quorum.restart_wait)?;
        }

        let driver = Arc::new(Driver::new());
        if let Err(advice) = driver.host.check_server() {
            return Err(LockError::connect("Redis", BackendError::configuration(advice)));
        }

        let tokens = Arc::new(TokenSource::new().with_label(self.label.clone()));
        let servers: Arc<dyn Deployment> = {
            let driver = Arc::clone(&driver);
            let tokens = Arc::clone(&tokens);
            match servers {
                Servers::Single(parsed) => {
                    Arc::new(RedisStore::new(*parsed, settings, driver, tokens))
                }
                Servers::Quorum(quorum) => {
                    Arc::new(QuorumStore::new(quorum, settings, driver, tokens))
                }
            }
        };

        let backend = Arc::clone(&servers).into_backend();
        self.check(&backend.capabilities)?;

        let mut core = self.build(backend, driver, tokens);
        core.servers = Some(servers);
        Ok(core)
    }

    /// Checks `restart_wait`, and shortens the default lease to it.
    fn fit_to_quorum(&mut self, restart_wait: Duration) -> Result<(), LockError> {
        if (MIN_EXPIRE..=MAX_EXPIRE).contains(&restart_wait) {
            self.expire.get_or_insert(DEFAULT_EXPIRE.min(restart_wait));
        } else if !restart_wait.is_zero() {
            let limit = "it must be 0, or from 100ms to 24h like a lease";
            return Err(LockError::invalid_option("restart_wait", restart_wait, limit));
        }
        Ok(())
    }
}
