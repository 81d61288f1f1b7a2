//! The locks that are compared, behind one interface.

mod async_redis_lock;
mod cache_lock;
mod direct_grant;
mod distributed_lock;
mod raw;
mod redis_lock;
mod rslock;
mod strategy;

use std::{sync::Arc, time::Duration};

use redis::{
    AsyncConnectionConfig, Client, ProtocolVersion, cluster::ClusterClient,
    cluster_async::ClusterConnection, io::tcp::TcpSettings,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

pub(crate) use self::raw::{FOREIGN_RELEASE_RUNS, Foreign};
pub(crate) use self::strategy::Strategy;
use crate::{
    Error,
    section::{Body, Interval},
};

/// The lease length of every implementation that can configure it.
pub(crate) const EXPIRE: Duration = Duration::from_secs(10);
/// The wait timeout of every implementation that can configure it.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// The polling interval in ms for quick runs, and for workloads in which trying every interval
/// would take too long.
pub(crate) const RETRY: u64 = 5;

/// A lock implementation and its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// The baseline: `SET NX PX`, and a compare-and-delete script.
    Raw { retry_ms: u64 },
    /// Like `Raw`, but with Nagle's algorithm on, which is the default of redis-rs.
    RawNagle,
    /// Like `Raw`, but acquires with a script that also returns a fencing token.
    RawFenced,
    /// The baseline for a hand-off: the release pushes a grant to the next waiter. `raise` makes
    /// that waiter extend the lease before its section.
    DirectGrant { raise: bool },
    /// This crate, on Redis.
    CacheLock { background: bool },
    /// This crate, on Redis, without a fencing token.
    Unfenced,
    /// This crate, on a Redis server that it finds through a sentinel.
    BehindSentinel,
    /// This crate, on Redis, with leases that are retained.
    Retained,
    /// This crate, on Redis, with `fair`. Only `section_with_timeout` sets the option.
    FairLock,
    /// The baseline for eight locks. One script acquires all or none, each with a fencing token,
    /// and another releases them.
    RawSet,
    /// This crate, on Redis, eight locks at once.
    Set,
    /// This crate, in memory.
    InMemory,
    /// Another crate.
    Peer(Peer, Tuning),
    /// A lock on a Redis Cluster.
    OnCluster(Clustered),
    /// A lock on a majority of three servers.
    OnQuorum(Voter),
    /// tokio's semaphore, as a baseline without network round trips.
    LocalSemaphore,
    /// A strategy for the sale on MongoDB, with or without a lock.
    Sale(Strategy),
}

/// How a caller holds a key that others share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    Reader,
    /// A reader for which only errors are recorded.
    SteadyReader,
    /// Pauses before each request, so that the readers can acquire the lock again.
    Writer,
    Permit,
    /// Waits at most 2 s for a permit. A timeout counts as an empty section.
    PermitWithTimeout,
}

const PERMITS: usize = 8;

/// The locks that run on a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Clustered {
    /// [`Kind::Raw`] over the cluster client of redis-rs.
    Raw,
    CacheLock,
    Unfenced,
    Rslock,
}

/// The locks that run on a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Voter {
    Rslock,
    Fenced,
    Unfenced,
    /// `Fenced`, while one server is stopped with SIGSTOP.
    BesideStopped,
}

/// The other crates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Peer {
    Rslock,
    RedisLock,
    AsyncRedisLock,
    DistributedLock,
}

/// How a peer is configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Tuning {
    /// No option is set, as in the first example of the crate's documentation.
    Defaults,
    /// The retry interval in ms. The lease and the timeout are the same as for the other
    /// implementations.
    Retry(u64),
}

