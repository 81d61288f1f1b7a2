//! The store that a test runs on, common lock options, and macros that run a test on each store.

use std::time::{Duration, Instant};

use cache_lock::{
    BackendErrorKind, LockError, LockGuard, LockManager, LockManagerBuilder, LockOptions,
    LostReason, MemoryStore, ReleaseOutcome,
};
use test_support::{Cluster, LONG_LEASE, RedisServer, quorum_url, simulation};

/// A private server, cluster, quorum or memory store.
pub(crate) enum TestStore {
    Memory(MemoryStore),
    Redis(RedisServer),
    Cluster(Cluster),
    Quorum(Box<[RedisServer; 3]>),
}

impl TestStore {
    pub(crate) fn memory() -> Self {
        Self::Memory(MemoryStore::new())
    }

    pub(crate) fn redis() -> Self {
        Self::Redis(RedisServer::start())
    }

    pub(crate) fn cluster() -> Self {
        Self::Cluster(Cluster::from_stock())
    }

    pub(crate) fn quorum() -> Self {
        Self::Quorum(Box::new([(); 3].map(|()| RedisServer::start())))
    }

    pub(crate) fn is_quorum(&self) -> bool {
        matches!(self, Self::Quorum(_))
    }

    pub(crate) fn is_in_memory(&self) -> bool {
        matches!(self, Self::Memory(_))
    }

    /// A manager whose default lease outlasts the test.
    pub(crate) async fn manager(&self) -> LockManager {
        self.build(LockManager::builder().expire(LONG_LEASE)).await
    }

    pub(crate) async fn build(&self, builder: LockManagerBuilder) -> LockManager {
        match self {
            Self::Memory(store) => builder.in_memory(store.clone()),
            Self::Redis(server) => builder.connect(&server.url()).await,
            Self::Cluster(cluster) => builder.connect(&cluster.url()).await,
            Self::Quorum(servers) => builder.connect(&url_of(&**servers)).await,
        }
        .expect("the store is there")
    }

    /// A manager that has no connection yet.
    pub(crate) fn cold_manager(&self, builder: LockManagerBuilder) -> LockManager {
        match self {
            Self::Memory(store) => builder.in_memory(store.clone()),
            Self::Redis(server) => builder.connect_lazy(&server.url()),
            Self::Cluster(cluster) => builder.connect_lazy(&cluster.url()),
            Self::Quorum(servers) => builder.connect_lazy(&url_of(&**servers)),
        }
        .expect("the settings are valid")
    }

    pub(crate) fn server(&self) -> Option<&RedisServer> {
        match self {
            Self::Memory(_) | Self::Cluster(_) | Self::Quorum(_) => None,
            Self::Redis(server) => Some(server),
        }
    }

    /// The connections that a manager has beside those to a key's server. On a cluster, one leads
    /// to the URL's node and one may be checking the URL. A quorum has two further servers.
    pub(crate) fn other_connections(&self) -> usize {
        if matches!(self, Self::Cluster(_) | Self::Quorum(_)) { 2 } else { 0 }
    }

    /// The number of lock records.
    pub(crate) fn records(&self) -> usize {
        match self {
            Self::Memory(store) => store.len(),
            Self::Redis(server) => records(server),
            Self::Cluster(cluster) => cluster.nodes().iter().map(records).sum(),
            Self::Quorum(servers) => records_of_quorum(servers),
        }
    }
}

/// The number of lock records on a server: all keys except the fences.
pub(crate) fn records(server: &RedisServer) -> usize {
    const COUNT: &str = "local records = 0 \
        for _, key in ipairs(redis.call('KEYS', '*')) do \
        if not key:find(':fence$') then records = records + 1 end end return records";
    server.cli(&["EVAL", COUNT, "0"]).parse().expect("it is a number")
}

/// The claims and leases that expired on the server.
pub(crate) fn expired(server: &RedisServer) -> u64 {
    // The server finds an expired key when it is accessed, or else at some point in real time.
    server.cli(&["SCAN", "0", "COUNT", "1000000"]);

    let stats = server.cli(&["INFO", "stats"]);
    let expired = stats.lines().find_map(|line| line.strip_prefix("expired_keys:"));
    expired.and_then(|text| text.trim().parse().ok()).expect("it is there")
}

/// The most records that any server has. A caller waits only for a majority, so the third server
/// gets time to catch up. A simulation stands still meanwhile, so its test has to wait instead.
fn records_of_quorum(servers: &[RedisServer; 3]) -> usize {
    let start = Instant::now();
    loop {
        let mut counts = servers.each_ref().map(records);
        counts.sort_unstable();
        if counts[1] == counts[2] || simulation::is_on() || start.elapsed() > Duration::from_secs(5)
        {
            return counts[2];
        }
    }
}

/// The URL of a quorum that does not wait after a restart, and so allows any lease.
pub(crate) fn url_of(servers: &[RedisServer]) -> String {
    quorum_url(servers.iter().map(RedisServer::port), "0")
}

/// A long timeout, and a lease that outlasts it.
pub(crate) const PATIENT: LockOptions =
    LockOptions::new().timeout(Duration::from_mins(1)).expire(LONG_LEASE);

/// A lease of an hour, and a timeout that ends before [`guarded`] reports a hang.
pub(crate) const LONG: LockOptions =
    LockOptions::new().expire(Duration::from_hours(1)).timeout(Duration::from_secs(50));

