//! The baseline: no fencing token, no renewal, and a fixed retry interval.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use redis::{
    Client, Script,
    aio::{ConnectionLike, MultiplexedConnection},
    cluster_async::ClusterConnection,
};

use super::{EXPIRE, client, cluster_client, long_timeouts};
use crate::{
    Error,
    section::{Body, Interval},
};

const RELEASE: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then \
                       return redis.call('DEL', KEYS[1]) end return 0";

/// Returns the fencing token, or 0 if the lock is held.
const TAKE: &str = "if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then \
                    return redis.call('INCR', KEYS[2]) end return 0";

/// Returns a fencing token for each lock, or nothing if any of them is held.
const TAKE_SET: &str = "local numbers = {} \
                        for i = 1, #KEYS, 2 do if redis.call('EXISTS', KEYS[i]) == 1 then return numbers end end \
                        for i = 1, #KEYS, 2 do redis.call('SET', KEYS[i], ARGV[1], 'PX', ARGV[2]) \
                        numbers[#numbers + 1] = redis.call('INCR', KEYS[i + 1]) end return numbers";
const RELEASE_SET: &str = "for _, key in ipairs(KEYS) do \
                           if redis.call('GET', key) == ARGV[1] then redis.call('DEL', key) end end return 1";

static TAKE_SET_SCRIPT: LazyLock<Script> = LazyLock::new(|| Script::new(TAKE_SET));
static RELEASE_SET_SCRIPT: LazyLock<Script> = LazyLock::new(|| Script::new(RELEASE_SET));
static SCRIPT: LazyLock<Script> = LazyLock::new(|| Script::new(RELEASE));
static TAKE_SCRIPT: LazyLock<Script> = LazyLock::new(|| Script::new(TAKE));
static OWNERS: AtomicU64 = AtomicU64::new(0);

#[derive(Clone)]
pub(crate) struct Raw<C = MultiplexedConnection> {
    connection: C,
    retry: Duration,
}

impl<C: ConnectionLike + Clone> Raw<C> {
    pub(super) async fn section(&self, name: &str, body: Body) -> Result<Interval, Error> {
        let (mut connection, owner) = (self.connection.clone(), owner());
        while !set(&mut connection, name, &owner).await? {
            tokio::time::sleep(self.retry).await;
        }
        let interval = body.run().await;
        release(&mut connection, name, &owner).await?;
        Ok(interval)
    }
}

impl Raw<ClusterConnection> {
    pub(super) async fn on_cluster(url: &str, retry_ms: u64) -> Result<Self, Error> {
        let connection = cluster_client(url)?.get_async_connection().await?;
        Ok(Self { connection, retry: Duration::from_millis(retry_ms) })
    }
}

impl Raw {
    pub(super) async fn connect(url: &str, retry_ms: u64) -> Result<Self, Error> {
        Self::over(&client(url)?, retry_ms).await
    }

    pub(super) async fn over(client: &Client, retry_ms: u64) -> Result<Self, Error> {
        let connection =
            client.get_multiplexed_async_connection_with_config(&long_timeouts()).await?;
        Ok(Self { connection, retry: Duration::from_millis(retry_ms) })
    }

    pub(super) async fn fenced_section(&self, name: &str, body: Body) -> Result<Interval, Error> {
        let (mut connection, owner) = (self.connection.clone(), owner());
        let mut take = TAKE_SCRIPT.key(name);
        take.key(format!("{name}:number")).arg(&owner).arg(EXPIRE.as_millis() as u64);
        while take.invoke_async::<u64>(&mut connection).await? == 0 {
            tokio::time::sleep(self.retry).await;
        }
        let interval = body.run().await;
        release(&mut connection, name, &owner).await?;
        Ok(interval)
    }

    pub(super) async fn set_section(
        &self,
        names: &[String],
        body: Body,
    ) -> Result<Interval, Error> {
        let (mut connection, owner) = (self.connection.clone(), owner());
        let mut take = TAKE_SET_SCRIPT.arg(&owner);
        take.arg(EXPIRE.as_millis() as u64);
        for name in names {
            take.key(name).key(format!("{name}:number"));
        }
        while take.invoke_async::<Vec<u64>>(&mut connection).await?.len() < names.len() {
            tokio::time::sleep(self.retry).await;
        }
        let interval = body.run().await;
        let mut release = RELEASE_SET_SCRIPT.arg(&owner);
        for name in names {
            release.key(name);
        }
        release.invoke_async::<i64>(&mut connection).await?;
        Ok(interval)
    }
}

fn owner() -> String {
    format!("{}-{}", std::process::id(), OWNERS.fetch_add(1, Ordering::Relaxed))
}

async fn set(
    connection: &mut impl ConnectionLike,
    record: &str,
    owner: &str,
) -> Result<bool, Error> {
    let mut set = redis::cmd("SET");
    set.arg(record).arg(owner).arg("NX").arg("PX").arg(EXPIRE.as_millis() as u64);
    Ok(set.query_async::<Option<String>>(connection).await?.is_some())
}

async fn release(
    connection: &mut impl ConnectionLike,
    record: &str,
    owner: &str,
) -> Result<(), Error> {
    SCRIPT.key(record).arg(owner).invoke_async::<i64>(connection).await?;
    Ok(())
}

/// A holder that ignores waiters, like a program that uses another library.
pub(crate) struct Foreign {
    connection: MultiplexedConnection,
    record: String,
    /// How many `SET` commands it has sent.
    pub(crate) sets: u32,
}

/// The number of commands in a release by [`Foreign`]: the script, its `GET` and its `DEL`.
pub(crate) const FOREIGN_RELEASE_RUNS: u64 = 3;

impl Foreign {
    pub(crate) async fn connect(url: &str, record: String) -> Result<Self, Error> {
        let mut connection =
            client(url)?.get_multiplexed_async_connection_with_config(&long_timeouts()).await?;
        // Loads the script.
        release(&mut connection, &record, "nobody").await?;
        Ok(Self { connection, record, sets: 0 })
    }

    pub(crate) async fn section(&mut self, body: Body) -> Result<Interval, Error> {
        loop {
            self.sets += 1;
            if set(&mut self.connection, &self.record, "foreign").await? {
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let interval = body.run().await;
        release(&mut self.connection, &self.record, "foreign").await?;
        Ok(interval)
    }
}
