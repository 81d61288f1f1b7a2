//! The first commands on a connection: protocol, login, database and client name.

use redis::{Cmd, ConnectionAddr, ErrorKind, RedisError, cmd};

use super::{
    address::Address,
    connection::Connection,
    credentials::Credentials,
    failure::{self, describe, is_over, with_hint},
    greeting,
    settings::RedisSettings,
};
use crate::types::error::{BackendError, BackendErrorKind};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    Resp3,
    Resp2,
    /// RESP2 with only a login and a database, for proxies that close the connection at a command
    /// they do not know.
    Minimal,
}

pub(crate) enum HandshakeError {
    /// The server refuses `HELLO 3` for a reason that concerns neither the user nor all commands.
    Hello(RedisError),
    Select(RedisError),
    Other(RedisError),
}

impl From<RedisError> for HandshakeError {
    fn from(error: RedisError) -> Self {
        Self::Other(error)
    }
}

/// Whether a connection sends its library and client name to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Names {
    Send,
    Omit,
}

/// Opens a connection in one round trip. `credentials` override those of the address.
pub(crate) async fn open(
    address: &Address,
    dialect: Dialect,
    credentials: Option<&Credentials>,
    settings: &RedisSettings,
    naming: Names,
    on_accept: impl Fn(),
) -> Result<Connection, HandshakeError> {
    let mut connection =
        Connection::open(address, settings, &on_accept).await.map_err(RedisError::from)?;

    let info = address.info.redis_settings();
    let of_address = Credentials::of(info);
    let credentials = credentials.or(of_address.as_ref());
    let login = match dialect {
        Dialect::Resp3 => Some(hello(credentials)),
        Dialect::Resp2 | Dialect::Minimal => credentials.map(Credentials::command),
    };
    let select = (info.db() != 0).then(|| cmd("SELECT").arg(info.db()).take());
    let names = if dialect == Dialect::Minimal || naming == Names::Omit {
        Vec::new()
    } else {
        names(settings)
    };

    for command in login.iter().chain(&select).chain(&names) {
        connection.send(command);
    }

    if login.is_some() {
        match connection.reply().await {
            Ok(reply) => connection.hello = (dialect == Dialect::Resp3).then_some(reply),
            Err(error) if is_over(&error) => return Err(HandshakeError::Other(error)),
            Err(error) if dialect == Dialect::Resp3 && concerns_hello(&error) => {
                return Err(HandshakeError::Hello(error));
            }
            // A proxy that knows only the form of AUTH without a user.
            Err(error) if says(&error, "wrong number of arguments") => {
                let password = credentials.and_then(Credentials::without_user).ok_or(error)?;
                let again = open(address, dialect, Some(&password), settings, naming, on_accept);
                return Box::pin(again).await;
            }
            Err(error) => return Err(HandshakeError::Other(error)),
        }
    }

    if select.is_some()
        && let Some(error) = failure::refusal(connection.reply().await)?
    {
        return Err(HandshakeError::Select(error));
    }

    // The server need not accept the names.
    for _ in names {
        failure::refusal(connection.reply().await)?;
    }

    Ok(connection)
}

fn hello(credentials: Option<&Credentials>) -> Cmd {
    let mut hello = cmd("HELLO");
    hello.arg(3);
    if let Some(credentials) = credentials {
        credentials.add_to_hello(&mut hello);
    }
    hello
}

fn names(settings: &RedisSettings) -> Vec<Cmd> {
    let library = [("LIB-NAME", "cache-lock"), ("LIB-VER", env!("CARGO_PKG_VERSION"))];
    let library = library.map(|field| cmd("CLIENT").arg("SETINFO").arg(field).take());
    let client =
        settings.client_name.as_ref().map(|name| cmd("CLIENT").arg("SETNAME").arg(name).take());

    library.into_iter().chain(client).collect()
}

/// The codes of refusals that concern the user or, for a while, all commands.
const OTHER_REASONS: [&str; 8] =
    ["WRONGPASS", "NOAUTH", "DENIED", "BUSY", "LOADING", "MASTERDOWN", "CLUSTERDOWN", "TRYAGAIN"];

