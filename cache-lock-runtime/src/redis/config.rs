//! From a URL to the servers that it names.

use std::time::Duration;

use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, IntoConnectionInfo,
    ProtocolVersion, RedisConnectionInfo,
    io::tcp::{TcpSettings, socket2::TcpKeepalive},
};

use super::{
    ATTEMPTS_IN_FLIGHT,
    credentials::CredentialsProvider,
    query::{self, Query},
    sentinel::Sentinels,
    servers::Servers,
};
use crate::{
    types::error::{BackendError, BackendErrorKind},
    util::log,
};

/// What the builder says of connections, beside the URL.
#[derive(Clone, Debug)]
pub(crate) struct RedisSettings {
    /// The longest time that one request may take.
    pub(crate) attempt: Duration,
    /// The longest time that opening a connection may take.
    pub(crate) opening: Duration,
    pub(crate) keepalive: Duration,
    pub(crate) client_name: Option<String>,
    /// In place of the URL's.
    pub(crate) database: Option<u32>,
    pub(crate) credentials: Option<CredentialsProvider>,
    pub(crate) tls: Option<TlsConfig>,
    /// A grant or an extension counts once so many replicas have it.
    pub(crate) replicas: u32,
}

impl Default for RedisSettings {
    fn default() -> Self {
        Self {
            attempt: Duration::from_secs(1),
            opening: Duration::from_secs(5),
            keepalive: Duration::from_secs(10),
            client_name: None,
            database: None,
            credentials: None,
            tls: None,
            replicas: 0,
        }
    }
}

/// The clients of a server, by how they speak to it.
pub(super) struct Clients {
    /// The server's address, without a password.
    pub(super) server: String,
    /// Speaks RESP3, unless the URL asks for another protocol.
    pub(super) usual: Client,
    /// For servers and proxies that do not speak RESP3.
    pub(super) resp2: Client,
    /// For those that close a connection on which a command comes that they do not know. It sends
    /// nothing of its own but a password.
    pub(super) plain: Client,
    /// Finds the server by its own name, if its certificate has another one.
    #[cfg(feature = "tls")]
    resolver: Option<Resolver>,
}

impl Clients {
    pub(super) fn new(
        info: &ConnectionInfo,
        tls: Option<&TlsConfig>,
    ) -> Result<Self, BackendError> {
        let server = server(info);
        #[cfg(feature = "tls")]
        let (info, resolver) = named(info, tls);
        let settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP2);
        let plain = settings.clone().set_skip_set_lib_name();
        let with = |settings| client(info.clone().set_redis_settings(settings), tls);
        Ok(Self {
            server,
            usual: with(info.redis_settings().clone())?,
            resp2: with(settings)?,
            plain: with(plain)?,
            #[cfg(feature = "tls")]
            resolver,
        })
    }

    /// What all connections have in common. The timers of a runtime may be blocked or paused, so all limits are
    /// the driver's.
    pub(super) fn config(&self) -> AsyncConnectionConfig {
        let config =
            AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        #[cfg(feature = "tls")]
        if let Some(resolver) = &self.resolver {
            return config.set_dns_resolver(resolver.clone());
        }
        config
    }
}

/// What a URL says.
pub(super) struct Endpoint {
    pub(super) servers: Servers,
    /// Whether a proxy there routes keys to several servers, if the URL says so.
    pub(super) sharded: Option<bool>,
}

/// Reads `redis://`, `rediss://`, `unix://` and `redis-sentinel://` URLs.
pub(super) fn parse(url: &str, settings: &RedisSettings) -> Result<Endpoint, BackendError> {
    if let Some(why) = unescaped(url) {
        return Err(unreadable(url, why));
    }
    if let Some((scheme, rest)) = url.split_once(SENTINEL) {
        // In a form, a `+` in the query would be a space.
        let server = format!("{scheme}://{}", rest.replace('+', "%2B"));
        let servers = behind_sentinels(url, &server, settings)?;
        return Ok(Endpoint { servers, sharded: Some(false) });
    }
    let (info, query) = (connection_info(url, url, settings)?, Query::of(url));
    let sharded = query.sharded().map_err(refused_url)?;
    let clients = Clients::new(&info, settings.tls.as_ref())?;
    if let Some(parameters) = query.ignored(&info) {
        let (server, parameters) = (&*clients.server, &*parameters);
        log::warn!(server, parameters, "unknown URL parameters are ignored");
    }
    Ok(Endpoint { servers: Servers::Single(clients.into()), sharded })
}

