//! URLs of servers, which may hold passwords.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The URL of a server. `Display` and `Debug` omit its user and password.
#[derive(Clone, Serialize, Deserialize)]
pub struct ServerUrl(String);

impl ServerUrl {
    /// The URL in full, for the client that connects.
    #[must_use]
    pub fn secret(&self) -> &str {
        &self.0
    }

    /// Whether the URL is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<String> for ServerUrl {
    fn from(url: String) -> Self {
        Self(url)
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&without_login(&self.0))
    }
}

impl fmt::Debug for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_string())
    }
}

/// `url` without its login, and without its query, which can hold secrets too. The user is left out
/// because it may have been swapped with the password.
fn without_login(url: &str) -> String {
    let (scheme, rest) = match url.split_once("://") {
        Some((scheme, rest)) => (format!("{scheme}://"), rest),
        None => (String::new(), url),
    };
    // A password that is not percent-encoded may hold any separator, so the last `@` counts.
    let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
    let place = place.split(['?', '#']).next().unwrap_or_default();

    // That `@` may belong to a password in the query, and an encoded login has no `@` at all.
    if (login.contains('?') && login.contains('=')) || place.contains('%') {
        return format!("{scheme}..");
    }

    // What follows a colon is a port, or else a password that lacks its `@`.
    let hosts = place.split('/').next().unwrap_or_default();
    let is_port =
        |host: &str| host.split_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_ok());
    if scheme != "unix://" && !hosts.starts_with('[') && !hosts.split(',').all(is_port) {
        return format!("{scheme}..");
    }
    format!("{scheme}{place}")
}

#[cfg(test)]
mod tests {
    use super::without_login;

    #[test]
    fn no_part_of_a_password_is_left() {
        for (url, shown) in [
            ("redis://127.0.0.1:6379/2", "redis://127.0.0.1:6379/2"),
            ("redis://:secret@host", "redis://host"),
            ("redis://secret@host", "redis://host"),
            ("secret@host", "host"),
            ("mongodb://secret@a:1,b:2/db", "mongodb://a:1,b:2/db"),
            ("redis://ann:secret@host/1", "redis://host/1"),
            ("rediss://ann:se/cr:et@2@host", "rediss://host"),
            ("redis://ann:sec?ret#@host", "redis://host"),
            ("mongodb://ann:secret@a:1,b:2/db?x=secret", "mongodb://a:1,b:2/db"),
            ("ann:secret@host", "host"),
            ("unix:///run/redis.sock?pass=secret", "unix:///run/redis.sock"),
            ("mongodb://ann:secret127.0.0.1:27017/", "mongodb://.."),
            ("ann:secret", ".."),
            ("redis://secret:ann@host", "redis://host"),
            ("redis://ann%3Asecret%40host:6379", "redis://.."),
            ("redis%3A%2F%2F%3Asecret%40host", ".."),
            ("redis-sentinel://host?sentinelPassword=sec@ret", "redis-sentinel://.."),
            ("redis://[::1]:6379/", "redis://[::1]:6379/"),
        ] {
            assert_eq!(without_login(url), shown);
        }
    }
}