/// Tries once, and its lease outlasts the test.
pub(crate) const ONCE: LockOptions = PATIENT.timeout(Duration::ZERO);

/// A lease that soon expires. An attempt takes at most half of it, which has to be enough on a busy
/// machine.
pub(crate) const SHORT: Duration = Duration::from_millis(600);
pub(crate) const SHORT_LEASE: LockOptions = PATIENT.expire(SHORT).renew(false);

/// The reason for the loss, if the error reports a lost lock.
pub(crate) fn loss(error: &LockError) -> Option<LostReason> {
    match error {
        LockError::Lost { reason, .. } => Some(*reason),
        _ => None,
    }
}

/// Releases a lock, and asserts that it was held until the release.
///
/// On the wall clock, a busy machine may delay the reply by more than an attempt. The release then
/// continues in the background.
pub(crate) async fn release(guard: LockGuard) {
    let key = guard.key().clone();

    match guard.release().await {
        Ok(ReleaseOutcome::Released) => {}
        Err(LockError::Backend { source, .. })
            if source.kind() == BackendErrorKind::Timeout && !simulation::is_on() => {}
        other => panic!("release of `{key}`: {other:?}"),
    }
}

/// Releases a lock during a fault, which may have removed the record or may delay the reply. It
/// accepts any outcome and any retryable error, so it proves nothing about the release.
pub(crate) async fn release_best_effort(guard: LockGuard) {
    if let Err(error) = guard.release().await {
        assert!(error.is_retryable(), "{error}");
    }
}

/// Turns a hang into a failure; far longer than any test takes on a busy machine.
pub(crate) async fn guarded<F: Future>(test: F) -> F::Output {
    tokio::time::timeout(Duration::from_mins(1), test).await.expect("the test does not hang")
}

/// Keeps an item if the tests of that store are selected.
macro_rules! if_selected {
    (cluster: $item:item) => {
        #[cfg(feature = "cluster")]
        $item
    };
    (quorum: $item:item) => {
        #[cfg(feature = "quorum")]
        $item
    };
    ($store:ident: $item:item) => {
        $item
    };
}
pub(crate) use if_selected;

/// Makes a module with a test of each function, on the store of that name: `async fn(TestStore)`.
///
/// In all these macros, the attributes before a function's name apply to its tests.
macro_rules! on_store {
    ($store:ident: $($(#[$mark:meta])* $test:ident),+ $(,)?) => {
        crate::common::store::if_selected! { $store: mod $store {
            $($(#[$mark])*
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $test() {
                use crate::common::store::{TestStore, guarded};
                guarded(super::$test(TestStore::$store())).await;
            })+
        }}
    };
}
pub(crate) use on_store;

/// Makes a test of each function, for each store: `async fn(TestStore)`. The functions after
/// `with_requests:` are left out in memory, where no request is ever in flight. Those after
/// `without_quorum:` need a feature that a quorum lacks.
macro_rules! on_each_store {
    (
        $($(#[$t:meta])* $test:ident),+ $(,)?
        $(; with_requests: $($(#[$r:meta])* $remote:ident),+ $(,)?)?
        $(; without_quorum: $($(#[$o:meta])* $other:ident),+ $(,)?)?
    ) => {
        crate::common::store::on_each_store_but_quorum! {
            $($(#[$t])* $test,)+ $($($(#[$o])* $other,)+)?
            $(; with_requests: $($(#[$r])* $remote),+)?
        }
        crate::common::store::on_store!(quorum: $($(#[$t])* $test,)+ $($($(#[$r])* $remote,)+)?);
    };
}
pub(crate) use on_each_store;

/// Like `on_each_store!`, for the tests of a feature that a quorum lacks.
macro_rules! on_each_store_but_quorum {
    (
        $($(#[$t:meta])* $test:ident),+ $(,)?
        $(; with_requests: $($(#[$r:meta])* $remote:ident),+ $(,)?)?
    ) => {
        crate::common::store::on_store!(memory: $($(#[$t])* $test),+);
        crate::common::store::on_store!(redis: $($(#[$t])* $test,)+ $($($(#[$r])* $remote,)+)?);
        crate::common::store::on_store!(cluster: $($(#[$t])* $test,)+ $($($(#[$r])* $remote,)+)?);
    };
}
pub(crate) use on_each_store_but_quorum;

/// Makes a test of each function, for each store: `fn(TestStore)`.
macro_rules! on_each_store_outside_of_tokio {
    (@ $store:ident: $($(#[$mark:meta])* $test:ident,)+) => {
        crate::common::store::if_selected! { $store: mod $store {
            $($(#[$mark])*
            #[test]
            fn $test() {
                super::$test(crate::common::store::TestStore::$store());
            })+
        }}
    };
    (
        $($(#[$t:meta])* $test:ident),+ $(,)?
        $(; without_quorum: $($(#[$o:meta])* $other:ident),+ $(,)?)?
    ) => {
        on_each_store_outside_of_tokio!(@ memory: $($(#[$t])* $test,)+ $($($(#[$o])* $other,)+)?);
        on_each_store_outside_of_tokio!(@ redis: $($(#[$t])* $test,)+ $($($(#[$o])* $other,)+)?);
        on_each_store_outside_of_tokio!(@ cluster: $($(#[$t])* $test,)+ $($($(#[$o])* $other,)+)?);
        on_each_store_outside_of_tokio!(@ quorum: $($(#[$t])* $test,)+);
    };
}
pub(crate) use on_each_store_outside_of_tokio;
