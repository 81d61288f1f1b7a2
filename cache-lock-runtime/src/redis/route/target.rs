//! How the user names the servers: by a URL, by the URLs of a quorum, or by the connection settings
//! of redis-rs.

use redis::{ConnectionAddr, ConnectionInfo, ProtocolVersion};

use super::{
    query::{ALLOW_EVICTION, Query},
    quorum_url::QuorumServers,
    url::{self, Parsed},
};
use crate::{
    redis::node::{address::Address, server::Endpoint, settings::RedisSettings},
    types::error::BackendError,
};

#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    Url(&'a str),
    Quorum(&'a [String]),
    Info(&'a ConnectionInfo),
}

pub(crate) enum Servers {
    /// One server has each key: the only one, a primary behind sentinels, or a node of a cluster.
    Single(Box<Parsed>),
    Quorum(QuorumServers),
}

impl Target<'_> {
    pub(crate) fn parse(self, settings: &RedisSettings) -> Result<Servers, BackendError> {
        let servers = self.servers(settings)?;

        let is_sharded =
            matches!(&servers, Servers::Single(parsed) if parsed.endpoint.sharded == Some(true));
        if settings.sharded == Some(true) && !is_sharded {
            let message = "`sharded` is for the address of a proxy; remove it with Sentinel, seeds or a quorum";
            return Err(BackendError::configuration(message));
        }

        Ok(servers)
    }

    /// Whether a URL has `allow_eviction=true`.
    pub(crate) fn allows_eviction(self) -> Result<bool, BackendError> {
        let of_url = |url: &str| {
            let flag = Query::of(&url::normalized(url)).flag(ALLOW_EVICTION);
            Ok(flag.map_err(url::refused_url)? == Some(true))
        };

        match self {
            Self::Url(url) => of_url(url),
            Self::Quorum(urls) => urls.iter().try_fold(false, |any, url| Ok(any | of_url(url)?)),
            Self::Info(_) => Ok(false),
        }
    }

    fn servers(self, settings: &RedisSettings) -> Result<Servers, BackendError> {
        let info = match self {
            Self::Url(url) => {
                return match QuorumServers::of_url(url, settings) {
                    Some(quorum) => quorum.map(Servers::Quorum),
                    None => Ok(Servers::Single(url::parse(url, settings)?.into())),
                };
            }
            Self::Quorum(urls) => {
                return QuorumServers::of_urls(urls, settings).map(Servers::Quorum);
            }
            Self::Info(info) => info,
        };

        let has_tls_settings = matches!(
            info.addr(),
            ConnectionAddr::TcpTls { insecure: true, .. }
                | ConnectionAddr::TcpTls { tls_params: Some(_), .. }
        );
        if has_tls_settings && !settings.has_tls() {
            let message = "the client has TLS settings, which redis-rs does not reveal; pass them to \
                           `LockManagerBuilder::tls`, which needs the feature `tls`";
            return Err(BackendError::configuration(message));
        }

        // RESP2 is the default of redis-rs, so it is no sign that the server lacks RESP3. The
        // handshake finds that out.
        let mut redis = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
        if let Some(database) = settings.database {
            redis = redis.set_db(database.into());
        }

        let address = Address::new(info.clone().set_redis_settings(redis), settings)?;
        let endpoint =
            Endpoint { name: address.name(), address, failover: None, sharded: settings.sharded };
        Ok(Servers::Single(Parsed { endpoint, sentinels: None, seeds: Vec::new() }.into()))
    }
}