/// The settings of a connection to the server of a URL, which is a part of what the user has written.
fn connection_info(
    written: &str,
    url: &str,
    settings: &RedisSettings,
) -> Result<ConnectionInfo, BackendError> {
    let info = url.into_connection_info().map_err(|error| {
        // Behind a dash comes the kind of the error, which is no news.
        let why = error.to_string();
        unreadable(written, why.split("- ").next().unwrap_or_default())
    })?;
    let tls_scheme = if written.contains(SENTINEL) { "rediss-sentinel" } else { "rediss" };
    query::check(url, &info, tls_scheme, settings.database.is_some()).map_err(refused_url)?;
    let mut redis = with_library_name(info.redis_settings().clone());
    // Unless the URL asks for one of them itself.
    if Query::of(url).get("protocol").is_none() {
        redis = redis.set_protocol(ProtocolVersion::RESP3);
    }
    if let Some(database) = settings.database {
        redis = redis.set_db(database.into());
    }
    Ok(info.set_tcp_settings(tcp_settings(settings)).set_redis_settings(redis))
}

fn refused_url(why: String) -> BackendError {
    BackendError::new(BackendErrorKind::Configuration, format!("invalid URL: {why}"))
}

fn with_library_name(settings: RedisConnectionInfo) -> RedisConnectionInfo {
    settings.set_lib_name("cache-lock", env!("CARGO_PKG_VERSION"))
}

/// What tells the URL of sentinels from that of a server, which is the same without it.
const SENTINEL: &str = "-sentinel://";
const SENTINEL_PORT: u16 = 26379;
const PARAMETERS: &str = "it has an unknown parameter; the parameters are `sentinelServiceName`, \
                          `node`, `sentinelUsername`, `sentinelPassword` and `protocol`";

/// The service of a URL whose host and `node`s are sentinels. Their own credentials are in the query; those before
/// the host are for the servers.
fn behind_sentinels(
    written: &str,
    url: &str,
    settings: &RedisSettings,
) -> Result<Servers, BackendError> {
    let refused = |why: &str| unreadable(written, why);
    let primary = connection_info(written, url, settings)?;
    let parsed = redis::parse_redis_url(url).ok_or_else(|| refused("it is not a URL"))?;
    let (mut service, mut user, mut password) = (None, None, None);
    let mut nodes = Vec::new();
    if let ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. } = primary.addr() {
        nodes.push((host.clone(), parsed.port().unwrap_or(SENTINEL_PORT)));
    }
    for (name, value) in parsed.query_pairs() {
        match &*name {
            "sentinelServiceName" => service = Some(value.into_owned()),
            "sentinelUsername" => user = Some(value),
            "sentinelPassword" => password = Some(value),
            "node" => {
                let node =
                    node(&value).ok_or_else(|| refused("each `node` must be one `host:port`"))?;
                if !nodes.contains(&node) {
                    nodes.push(node);
                }
            }
            "protocol" => {}
            // It may be a part of a password, and is not shown.
            _ => return Err(refused(PARAMETERS)),
        }
    }
    let service = service.filter(|service| !service.is_empty()).ok_or_else(|| {
        refused("`sentinelServiceName` is missing; set it to the name in `sentinel monitor`")
    })?;
    let mut own = with_library_name(RedisConnectionInfo::default())
        .set_protocol(primary.redis_settings().protocol());
    if let Some(user) = user {
        own = own.set_username(user);
    }
    if let Some(password) = password {
        own = own.set_password(password);
    }
    let mut sentinels = Vec::new();
    for (host, port) in nodes {
        let info = at(&primary, host, port).set_redis_settings(own.clone());
        sentinels.push(Clients::new(&info, of_sentinels(settings.tls.as_ref()).as_ref())?);
    }
    Ok(Servers::Sentinels(Sentinels::new(service, sentinels, primary, settings.clone()).into()))
}

fn node(text: &str) -> Option<(String, u16)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok()?),
        _ => (text, SENTINEL_PORT),
    };
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address,
        // An address of IPv6 stands in brackets.
        None if host.contains(':') => return None,
        None => host,
    };
    (!host.is_empty()).then(|| (host.to_owned(), port))
}

