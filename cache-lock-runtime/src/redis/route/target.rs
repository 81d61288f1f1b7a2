//! How the user names the servers: by a URL, or by the connection settings of redis-rs.

use redis::{ConnectionAddr, ConnectionInfo, ProtocolVersion};

use super::url::{self, Parsed};
use crate::{
    redis::node::{address::Address, server::Endpoint, settings::RedisSettings},
    types::error::{BackendError, BackendErrorKind},
};

#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    Url(&'a str),
    Info(&'a ConnectionInfo),
}

impl Target<'_> {
    pub(crate) fn parse(self, settings: &RedisSettings) -> Result<Parsed, BackendError> {
        let info = match self {
            Self::Url(url) => return url::parse(url, settings),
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
            return Err(BackendError::new(BackendErrorKind::Configuration, message));
        }
        // RESP2 is the default of redis-rs, so it is no sign that the server lacks RESP3. The handshake finds that out.
        let mut redis = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
        if let Some(database) = settings.database {
            redis = redis.set_db(database.into());
        }
        let address = Address::new(info.clone().set_redis_settings(redis), settings)?;
        let endpoint = Endpoint { name: address.name(), address, failover: None, sharded: None };
        Ok(Parsed { endpoint, sentinels: None, seeds: Vec::new() })
    }
}
