//! Where a server is, and how to log in to it.

use std::net::{IpAddr, Ipv6Addr};

use redis::{ConnectionAddr, ConnectionInfo};

#[cfg(feature = "tls-no-provider")]
use super::tls::Connector;
use super::{lookups::Lookups, settings::RedisSettings};
use crate::{
    redis::wire::cluster::Announced,
    types::error::{BackendError, BackendErrorKind},
};

#[derive(Clone)]
pub(crate) struct Address {
    pub(crate) info: ConnectionInfo,
    /// What may be wrong with the login in the URL, in case the server rejects it.
    pub(crate) password_hint: Option<&'static str>,
    pub(super) lookups: Lookups,
    #[cfg(feature = "tls-no-provider")]
    pub(super) tls: Option<Connector>,
}

impl Address {
    /// Reads the certificates, if the server uses TLS.
    pub(crate) fn new(
        info: ConnectionInfo,
        settings: &RedisSettings,
    ) -> Result<Self, BackendError> {
        // redis-rs also reads `rediss://` if another crate of the program enables its TLS.
        #[cfg(not(feature = "tls-no-provider"))]
        if matches!(info.addr(), ConnectionAddr::TcpTls { .. }) {
            let message = "the URL asks for TLS; build cache-lock with the feature `tls`";
            return Err(BackendError::configuration(message));
        }

        let mut address = Self {
            #[cfg(feature = "tls-no-provider")]
            tls: match info.addr() {
                ConnectionAddr::TcpTls { .. } => Some(Connector::new(settings.tls.as_ref())?),
                _ => None,
            },
            info,
            password_hint: None,
            lookups: Lookups::default(),
        };

        if address.host().is_some_and(is_percent_encoded) {
            let message = "the URL's host contains a `%`; encode only the user and the password, \
                           and not the `:` and `@` of `USER:PASSWORD@host`";
            return Err(BackendError::configuration(message));
        }

        // Such a host is never reached, and its lookup must not carry a password.
        if let ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } =
            address.info.addr()
            && host.contains('=')
        {
            address = address.at(redacted(host), *port);
        }

        if settings.has_tls() && matches!(address.info.addr(), ConnectionAddr::Tcp(..)) {
            let message = "there are TLS settings, but the URL would send all traffic and any password in \
                           clear text; start it with `rediss`, or remove the TLS settings";
            return Err(BackendError::configuration(message));
        }

        Ok(address)
    }

    /// The same settings for another server.
    pub(crate) fn at(&self, host: String, port: u16) -> Self {
        let address = match self.info.addr() {
            ConnectionAddr::TcpTls { .. } => {
                ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None }
            }
            _ => ConnectionAddr::Tcp(host, port),
        };

        let mut other = self.clone();
        other.info = other.info.set_addr(address);
        other
    }

    /// The same settings for a server that a sentinel or a node has announced. Its certificate may
    /// be its own, or a shared one for the name in the URL.
    pub(crate) fn announced(&self, host: &str, port: u16) -> Self {
        let mut server = self.at(host.to_owned(), port);
        if let Some(in_url) = self.host_name() {
            server.accept_either(host, in_url);
        }
        server
    }

    /// The same settings for a node of a cluster, which the server at `from` has announced.
    pub(crate) fn node(&self, from: &Self, announced: Announced) -> Option<Self> {
        let host = announced.host.as_deref().or(from.host())?;
        let mut node = self.announced(host, announced.port);

        // A hosted cluster may need SNI, which cannot carry an IP address.
        if node.host_name().is_none()
            && let Some(in_url) = self.host_name()
        {
            node.accept_either(in_url, host);
        }
        Some(node)
    }

    #[cfg_attr(not(feature = "tls-no-provider"), expect(unused_variables))]
    fn accept_either(&mut self, first: &str, second: &str) {
        #[cfg(feature = "tls-no-provider")]
        if let Some(tls) = &mut self.tls {
            tls.accept_either(first, second);
        }
    }

    fn host_name(&self) -> Option<&str> {
        self.host().filter(|host| host.parse::<IpAddr>().is_err())
    }

    fn host(&self) -> Option<&str> {
        match self.info.addr() {
            ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. } => Some(host),
            _ => None,
        }
    }

    /// The error for a timeout, if connections are still waiting for the host's lookup.
    pub(crate) fn pending_lookup(&self) -> Option<BackendError> {
        let host = self.host().filter(|host| self.lookups.is_pending(host))?;

        let message = format!(
            "the lookup of `{host}` did not end in time; check the name servers, or raise `connect_timeout`"
        );
        Some(BackendError::new(BackendErrorKind::Timeout, message))
    }

    /// Checks the certificate against the host, even if the TLS settings name another server.
    pub(crate) fn ignore_server_name(&mut self) {
        #[cfg(feature = "tls-no-provider")]
        if let Some(tls) = &mut self.tls {
            tls.server_name = None;
        }
    }

    /// The address as a URL without a login. The user is left out too, since it may have been
    /// swapped with the password.
    pub(crate) fn name(&self) -> String {
        let settings = self.info.redis_settings();
        let address = self.info.addr();
        let scheme = match address {
            ConnectionAddr::Unix(_) => "unix",
            ConnectionAddr::TcpTls { .. } => "rediss",
            _ => "redis",
        };

        let address = match address {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }
                if host.contains(':') =>
            {
                format!("[{host}]:{port}")
            }
            _ => redacted(&without_credentials(address.to_string())),
        };

        match settings.db() {
            0 => format!("{scheme}://{address}"),
            db => format!("{scheme}://{address}/{db}"),
        }
    }
}

/// Two addresses are equal if they name the same server, whatever their logins and settings are.
impl PartialEq for Address {
    fn eq(&self, other: &Self) -> bool {
        self.info.addr() == other.info.addr()
    }
}

/// Such a host may include a login. A valid host has a `%` only before the zone of an IPv6 address.
fn is_percent_encoded(host: &str) -> bool {
    host.split_once('%').is_some_and(|(start, _)| start.parse::<Ipv6Addr>().is_err())
}

/// With one slash too many, `unix://:password@/path` has its password in the path. So has a path
/// that is followed by the options of redis-cli.
fn without_credentials(mut address: String) -> String {
    if let Some(options) = address.find(" -") {
        address.replace_range(options.., " ..");
    }

    match address.split_once(':') {
        Some((start, rest)) if rest.contains('@') => format!("{start}:.."),
        _ => address,
    }
}

/// Cuts a part of a URL off at its first `=`. After a damaged `?` or `&`, the following parameters
/// end up in that part, and one of them may be a password.
pub(crate) fn redacted(part: &str) -> String {
    match part.split_once('=') {
        Some((start, _)) => format!("{start}=.."),
        None => part.to_owned(),
    }
}