/// The same settings for another server.
pub(super) fn at(info: &ConnectionInfo, host: String, port: u16) -> ConnectionInfo {
    let address = match info.addr() {
        ConnectionAddr::TcpTls { insecure, .. } => {
            ConnectionAddr::TcpTls { host, port, insecure: *insecure, tls_params: None }
        }
        _ => ConnectionAddr::Tcp(host, port),
    };
    info.clone().set_addr(address)
}

/// A connection to a machine that went away without a word is noticed by the kernel, too, even
/// while no request is out.
fn tcp_settings(settings: &RedisSettings) -> TcpSettings {
    let RedisSettings { attempt, keepalive, .. } = settings;
    // The kernel takes whole seconds, and refuses 0.
    let interval = (*keepalive / 2).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(*keepalive).with_interval(interval);
    let settings = TcpSettings::default().set_nodelay(true).set_keepalive(keepalive);
    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    let settings = settings.set_user_timeout(attempt.saturating_mul(ATTEMPTS_IN_FLIGHT));
    #[cfg(not(any(target_os = "android", target_os = "fuchsia", target_os = "linux")))]
    let _ = (attempt, ATTEMPTS_IN_FLIGHT);
    settings
}

fn server(info: &ConnectionInfo) -> String {
    let settings = info.redis_settings();
    let scheme = match info.addr() {
        ConnectionAddr::Unix(_) => "unix",
        ConnectionAddr::TcpTls { .. } => "rediss",
        _ => "redis",
    };
    // A user without a password is not sent, and is likely a password whose colon was forgotten.
    let user = settings.username().filter(|_| settings.password().is_some());
    let user = user.map(|user| format!("{user}@")).unwrap_or_default();
    let address = info.addr();
    match settings.db() {
        0 => format!("{scheme}://{user}{address}"),
        db => format!("{scheme}://{user}{address}/{db}"),
    }
}

/// A user or password in which a character stands that ends its part of a URL. The rest would be taken
/// for something else, and shown.
fn unescaped(url: &str) -> Option<&'static str> {
    if url.contains('#') {
        return Some("a `#` in a user or password is written `%23`");
    }
    let (scheme, rest) = url.split_once("://")?;
    if scheme.ends_with("unix") {
        return None; // Its password is in the query, where these characters may stand.
    }
    let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
    if query.contains('@') {
        return Some(if scheme.ends_with("sentinel") {
            "an `@` after the `?` is written `%40`, and a `?` in a user or password `%3F`"
        } else {
            "a `?` in a user or password is written `%3F`"
        });
    }
    let (_, path) = address.split_once('/')?;
    path.contains('@').then_some("a `/` in a user or password is written `%2F`")
}

/// Nothing of a URL that may hold a password is shown but its scheme: the password may stand anywhere.
fn unreadable(url: &str, why: &str) -> BackendError {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    // Without an `@` what follows a colon is a port, or else a password that lacks its `@`.
    let is_port =
        |text: &str| text.split('/').next().is_none_or(|port| port.parse::<u16>().is_ok());
    let is_plain = !url.contains(['@', '?', '#']) && rest.split(':').skip(1).all(is_port);
    let hint = match scheme {
        "rediss" | "rediss-sentinel" if !cfg!(feature = "tls") => {
            "for TLS, build cache-lock with the feature `tls`"
        }
        _ if scheme.contains("sentinel") => {
            "expected `redis-sentinel://[user[:password]@]host[:port][/database]?sentinelServiceName=NAME[&node=host:port]..`, with a `node` for each further sentinel"
        }
        _ => {
            "expected `redis://[user[:password]@]host[:port][/database]`, `rediss://..`, `unix:///path` or `redis-sentinel://..`"
        }
    };
    let shown = match scheme {
        _ if is_plain => format!("`{url}`"),
        "redis" | "rediss" | "unix" | "redis+unix" | "redis-sentinel" | "rediss-sentinel" => {
            format!("this `{scheme}://` URL")
        }
        _ => "this URL".to_owned(),
    };
    BackendError::new(
        BackendErrorKind::Configuration,
        format!("{shown} cannot be read as a Redis URL ({}); {hint}", why.trim()),
    )
}

#[cfg(not(feature = "tls"))]
use super::failure::describe;
#[cfg(feature = "tls")]
use super::tls::{Resolver, TlsConfig, client, named, of_sentinels};

/// Without the feature there are no TLS settings.
#[cfg(not(feature = "tls"))]
pub(crate) type TlsConfig = std::convert::Infallible;

