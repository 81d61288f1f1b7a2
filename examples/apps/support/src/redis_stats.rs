//! Reads the Redis server's command counters.

use std::time::Duration;

use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;

use crate::{services::Counted, url::ServerUrl};

/// Reads the server's statistics. They include other clients' commands, so they are exact only on a
/// private server.
#[derive(Debug, Clone)]
pub struct RedisStats {
    connection: MultiplexedConnection,
    counted: Counted,
}

impl RedisStats {
    /// Returns `None` if the server denies this user its statistics, or is a cluster. The run then
    /// omits them.
    pub async fn connect(url: &ServerUrl, counted: Counted) -> Option<Self> {
        let client = redis::Client::open(url.secret()).ok()?;
        // INFO is not urgent and competes with the run for the server, so allow it a long timeout.
        let config =
            AsyncConnectionConfig::new().set_response_timeout(Some(Duration::from_secs(5)));
        let connection = client.get_multiplexed_async_connection_with_config(&config).await.ok()?;
        let stats = Self { connection, counted };
        // One node would count only its own share.
        if stats.info("cluster").await.is_some_and(|info| info.contains("cluster_enabled:1")) {
            return None;
        }
        stats.count().await.map(|_| stats)
    }

    /// The server's version.
    pub async fn version(&self) -> Option<String> {
        let info = self.info("server").await?;
        info.lines().find_map(|line| line.strip_prefix("redis_version:")).map(str::to_owned)
    }

    /// How many of the counted commands the server has executed so far.
    pub async fn count(&self) -> Option<u64> {
        let called = |line: &str| called(line, self.counted);
        Some(self.info("commandstats").await?.lines().filter_map(called).sum())
    }

    async fn info(&self, section: &str) -> Option<String> {
        let mut connection = self.connection.clone();
        redis::cmd("INFO").arg(section).query_async(&mut connection).await.ok()
    }
}

/// The calls in a line such as `cmdstat_evalsha:calls=12,usec=345,...`, if its command counts.
fn called(line: &str, counted: Counted) -> Option<u64> {
    let (command, numbers) = line.strip_prefix("cmdstat_")?.split_once(':')?;
    let calls = numbers.split(',').find_map(|number| number.strip_prefix("calls="))?;
    calls.trim().parse().ok().filter(|_| counted.contains(&command))
}

#[cfg(test)]
mod tests {
    use super::called;
    use crate::SENT_FOR_LOCKS;

    #[test]
    fn commands_inside_scripts_do_not_count() {
        let sent = |line| called(line, SENT_FOR_LOCKS);
        assert_eq!(sent("cmdstat_evalsha:calls=12,usec=345,usec_per_call=28.75"), Some(12));
        assert_eq!(sent("cmdstat_eval:calls=1,usec=3"), Some(1));
        assert_eq!(sent("cmdstat_subscribe:calls=4,usec=3"), Some(4));
        assert_eq!(sent("cmdstat_publish:calls=12,usec=34"), None);
        assert_eq!(sent("cmdstat_set:calls=12,usec=34"), None);
        assert_eq!(sent("# Commandstats"), None);
    }
}
