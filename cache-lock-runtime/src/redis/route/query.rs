//! The parameters in the query of a URL.
//!
//! Other clients read parameters that this one does not. To ignore a request for TLS would send the
//! password in clear text, and to ignore a database would put the locks where those clients do not
//! look. So both are refused. They are not honoured, since clients disagree on their names and
//! values. Only the scheme enables TLS, and only the path selects a database on a host.

use redis::{ConnectionAddr, ConnectionInfo};
use url::Url;

/// The names by which other clients select a database, as [`normalized`] writes them.
const DATABASE: [&str; 9] = [
    "db",
    "dbid",
    "dbindex",
    "dbnum",
    "dbnumber",
    "database",
    "databaseid",
    "defaultdatabase",
    "select",
];
/// The values that turn an option off.
const OFF: [&str; 7] = ["false", "0", "no", "none", "off", "disable", "disabled"];
/// Parts of names whose values are secrets.
const SECRET: [&str; 5] = ["pass", "pw", "auth", "token", "secret"];

/// The parameter that does the same as the builder's method of this name.
pub(super) const ALLOW_EVICTION: &str = "allow_eviction";

pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn of(url: &str) -> Self {
        let pairs = Url::parse(url).map(|url| url.query_pairs().into_owned().collect());
        Self(pairs.unwrap_or_default())
    }

    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    pub(super) fn get(&self, wanted: &str) -> Option<&str> {
        self.pairs().filter(|(name, _)| *name == wanted).last().map(|(_, value)| value)
    }

    /// The value of a boolean parameter, or why it is invalid.
    pub(super) fn flag(&self, name: &str) -> Result<Option<bool>, String> {
        let read = |value: &str| value.to_ascii_lowercase().parse();
        let invalid = |_| format!("write `{name}=true` or `{name}=false`");
        self.get(name).map(read).transpose().map_err(invalid)
    }

    /// Refuses a parameter that the URL of one server cannot honour. If it were ignored, the process
    /// would lock elsewhere than its user expects.
    pub(super) fn check_plain(&self) -> Result<(), String> {
        for (name, _) in self.pairs() {
            let remedy = match &*normalized(name) {
                "node" => {
                    "`node` has no effect in the URL of one server; for several servers, write `redis-quorum://` or `redis-cluster://`"
                }
                "namespace" => {
                    "a URL cannot set the namespace; use `LockManagerBuilder::namespace`, or `--namespace` for the command"
                }
                _ => continue,
            };
            return Err(format!(
                "{remedy}. That moves the locks, so stop the old processes first. To keep the present locks, only remove the parameter"
            ));
        }

        Ok(())
    }

    /// The names of the parameters that have no effect, for the log; `None` if there are none. A
    /// typo or an unescaped `&` turns a secret into a name, so a name is left out if it follows a
    /// secret, has no value, or is no identifier.
    pub(super) fn ignored(&self, info: &ConnectionInfo) -> Option<String> {
        let is_unix = matches!(info.addr(), ConnectionAddr::Unix(_));

        let mut names = Vec::new();
        let mut follows_secret = false;
        for (name, value) in self.pairs() {
            let is_read = matches!(name, "protocol" | "sharded" | ALLOW_EVICTION)
                || (is_unix && matches!(name, "db" | "user" | "pass"));
            if !is_read {
                let is_identifier =
                    name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
                let is_safe = is_identifier && !value.is_empty() && !follows_secret;
                names.push(if is_safe { name } else { ".." });
            }

            follows_secret |= SECRET.iter().any(|part| normalized(name).contains(part));
        }

        names.dedup();
        (!names.is_empty()).then(|| names.join(", "))
    }
}

/// Fails with advice if a parameter requests TLS or a database that the connection would not have.
/// With `builder_selects_database`, the URL's database is ignored.
pub(super) fn check(
    url: &str,
    info: &ConnectionInfo,
    tls_scheme: &str,
    builder_selects_database: bool,
) -> Result<(), String> {
    let has_tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });

    // Some clients separate parameters by semicolons.
    for (name, value) in Query::of(&url.replace(';', "&")).pairs() {
        let name = normalized(name);
        if !has_tls && asks_for_tls(&name, &value.to_ascii_lowercase()) {
            return Err(format!(
                "a parameter requests TLS, but only the scheme enables it; write `{tls_scheme}://` and remove the parameter"
            ));
        }

        let requested = value.trim().parse::<i64>().ok();
        let is_other = !value.is_empty() && requested != Some(info.redis_settings().db());
        if DATABASE.contains(&&*name) && is_other && !builder_selects_database {
            // Anything but a number may be a part of a password.
            let number = requested.map_or_else(|| "N".to_owned(), |number| number.to_string());
            let form = match info.addr() {
                ConnectionAddr::Unix(_) => format!("`db={number}`"),
                _ => format!("`/{number}` after the port"),
            };
            return Err(format!(
                "a parameter names a database but has no effect; write {form} instead"
            ));
        }
    }

    Ok(())
}

/// In lower case, without separators.
fn normalized(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

fn asks_for_tls(name: &str, value: &str) -> bool {
    if name == "scheme" {
        return matches!(value, "tls" | "ssl" | "rediss");
    }

    // Only at the ends of a name: `ttlseconds` is not about TLS.
    let has = |word: &&str| name.starts_with(word) || name.ends_with(word);
    let is_about_tls = name == "secure" || ["ssl", "tls", "encrypt"].iter().any(has);
    is_about_tls && !OFF.contains(&value)
}
