//! Text from a server or a command line, made safe for a terminal.

use std::fmt::{self, Write as _};

/// Escapes the characters that a terminal interprets, or that would end a column.
pub(crate) struct Shown<'a>(pub(crate) &'a str);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for character in self.0.chars() {
            if is_control(character) {
                write!(f, "{}", character.escape_default())?;
            } else {
                f.write_char(character)?;
            }
        }

        Ok(())
    }
}

/// Joins a host and a port, with an IPv6 address in brackets.
pub(crate) fn address(host: &str, port: &str) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Escapes a usage error, which quotes the arguments, and removes the password of a misplaced URL.
pub(crate) fn usage_error(message: &str) -> String {
    let mut message = message.trim().to_owned();
    for argument in std::env::args_os() {
        let argument = argument.to_string_lossy();
        if let Some((_, rest)) = argument.split_once("://")
            && rest.contains(['@', '='])
        {
            message = message.replace(rest, "..");
        }
    }

    message.lines().map(|line| Shown(line).to_string()).collect::<Vec<_>>().join("\n")
}

/// One line of JSON, with the same characters escaped.
pub(crate) fn json(value: &impl serde::Serialize) -> String {
    // Serializing these types cannot fail.
    let text = serde_json::to_string(value).unwrap_or_default();
    let escaped =
        |c: char| if is_control(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    text.chars().map(escaped).chain(["\n".to_owned()]).collect()
}

/// Control characters, those that change the direction of text, and those that break a line or have
/// no width.
fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}
