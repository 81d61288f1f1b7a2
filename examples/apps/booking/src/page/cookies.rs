//! The page's cookies.
//!
//! Each has the prefix `__Host-`. A browser accepts such a cookie only over a trusted connection,
//! and only for this host and all its paths, so a sibling host cannot plant one. Browsers of the
//! Chromium and Firefox families also trust `http://localhost` and `http://127.0.0.1`.

use axum::http::{HeaderMap, HeaderValue, header};
use cookie::{Cookie, CookieBuilder, SameSite};
use time::{Duration, OffsetDateTime};

use super::flash::Flash;
use crate::auth::Token;

/// The API's token.
pub(super) const SESSION: &str = "__Host-session";
/// The secret that binds the forms of a visitor who is not logged in.
pub(super) const VISITOR: &str = "__Host-visitor";
/// A message that the next page shows once.
pub(super) const FLASH: &str = "__Host-flash";

/// Builds a cookie that scripts cannot read. Cross-site requests do not carry it, except for plain
/// links, so a user who follows a link is still logged in.
fn build(name: &'static str, value: String) -> CookieBuilder<'static> {
    Cookie::build((name, value)).path("/").secure(true).http_only(true).same_site(SameSite::Lax)
}

/// The session cookie, which expires with its token.
pub(super) fn session(token: &Token, now: OffsetDateTime) -> Cookie<'static> {
    let rest = (token.expires - now).max(Duration::ZERO);
    build(SESSION, token.text.clone()).max_age(Duration::seconds(rest.whole_seconds())).build()
}

/// The visitor cookie, which lasts until the browser is closed.
pub(super) fn visitor(secret: &str) -> Cookie<'static> {
    build(VISITOR, secret.to_owned()).build()
}

/// The cookie with a message for the target of a redirect.
pub(super) fn flash(flash: Flash) -> Cookie<'static> {
    build(FLASH, flash.to_string()).max_age(Duration::minutes(1)).build()
}

/// A cookie that makes the browser delete `name`.
pub(super) fn removal(name: &'static str) -> Cookie<'static> {
    build(name, String::new()).max_age(Duration::ZERO).build()
}

/// The value of the first cookie called `name`. Other services on this host may have set cookies
/// with arbitrary bytes.
pub(super) fn get(headers: &HeaderMap, name: &str) -> Option<String> {
    let headers = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes);
    let pairs = headers.flat_map(|header| header.split(|byte| *byte == b';'));
    let mut cookies = pairs.filter_map(|pair| Cookie::parse(std::str::from_utf8(pair).ok()?).ok());
    cookies.find(|cookie| cookie.name() == name).map(|cookie| cookie.value().to_owned())
}

/// Adds a cookie to a response.
pub(super) fn set(headers: &mut HeaderMap, cookie: &Cookie<'_>) {
    if let Ok(value) = HeaderValue::from_str(&cookie.to_string()) {
        headers.append(header::SET_COOKIE, value);
    }
}

#[cfg(test)]
mod tests {
    use super::{HeaderMap, HeaderValue, get, header};

    #[test]
    fn foreign_cookies_do_not_hide_ours() {
        let mut headers = HeaderMap::new();
        for value in [b"a=\xe9; b=\xe4\xb8\xad; ; =; c; ours=1; ours=2".as_slice(), b"theirs=3"] {
            headers.append(header::COOKIE, HeaderValue::from_bytes(value).expect("a header"));
        }
        assert_eq!(get(&headers, "ours").as_deref(), Some("1"));
        assert_eq!(get(&headers, "theirs").as_deref(), Some("3"));
        assert_eq!(get(&headers, "none"), None);
    }
}
