//! Explains why a URL cannot be read.
//!
//! No explanation quotes the URL, since any part of it may be a password.

use redis::RedisError;
use url::{ParseError, Url};

use crate::types::error::BackendError;

const SCHEMES: [&str; 13] = [
    "redis",
    "rediss",
    "valkey",
    "valkeys",
    "unix",
    "redis+unix",
    "valkey+unix",
    "redis-sentinel",
    "rediss-sentinel",
    "redis-cluster",
    "rediss-cluster",
    "redis-quorum",
    "rediss-quorum",
];

/// A byte-order mark, a zero-width space and a word joiner.
const INVISIBLE: [char; 3] = ['\u{feff}', '\u{200b}', '\u{2060}'];

/// The error for an invalid URL. It shows only a known scheme.
pub(super) fn unreadable(url: &str, why: &str) -> BackendError {
    let scheme = url.split_once("://").map_or("", |(scheme, _)| scheme);
    let why = text_before_scheme(scheme).unwrap_or(why).trim();

    let shown = match SCHEMES.contains(&scheme) {
        true => format!("this `{scheme}://` URL"),
        false => "this URL".to_owned(),
    };

    let message = format!("{shown} cannot be read as a Redis URL ({why}); {}", hint(scheme));
    BackendError::configuration(&message)
}

fn hint(scheme: &str) -> &'static str {
    match scheme {
        "rediss" | "rediss-sentinel" | "rediss-cluster" | "rediss-quorum"
            if !cfg!(feature = "tls-no-provider") =>
        {
            "for TLS, build cache-lock with the feature `tls`"
        }
        _ if scheme.contains("sentinel") => {
            "expected `redis-sentinel://[user[:password]@]host[:port][/database]?sentinelServiceName=NAME[&node=host:port]..`, with a `node` for each further sentinel"
        }
        _ if scheme.contains("quorum") || scheme.contains("redlock") => {
            "expected `redis-quorum://[user[:password]@]host[:port][/database]?node=host:port&node=host:port[&restart_wait=10s]`"
        }
        _ if scheme.contains("cluster") => {
            "expected `redis-cluster://[user[:password]@]host[:port][?node=host:port[&node=host:port]..]`"
        }
        _ => {
            "expected `redis://[user[:password]@]host[:port][/database]`, `rediss://..`, `unix:///path`, `redis-sentinel://..`, `redis-cluster://..` or `redis-quorum://..`"
        }
    }
}

/// Such text also causes other errors, which would be misleading.
fn text_before_scheme(scheme: &str) -> Option<&'static str> {
    if scheme.contains(INVISIBLE) {
        return Some("it begins with an invisible character, such as a byte-order mark");
    }

    // A straight quote has an explanation of its own.
    let is_of_scheme = |c: char| c.is_ascii_alphanumeric() || "+-._\"'".contains(c);
    let why = "it has other text before its scheme, such as a variable's name, a command or a curly quote";

    (!scheme.chars().all(is_of_scheme)).then_some(why)
}

/// Words the parser's error, with the usual remedy for it.
pub(super) fn syntax_error(url: &str, error: ParseError) -> &'static str {
    let is_socket = url.split_once("://").is_some_and(|(scheme, _)| scheme.ends_with("unix"));

    match error {
        ParseError::RelativeUrlWithoutBase => NO_SCHEME,
        // Any other error is about the address, which a socket does not have.
        _ if is_socket => {
            "a socket's URL has only a path and a query, as in `unix:///path?pass=PASSWORD`"
        }
        ParseError::EmptyHost => {
            "it has no host, a password lacks the `@` after it, or an IPv6 address lacks its brackets"
        }
        ParseError::InvalidPort if written_address(url).contains(":$") => {
            "its port looks like an unexpanded variable"
        }
        ParseError::InvalidPort => {
            "its port is not a number up to 65535, a password lacks the `@` after it, or an IPv6 address lacks its brackets"
        }
        ParseError::InvalidIpv6Address => {
            "its host is not a valid IPv6 address in brackets, such as `[::1]`"
        }
        ParseError::InvalidDomainCharacter => {
            "its host has a space or another invalid character, such as the `<` of a placeholder"
        }
        _ => "its host is not a valid name or address",
    }
}

const NO_SCHEME: &str = "it does not begin with a scheme";

/// Says why a well-formed URL is not one of Redis.
pub(super) fn scheme_error(url: &Url) -> Option<&'static str> {
    // The parser takes the host of `localhost:6379` for a scheme.
    if url.cannot_be_a_base() {
        return Some(NO_SCHEME);
    }

    (!SCHEMES.contains(&url.scheme())).then_some("its scheme is not supported")
}

/// Says why redis-rs has refused a well-formed URL.
pub(super) fn setting_error(error: &RedisError) -> String {
    // The text after the dash is the error's kind, and may quote a part of the URL.
    let text = error.to_string();
    let why = text.split("- ").next().unwrap_or_default();

    if why.contains("UTF-8") {
        return "a `%` in a user or password is written `%25`".to_owned();
    }
    why.trim_end().to_owned()
}