impl Peer {
    pub(crate) const ALL: [Self; 4] =
        [Self::Rslock, Self::RedisLock, Self::AsyncRedisLock, Self::DistributedLock];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rslock => "rslock",
            Self::RedisLock => "redis-lock",
            Self::AsyncRedisLock => "async-redis-lock",
            Self::DistributedLock => "distributed-lock",
        }
    }
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Raw { .. } => "raw SET + EVALSHA",
            Self::RawNagle => "raw SET + EVALSHA, Nagle",
            Self::RawFenced => "raw, fenced",
            Self::LocalSemaphore => "tokio semaphore, one process",
            Self::DirectGrant { raise: true } => "raw direct grant",
            Self::DirectGrant { raise: false } => "raw direct grant, unsafe",
            Self::CacheLock { background: false } => "cache-lock",
            Self::CacheLock { background: true } => "cache-lock, background release",
            Self::Unfenced => "cache-lock, unfenced",
            Self::BehindSentinel => "cache-lock, behind a sentinel",
            Self::Retained => "cache-lock, retained",
            Self::FairLock => "cache-lock, fair",
            Self::RawSet => "raw, eight locks",
            Self::Set => "cache-lock, acquire_all",
            Self::InMemory => "cache-lock, in memory",
            Self::Peer(peer, _) => peer.name(),
            Self::OnCluster(Clustered::Raw) => "raw SET + EVALSHA, cluster",
            Self::OnCluster(Clustered::CacheLock) => "cache-lock, cluster",
            Self::OnCluster(Clustered::Unfenced) => "cache-lock, unfenced, cluster",
            Self::OnCluster(Clustered::Rslock) => "rslock, cluster",
            Self::OnQuorum(Voter::Rslock) => "rslock, quorum",
            Self::OnQuorum(Voter::Fenced) => "cache-lock, quorum",
            Self::OnQuorum(Voter::Unfenced) => "cache-lock, unfenced, quorum",
            Self::OnQuorum(Voter::BesideStopped) => "cache-lock, quorum, one server stopped",
            Self::Sale(strategy) => strategy.name(),
        }
    }

    pub(crate) fn settings(self) -> String {
        match self {
            Self::Raw { retry_ms } | Self::Peer(_, Tuning::Retry(retry_ms)) => {
                format!("retry {retry_ms} ms")
            }
            Self::Peer(_, Tuning::Defaults) => "defaults".to_owned(),
            Self::RawNagle
            | Self::RawFenced
            | Self::DirectGrant { .. }
            | Self::CacheLock { .. }
            | Self::Unfenced
            | Self::BehindSentinel
            | Self::Retained
            | Self::FairLock
            | Self::RawSet
            | Self::Set
            | Self::OnCluster(_)
            | Self::OnQuorum(_)
            | Self::LocalSemaphore
            | Self::Sale(_)
            | Self::InMemory => String::new(),
        }
    }

    pub(crate) fn is_peer(self) -> bool {
        matches!(self, Self::Peer(..))
    }

    /// The Redis key of the lock with this name.
    pub(crate) fn record(self, name: &str) -> String {
        match self {
            Self::Peer(Peer::RedisLock, _) => format!("redlock:{name}"),
            Self::Peer(Peer::DistributedLock, _) => format!("distributed-lock:{name}"),
            Self::CacheLock { .. } | Self::Unfenced | Self::Retained | Self::FairLock => {
                format!("{}:{name}", crate::NAMESPACE)
            }
            _ => name.to_owned(),
        }
    }

    /// Whether the client sends a plain `SET` to acquire. Redis counts the `SET` commands of
    /// clients and scripts together. Only `fleet` uses both, so its count is too high by one for
    /// each group.
    pub(crate) fn sends_set(self) -> bool {
        match self {
            Self::Raw { .. } | Self::RawNagle | Self::Unfenced => true,
            Self::Peer(peer, _) => peer != Peer::AsyncRedisLock,
            Self::OnQuorum(voter) => voter == Voter::Rslock,
            Self::OnCluster(lock) => lock != Clustered::CacheLock,
            Self::RawFenced
            | Self::DirectGrant { .. }
            | Self::CacheLock { .. }
            | Self::BehindSentinel
            | Self::Retained
            | Self::FairLock
            | Self::RawSet
            | Self::Set
            | Self::LocalSemaphore
            | Self::Sale(_)
            | Self::InMemory => false,
        }
    }
}

/// The number of locks in a set.
const SET: u32 = 8;

/// The name of the lock `key` in a run. Names differ between runs, so that runs do not affect each
/// other.
pub(crate) fn name(run: u64, key: u32) -> String {
    format!("bench:{}", part(run, key))
}

fn part(run: u64, key: u32) -> String {
    format!("{run}-{key}")
}