#[cfg(not(feature = "tls"))]
fn of_sentinels(tls: Option<&TlsConfig>) -> Option<TlsConfig> {
    tls.copied()
}

#[cfg(not(feature = "tls"))]
fn client(info: ConnectionInfo, _tls: Option<&TlsConfig>) -> Result<Client, BackendError> {
    Client::open(info).map_err(describe)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<Servers, BackendError> {
        super::parse(url, &RedisSettings::default()).map(|endpoint| endpoint.servers)
    }

    #[test]
    fn passwords_are_left_out() {
        for (url, server) in [
            ("redis://127.0.0.1/", "redis://127.0.0.1:6379"),
            ("redis://:hunter2@example.org:7000/3", "redis://example.org:7000/3"),
            ("redis://ann:hunter2@example.org", "redis://ann@example.org:6379"),
            ("redis://hunter2@example.org", "redis://example.org:6379"),
            ("redis://hunter2:@example.org/3", "redis://example.org:6379/3"),
            ("unix:///run/redis.sock?user=hunter2", "unix:///run/redis.sock"),
            ("unix:///run/redis.sock?pass=hunter2&db=2", "unix:///run/redis.sock/2"),
            (
                "redis-sentinel://ann:hunter2@example.org/3?sentinelServiceName=main\
                 &node=b.org:7000&node=[::1]&sentinelPassword=hunter2",
                "redis-sentinel://example.org:26379?sentinelServiceName=main",
            ),
        ] {
            assert_eq!(
                parse(url).map(|servers| servers.address().to_owned()).ok().as_deref(),
                Some(server)
            );
        }
        for url in [
            "http://ann:hunter2@example.org/",
            "redis://ann:hunter2@example.org/not-a-number",
            "redis://ann:hunt@er2@[::1",
            "ann:hunter2@example.org",
            "unix:///run/redis.sock?pass=hunter2&db=x",
            "redis://:hunter2@",
            "redis://:hunt#er2@example.org",
            "redis://ann:1234#hunter2@example.org",
            "redis://ann:1234?hunter2@example.org",
            "redis://:hunt?er2@example.org",
            "redis://:hunt/er2@example.org",
            "redis://ann:1234/hunter2@example.org",
            "valkey://ann:1234/hunter2@example.org",
            "redis://:p@hunt/w#rd@example.org",
            "redis+sentinel://:hunter2@example.org/main",
            "redis-sentinel://:hunter2@example.org",
            "redis-sentinel://:hunter2@example.org?sentinelServiceName=",
            "redis-sentinel://example.org?sentinelServiceName=main&sentinelPassword=hunt@er2",
            "redis-sentinel://example.org?sentinelServiceName=main&sentinelPasword=hunter2",
            "redis-sentinel://:hunter2@example.org?sentinelServiceName=main&node=b.org:x",
            "redis-sentinel://:hunter2@example.org?sentinelServiceName=main&node=::1",
        ] {
            let error = parse(url).err().map(|error| format!("{error} {error:?}"));
            let error = error.unwrap_or_else(|| panic!("{url} is refused"));
            let form = if url.contains("sentinel") { "redis-sentinel://" } else { "redis://" };
            let expected = format!("expected `{form}");
            assert!(!error.contains("hunt") && error.contains(&expected), "{error}");
        }
    }

    /// A character is taken as it stands, or the error says how it is written.
    #[test]
    fn each_character_of_a_password_is_read_or_explained() {
        for character in (' '..='~').filter(|character| !character.is_ascii_alphanumeric()) {
            let password = format!("hun{character}ter2");
            for url in [
                format!("redis://:{password}@example.org/1"),
                format!("redis://ann:{password}@example.org/1"),
            ] {
                match parse(&url) {
                    Ok(servers) => {
                        let Servers::Single(parsed) = &servers else { panic!("{url}") };
                        let settings = parsed.usual.get_connection_info().redis_settings();
                        assert_eq!(settings.password(), Some(&*password), "{url}");
                        assert!(!parsed.server.contains("ter2"), "{}", parsed.server);
                    }
                    Err(error) => {
                        let written = format!("is written `%{:02X}`", u32::from(character));
                        assert!(error.to_string().contains(&written), "{url}: {error}");
                        assert!(!error.to_string().contains("ter2"), "{error}");
                    }
                }
            }
        }
    }
}
