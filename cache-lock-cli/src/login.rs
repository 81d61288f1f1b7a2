//! Refuses a URL with a login in an argument that is printed or stored, such as a key.

use std::ffi::OsStr;

use clap::{
    Arg, Command,
    builder::{StringValueParser, TypedValueParser},
    error::ErrorKind,
};

/// A type instead of a function, since clap quotes the value in the error of a function.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WithoutLogin;

impl TypedValueParser for WithoutLogin {
    type Value = String;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<String, clap::Error> {
        let text = StringValueParser::new().parse_ref(command, argument, value)?;
        if !contains_login(&text) {
            return Ok(text);
        }

        let name = argument.map_or_default(Arg::to_string);
        let message = format!(
            "`{name}` contains a URL with a login, which would be printed or stored; pass the \
             server's URL in --redis or REDIS_URL, and remove the user and password from any other URL"
        );
        Err(clap::Error::raw(ErrorKind::ValueValidation, message))
    }
}

fn contains_login(text: &str) -> bool {
    let text = text.to_ascii_lowercase().replace("%40", "@");

    text.match_indices("://").any(|(position, separator)| {
        let rest = &text[position + separator.len()..];
        has_user(&text[..position], rest) || has_password_parameter(rest)
    })
}

/// A user counts even without a password, since it may be an access token.
fn has_user(before: &str, rest: &str) -> bool {
    let scheme = before.rsplit([':', '/']).next().unwrap_or_default();
    let is_of_redis = scheme.contains("redis") || scheme.contains("valkey");

    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let port = authority.rsplit_once(':').filter(|_| !authority.ends_with(']'));
    let has_invalid_port = port.is_some_and(|(_, port)| port.parse::<u16>().is_err());

    // A later `@` is common in a page's URL. Otherwise it follows a password with a `/` in it.
    authority.contains('@') || (rest.contains('@') && (is_of_redis || has_invalid_port))
}

fn has_password_parameter(rest: &str) -> bool {
    let mut parameters = rest.split(['?', '&', ';', ',']).filter_map(|pair| pair.split_once('='));
    parameters.any(|(name, _)| name == "pass" || name.ends_with("password"))
}