/// A lock that is connected to its server. Clones share the connection.
#[derive(Clone)]
pub(crate) enum Implementation {
    Raw(raw::Raw),
    RawOnCluster(raw::Raw<ClusterConnection>),
    RawFenced(raw::Raw),
    RawSet(raw::Raw),
    DirectGrant(direct_grant::DirectGrant),
    CacheLock(cache_lock::CacheLock),
    Unfenced(cache_lock::CacheLock),
    Set(cache_lock::CacheLock),
    LocalSemaphore(Arc<Semaphore>),
    Rslock(rslock::Rslock),
    RedisLock(redis_lock::RedisLock),
    AsyncRedisLock(Arc<async_redis_lock::AsyncRedisLock>),
    DistributedLock(distributed_lock::DistributedLock),
}

impl Implementation {
    /// Connects to the server. For a quorum, `url` lists the servers' URLs, separated by spaces.
    pub(crate) async fn connect(kind: Kind, url: &str) -> Result<Self, Error> {
        Ok(match kind {
            Kind::Raw { retry_ms } => Self::Raw(raw::Raw::connect(url, retry_ms).await?),
            Kind::RawNagle => Self::Raw(raw::Raw::over(&Client::open(url)?, RETRY).await?),
            Kind::RawFenced => Self::RawFenced(raw::Raw::connect(url, 1).await?),
            Kind::RawSet => Self::RawSet(raw::Raw::connect(url, 1).await?),
            Kind::Set => Self::Set(cache_lock::CacheLock::connect(url, false).await?),
            Kind::DirectGrant { raise } => {
                Self::DirectGrant(direct_grant::DirectGrant::connect(url, raise).await?)
            }
            Kind::CacheLock { background } => {
                Self::CacheLock(cache_lock::CacheLock::connect(url, background).await?)
            }
            Kind::BehindSentinel | Kind::FairLock | Kind::OnCluster(Clustered::CacheLock) => {
                Self::CacheLock(cache_lock::CacheLock::connect(url, false).await?)
            }
            Kind::Retained => Self::CacheLock(cache_lock::CacheLock::retaining(url).await?),
            Kind::OnCluster(Clustered::Raw) => {
                Self::RawOnCluster(raw::Raw::on_cluster(url, RETRY).await?)
            }
            Kind::OnCluster(Clustered::Rslock) => {
                Self::Rslock(rslock::Rslock::on_cluster(url, RETRY)?)
            }
            Kind::Unfenced | Kind::OnCluster(Clustered::Unfenced) => {
                Self::Unfenced(cache_lock::CacheLock::connect(url, false).await?)
            }
            Kind::OnQuorum(Voter::Rslock) => Self::Rslock(rslock::Rslock::on_quorum(url)?),
            Kind::OnQuorum(Voter::Unfenced) => {
                Self::Unfenced(cache_lock::CacheLock::on_quorum(url).await?)
            }
            Kind::OnQuorum(_) => Self::CacheLock(cache_lock::CacheLock::on_quorum(url).await?),
            Kind::LocalSemaphore => Self::LocalSemaphore(Arc::new(Semaphore::new(PERMITS))),
            Kind::Sale(_) => return Err("a sale has its own task".into()),
            Kind::InMemory => Self::CacheLock(cache_lock::CacheLock::in_memory()),
            Kind::Peer(Peer::Rslock, tuning) => Self::Rslock(rslock::Rslock::new(url, tuning)?),
            Kind::Peer(Peer::RedisLock, tuning) => {
                Self::RedisLock(redis_lock::RedisLock::connect(url, tuning).await?)
            }
            Kind::Peer(Peer::AsyncRedisLock, tuning) => {
                let lock = async_redis_lock::AsyncRedisLock::connect(url, tuning).await?;
                Self::AsyncRedisLock(Arc::new(lock))
            }
            Kind::Peer(Peer::DistributedLock, tuning) => Self::DistributedLock(
                distributed_lock::DistributedLock::connect(url, tuning).await?,
            ),
        })
    }