fn concerns_hello(error: &RedisError) -> bool {
    let has_other_reason = error.code().is_some_and(|code| OTHER_REASONS.contains(&code));
    !has_other_reason && !says(error, "max number of clients")
}

/// Whether a refusal of `HELLO` means that the server has no RESP3. Any other refusal may be
/// temporary, such as that of a login service that is down.
pub(super) fn lacks_resp3(refusal: &RedisError) -> bool {
    refusal.code() == Some("NOPROTO")
        || ["unknown command", "unsupported", "not support", "hello", "protocol"]
            .iter()
            .any(|words| says(refusal, words))
}

fn says(error: &RedisError, words: &str) -> bool {
    error.detail().is_some_and(|detail| detail.to_ascii_lowercase().contains(words))
}

pub(crate) const TRAILING_SPACE: &str = "the password ends in white space, such as the line break of a file; remove that, \
     and if the server's password ends in the same way, correct it too";

impl HandshakeError {
    /// The server closed the connection without a reply.
    pub(super) fn is_closed(&self) -> bool {
        let Self::Other(error) = self else { return false };
        let is_of_tls = failure::tls_refusal(error).is_some();
        error.is_connection_dropped() && !error.is_connection_refusal() && !is_of_tls
    }

    pub(crate) fn into_inner(self) -> RedisError {
        let (Self::Hello(error) | Self::Select(error) | Self::Other(error)) = self;
        error
    }

    pub(super) fn describe(self, address: &Address, login: Option<&Credentials>) -> BackendError {
        let in_url = address.info.redis_settings().password();
        let password = login.map(Credentials::secret).or(in_url).unwrap_or_default();

        match self {
            Self::Select(error) => of_select(error),
            Self::Other(error) if error.kind() == ErrorKind::Parse => {
                with_tls_hint(describe(error), address)
            }
            Self::Other(error) if is_over(&error) => describe(error),
            Self::Other(error) if error.code() == Some("WRONGPASS") => {
                let error = greeting::refusal(error);
                let has_space = password.ends_with(char::is_whitespace);
                match has_space.then_some(TRAILING_SPACE).or(address.password_hint) {
                    Some(hint) => with_hint(&error, hint),
                    None => error,
                }
            }
            Self::Hello(error) | Self::Other(error) => greeting::refusal(error),
        }
    }
}

fn of_select(error: RedisError) -> BackendError {
    let detail = error.detail().unwrap_or_default();
    match error.code() {
        _ if failure::denies_database(detail) => describe(error),
        Some("NOPERM") => {
            let message = format!(
                "the server does not allow it ({detail}); give the user the ACL rule `+select`"
            );
            BackendError::new(BackendErrorKind::Denied, message)
        }
        Some("ERR") if !says(&error, "max number of clients") => {
            let message = format!("the server does not have the selected database ({detail})");
            BackendError::configuration(&message)
        }
        // BUSY, LOADING and NOAUTH say nothing about the database.
        _ => greeting::refusal(error),
    }
}

/// A TLS port closes a clear-text connection, or replies with an alert that cannot be parsed.
pub(super) fn with_tls_hint(error: BackendError, address: &Address) -> BackendError {
    if !matches!(address.info.addr(), ConnectionAddr::Tcp(..)) {
        return error;
    }
    with_hint(&error, "the port may expect TLS, for which the URL starts with `rediss://`")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(reply: &str) -> RedisError {
        let reply = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes());
        reply.and_then(redis::Value::extract_error).expect_err("it is an error")
    }

    #[test]
    fn database_that_cannot_be_selected_says_why() {
        for reply in [
            "NOPERM User app has no permissions to run the 'select' command",
            "NOPERM this user has no permissions to run the 'select' command or its subcommand",
        ] {
            let error = of_select(refusal(reply));
            assert_eq!(error.kind(), BackendErrorKind::Denied, "{error}");
            assert!(error.to_string().contains("`+select`"), "{error}");
        }

        let error = of_select(refusal("ERR DB index is out of range"));
        assert_eq!(error.kind(), BackendErrorKind::Configuration, "{error}");
    }
}