/// Finds a mistake whose cause the parser cannot know. It would accept the URL, or blame another
/// part of it.
pub(super) fn hidden_mistake(url: &str) -> Option<&'static str> {
    if url.is_empty() {
        return Some("it is empty");
    }
    if url.starts_with(['$', '%', '{']) {
        return Some("it looks like an unexpanded variable");
    }

    let address = written_address(url);
    if address.contains(',') && address.contains('=') {
        return Some(
            "it is a connection string for StackExchange.Redis; write `rediss://:PASSWORD@host:6380` for `ssl=True`, and otherwise `redis://`",
        );
    }

    let quotes = ['"', '\''];
    if url.starts_with(quotes) || (url.ends_with(quotes) && !url.contains('?')) {
        return Some("it has a quote that does not enclose all of it");
    }

    if let Some(why) = unescaped(url) {
        return Some(why);
    }

    address.contains(',').then_some(
        "it lists several servers; in the URL of Sentinel, a cluster or a quorum, name each further one with `node`",
    )
}

/// The text in the place of the host and port. It is empty if that text may be part of a password.
fn written_address(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?']).next().unwrap_or_default();

    if url.contains("://") && url.contains('@') {
        authority.rsplit_once('@').map_or("", |(_, address)| address)
    } else {
        authority
    }
}

/// Detects a user or password with an unescaped delimiter. The rest of it would be parsed as
/// another part of the URL, and shown.
fn unescaped(url: &str) -> Option<&'static str> {
    if let Some((before, after)) = url.split_once('#') {
        let is_in_secret = after.contains('@') || before.to_ascii_lowercase().contains("pass");
        return Some(if is_in_secret {
            "a `#` in a user or password is written `%23`"
        } else {
            "a Redis URL has no part after a `#`; remove it, or name a Sentinel service with `sentinelServiceName`"
        });
    }

    let (scheme, rest) = url.split_once("://")?;
    if scheme.ends_with("unix") {
        return None; // Its password is in the query, where these characters are allowed.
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
    path.contains('@').then_some(if address.contains("://") {
        "it has a second scheme; pass one URL, and write a `/` in a password as `%2F`"
    } else {
        "a `/` in a user or password is written `%2F`"
    })
}

#[cfg(test)]
mod tests {
    use crate::redis::{node::settings::RedisSettings, route::url::parse};

    fn refusal(url: &str) -> Option<String> {
        let error = parse(url, &RedisSettings::default()).err()?;
        Some(format!("{error} {error:?}"))
    }

    #[test]
    fn each_refusal_names_its_cause_and_quotes_nothing() {
        for (url, cause) in [
            ("", "it is empty"),
            ("hunter2", "does not begin with a scheme"),
            ("hunter2:6379", "does not begin with a scheme"),
            ("redis-cli -h example.org -a hunter2", "does not begin with a scheme"),
            ("${hunter2}", "unexpanded variable"),
            ("redis://example.org/hunter2", "database"),
            ("hunter2://example.org", "scheme is not supported"),
            ("\u{feff}redis://hunter2", "byte-order mark"),
            ("REDIS_URL=redis://hunter2", "before its scheme"),
            ("REDIS_URL=\"redis://hunter2\"", "before its scheme"),
            ("REDIS_URL=redis-sentinel://hunter2", "before its scheme"),
            ("redis-cli -a hunter2 -u redis://example.org", "before its scheme"),
            ("redis://hunter2:65536", "its port"),
            ("redis://ann:hunter2", "its port"),
            ("redis://[::1]:hunter2", "its port"),
            ("redis-cluster://example.org:hunter2", "its port"),
            ("redis://hunter2:${PORT}", "its port"),
            ("redis://:hunter2@<host>:<port>", "placeholder"),
            ("redis://hunter2,other", "several servers"),
            ("redis://hunter2:6379,other:6379", "several servers"),
            ("redis://hunter2:6379,redis://other:6379", "several servers"),
            ("redis-sentinel://:hunter2@a:1,b:2?sentinelServiceName=main", "several servers"),
            ("redis://:hunter2@a:1,redis://:hunter2@b:2", "second scheme"),
            ("example.org:6380,password=hunter2,ssl=True", "StackExchange"),
            ("redis://:hunter2@example.org:6379;", "its port"),
            ("\u{201c}redis://hunter2\u{201d}", "before its scheme"),
            ("REDIS_URL:redis://hunter2", "before its scheme"),
            ("unix://:hunter2@/run/redis.sock", "`unix:///path?pass="),
            ("redis://:hunter2@::1", "brackets"),
            ("redis://:hunter2@fe80::1", "brackets"),
            ("redis://:hunter2@[::1", "its host"),
            ("redis://:hunter2%FF@example.org", "`%25`"),
            ("redis://example.org?protocol=hunter2", "protocol"),
            ("redis://:hunter2@", "no host"),
            ("redis://:hunter2", "lacks the `@`"),
            ("redis://example.org -a hunter2", "a space"),
        ] {
            let error = refusal(url).unwrap_or_else(|| panic!("{url} is accepted"));
            assert!(error.contains(cause) && !error.contains("hunter2"), "{url}: {error}");
        }
    }

    #[test]
    fn secret_is_not_quoted_from_any_position() {
        for url in [
            "redis://ann:word@example.org:99999/2?protocol=resp3",
            "redis://example.org/two",
            "unix:///run/redis.sock?db=two",
            "redis-sentinel://example.org?sentinelServiceName=main&node=other:x",
            "example.org:6379",
        ] {
            for position in 0..=url.len() {
                let (before, after) = url.split_at(position);
                let error = refusal(&format!("{before}hunter2{after}")).unwrap_or_default();
                assert!(!error.contains("hunter2") && !error.contains("did not parse"), "{error}");
            }
        }
    }
}
