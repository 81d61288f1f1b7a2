//! Reads the servers of a quorum, from a `redis-quorum://` URL or from one URL for each.

use std::time::Duration;

use super::{
    query::{ALLOW_EVICTION, Query},
    url::{self, Parsed, QUORUM, SERVER_PORT},
    url_errors::{hidden_mistake, unreadable},
};
use crate::{
    redis::node::{address::Address, settings::RedisSettings},
    types::{duration::parse_duration, error::BackendError},
};

/// No lease may be longer than this, so it equals the default `expire`. With less, the default
/// lease would be shorter on a quorum. With more, a restarted server stays out for longer.
const DEFAULT_RESTART_WAIT: Duration = Duration::from_secs(10);

/// The servers of a quorum.
pub(crate) struct QuorumServers {
    pub(crate) addresses: Vec<Address>,
    pub(crate) restart_wait: Duration,
}

impl QuorumServers {
    /// Returns `None` if the URL has another scheme.
    pub(super) fn of_url(
        url: &str,
        settings: &RedisSettings,
    ) -> Option<Result<Self, BackendError>> {
        let written = url::normalized(url);
        let (scheme @ ("redis" | "rediss"), rest) = written.split_once(QUORUM)? else {
            return None;
        };

        Some(Self::parse(&written, &format!("{scheme}://{rest}"), settings))
    }

    fn parse(written: &str, url: &str, settings: &RedisSettings) -> Result<Self, BackendError> {
        let refused = |why| unreadable(written, why);
        if Query::of(url).pairs().any(|(name, value)| name == "node" && value.contains('@')) {
            return Err(refused(
                "its servers share one user and password; for separate ones, use `LockManagerBuilder::connect_quorum`",
            ));
        }

        let host = url.split('?').next().and_then(|address| address.rsplit('@').next());
        if host.is_some_and(|host| host.contains(',')) {
            return Err(refused(
                "name each further server in a parameter, as in `redis-quorum://a?node=b&node=c`",
            ));
        }

        if let Some(why) = hidden_mistake(written) {
            return Err(refused(why));
        }

        let first = url::address(url, url::connection_info(written, url, settings)?, settings)?;

        let mut addresses = vec![first.clone()];
        let mut restart_wait = settings.restart_wait;
        for (name, value) in Query::of(url).pairs() {
            match name {
                "node" => {
                    let (host, port) = url::node(written, value, SERVER_PORT)?;
                    addresses.push(first.at(host, port));
                }
                "restart_wait" => {
                    let wait = parse_duration(value).map_err(|_| {
                        refused("`restart_wait` is 0, or a duration with a unit, such as `30s` or `1m30s`")
                    })?;
                    let earlier = restart_wait.replace(wait);
                    if earlier.is_some_and(|earlier| earlier != wait) {
                        return Err(BackendError::configuration(
                            "`restart_wait` is set twice, with different values; set it only in the URL",
                        ));
                    }
                }
                "protocol" | ALLOW_EVICTION => {}
                // The name may be part of a password, so the error does not show it.
                _ => {
                    return Err(refused(
                        "it has an unknown parameter; the parameters are `node`, `restart_wait`, `protocol` and `allow_eviction`",
                    ));
                }
            }
        }

        Self::new(addresses, restart_wait, settings)
    }

    pub(super) fn of_urls(urls: &[String], settings: &RedisSettings) -> Result<Self, BackendError> {
        let mut addresses = Vec::new();
        for (index, url) in urls.iter().enumerate() {
            // An error never quotes a URL, so only the position shows which one is meant.
            let position = format!("{} of {}", index + 1, urls.len());
            let address = address_of_one(url, settings);
            addresses.push(address.map_err(|error| error.at("URL", &position))?);
        }

        Self::new(addresses, settings.restart_wait, settings)
    }

    fn new(
        addresses: Vec<Address>,
        restart_wait: Option<Duration>,
        settings: &RedisSettings,
    ) -> Result<Self, BackendError> {
        if addresses.len() < 2 {
            return Err(BackendError::configuration(
                "a quorum needs at least two servers, and three to survive a failure; for one server, use its `redis://` URL",
            ));
        }

        for (position, address) in addresses.iter().enumerate() {
            if addresses[..position].contains(address) {
                return Err(BackendError::configuration(&format!(
                    "{} is listed twice; a quorum needs independent servers",
                    address.name()
                )));
            }
        }

        if settings.replicas > 0 {
            return Err(BackendError::not_on_quorum("`replicas`"));
        }

        Ok(Self { addresses, restart_wait: restart_wait.unwrap_or(DEFAULT_RESTART_WAIT) })
    }
}

/// Reads one of the URLs that were passed to `connect_quorum`.
fn address_of_one(url: &str, settings: &RedisSettings) -> Result<Address, BackendError> {
    if url.contains(QUORUM) {
        return Err(BackendError::configuration(
            "`connect_quorum` takes one URL for each server; pass a quorum's URL to `connect`",
        ));
    }

    let Parsed { endpoint, sentinels, seeds } = url::parse(url, settings)?;
    let normalized = url::normalized(url);
    let query = Query::of(&normalized);

    if query.get("restart_wait").is_some() {
        return Err(BackendError::configuration(
            "`restart_wait` does not belong in the URL of one server; use `LockManagerBuilder::restart_wait`",
        ));
    }
    if sentinels.is_some() || !seeds.is_empty() {
        return Err(BackendError::configuration(
            "each URL of a quorum must name one independent server, without Sentinel or a cluster",
        ));
    }

    if endpoint.sharded == Some(true) {
        return Err(BackendError::configuration(
            "a quorum needs each server directly, and not a sharding proxy. If this is one server, remove `sharded`, which keeps the present locks. Otherwise stop the old processes before you change the servers",
        ));
    }

    Ok(endpoint.address)
}