    /// Acquires the lock `key` of a run, runs the body, and releases.
    pub(crate) async fn section(&self, run: u64, key: u32, body: Body) -> Result<Interval, Error> {
        match self {
            Self::Raw(lock) => lock.section(&name(run, key), body).await,
            Self::RawOnCluster(lock) => lock.section(&name(run, key), body).await,
            Self::RawFenced(lock) => lock.fenced_section(&name(run, key), body).await,
            Self::RawSet(lock) => {
                let names: Vec<_> = (0..SET).map(|lock| name(run, key * SET + lock)).collect();
                lock.set_section(&names, body).await
            }
            Self::Set(lock) => {
                let parts = (0..SET).map(|lock| part(run, key * SET + lock));
                lock.set_section(parts, body).await
            }
            Self::DirectGrant(lock) => lock.section(&name(run, key), body).await,
            Self::CacheLock(lock) => lock.section(part(run, key), body).await,
            Self::Unfenced(lock) => lock.unfenced_section(part(run, key), body).await,
            Self::LocalSemaphore(permits) => {
                let _permit = permits.acquire().await?;
                Ok(body.run().await)
            }
            Self::Rslock(lock) => lock.section(&name(run, key), body).await,
            Self::RedisLock(lock) => lock.section(&name(run, key), body).await,
            Self::AsyncRedisLock(lock) => lock.section(&name(run, key), body).await,
            Self::DistributedLock(lock) => lock.section(&name(run, key), body).await,
        }
    }

    /// Like `section`, on a key that other callers share.
    pub(crate) async fn shared_section(
        &self,
        role: Role,
        run: u64,
        body: Body,
    ) -> Result<Interval, Error> {
        match (self, role) {
            (Self::LocalSemaphore(_), Role::Permit) | (Self::CacheLock(_), Role::Writer) => {
                self.section(run, 0, body).await
            }
            (Self::CacheLock(lock), _) => lock.shared_section(role, part(run, 0), body).await,
            (Self::DistributedLock(lock), Role::Reader) => {
                lock.read_section(&name(run, 0), body).await
            }
            _ => Err("this implementation has no shared locks".into()),
        }
    }

    /// Like `section` on key 0, but fails with [`Refused`](crate::outcome::Refused) after 2 s.
    pub(crate) async fn section_with_timeout(
        &self,
        run: u64,
        fair: bool,
        body: Body,
    ) -> Result<Interval, Error> {
        match self {
            Self::CacheLock(lock) => lock.section_with_timeout(part(run, 0), fair, body).await,
            _ => Err("this implementation has no fair lock".into()),
        }
    }

    /// Acquires a lock and returns its guard. Fails for crates that do not renew leases.
    pub(crate) async fn hold(&self, run: u64, key: u32) -> Result<Held, Error> {
        match self {
            Self::CacheLock(lock) => Ok(Held::Ours(lock.hold(part(run, key)).await?)),
            Self::AsyncRedisLock(lock) => {
                Ok(Held::AsyncRedis(Box::new(lock.hold(&name(run, key)).await?)))
            }
            _ => Err("this implementation does not renew leases".into()),
        }
    }

    /// Waits for background work to finish.
    pub(crate) async fn finish(&self) {
        if let Self::CacheLock(lock) | Self::Unfenced(lock) | Self::Set(lock) = self {
            lock.shutdown().await;
        }
    }
}

/// A lock that is being held.
pub(crate) enum Held {
    Ours(::cache_lock::LockGuard),
    AsyncRedis(Box<::async_redis_lock::Lock>),
}

impl Held {
    pub(crate) fn is_lost(&self) -> bool {
        match self {
            Self::Ours(guard) => guard.is_lost(),
            Self::AsyncRedis(lock) => lock.is_lost(),
        }
    }
}

/// A client with Nagle's algorithm off.
fn client(url: &str) -> Result<Client, Error> {
    let info = Client::open(url)?.get_connection_info().clone();
    Ok(Client::open(info.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?)
}

fn cluster_client(url: &str) -> Result<ClusterClient, Error> {
    let builder = ClusterClient::builder([url]).response_timeout(TIMEOUT);
    Ok(builder.tcp_settings(TcpSettings::default().set_nodelay(true)).build()?)
}

/// A client that receives pushes, which need RESP3.
fn resp3_client(url: &str) -> Result<Client, Error> {
    let info = client(url)?.get_connection_info().clone();
    let redis = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    Ok(Client::open(info.set_redis_settings(redis))?)
}

/// The default response timeout suits applications, but a benchmark must wait for a busy server.
fn long_timeouts() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new().set_response_timeout(Some(TIMEOUT))
}
