//! Text from a server or a command line, made safe for a terminal.

pub(crate) use cache_lock::private::Escaped;
use cache_lock::private::is_control;

/// Joins a host and a port, with an IPv6 address in brackets.
pub(crate) fn address(host: &str, port: &str) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Escapes a usage error, which quotes the arguments, and removes the password of a misplaced URL.
pub(crate) fn usage_error(message: &str) -> String {
    let message = without_logins(message.trim());
    message.lines().map(|line| Escaped(line).to_string()).collect::<Vec<_>>().join("\n")
}

/// Where a text quotes a URL of the command line that may have a login, leaves only the scheme.
pub(crate) fn without_logins(text: &str) -> String {
    let mut text = text.to_owned();
    for argument in std::env::args_os() {
        let argument = argument.to_string_lossy();
        if let Some((_, rest)) = argument.split_once("://")
            && rest.contains(['@', '=', '%'])
        {
            text = text.replace(rest, "..");
        }
    }
    text
}

/// One line of JSON, with the same characters escaped.
pub(crate) fn json(value: &impl serde::Serialize) -> String {
    // Serializing these types cannot fail.
    let text = serde_json::to_string(value).unwrap_or_default();
    let escaped =
        |c: char| if is_control(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    text.chars().map(escaped).chain(["\n".to_owned()]).collect()
}
