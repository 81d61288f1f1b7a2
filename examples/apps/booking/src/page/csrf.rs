//! Protection against cross-site request forgery.
//!
//! There are three checks, since each has a gap. The cookies are `SameSite=Lax`, which does not
//! distinguish the hosts of one site. The browser reports where a request comes from, but old
//! browsers do not. And each form carries a token that only a page of the same session can have.
//!
//! The login and registration forms are bound to a visitor cookie in the same way. Otherwise
//! another site could log a user in to an account that it controls, and watch what the user books.

use axum::http::{HeaderMap, header};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

const PURPOSE: &[u8] = b"booking: a form of this session";

/// The token of a session's forms: an HMAC, so it does not give away the session.
///
/// The session is the HMAC's key. A server secret would add nothing: anyone who knows or can set
/// the cookie could fetch the right token from us.
pub(super) fn token(session: &str) -> String {
    mac(session).map_or_else(String::new, |mac| {
        mac.finalize().into_bytes().iter().map(|byte| format!("{byte:02x}")).collect()
    })
}

/// Whether this is the token of that session's forms.
pub(super) fn is_right(token: &str, session: &str) -> bool {
    let bytes: Option<Vec<u8>> =
        (token.len() == 64 && token.is_ascii()).then(|| (0..64).step_by(2)).and_then(|starts| {
            starts.map(|at| u8::from_str_radix(&token[at..at + 2], 16).ok()).collect()
        });
    let (Some(bytes), Some(mac)) = (bytes, mac(session)) else { return false };
    // In constant time.
    mac.verify_slice(&bytes).is_ok()
}

fn mac(session: &str) -> Option<Hmac<Sha256>> {
    let mac = Hmac::<Sha256>::new_from_slice(session.as_bytes()).ok()?;
    Some(mac.chain_update(PURPOSE))
}

/// Whether the request comes from one of our pages, as far as the browser's headers show.
pub(super) fn is_from_here(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site").map(|site| site == "same-origin");
    let origin = headers.get(header::ORIGIN).map(|origin| {
        // Compare the `host:port` part only, since only a proxy knows the scheme. `null` matches
        // nothing.
        let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
        matches!((origin, host), (Some((_, origin)), Some(host)) if origin.eq_ignore_ascii_case(host))
    });
    site != Some(false) && origin != Some(false)
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderMap, HeaderValue};

    use super::{is_from_here, is_right, token};

    #[test]
    fn a_token_is_bound_to_one_session() {
        let right = token("a");
        assert!(is_right(&right, "a"));
        for (wrong, session) in [
            (right.as_str(), "b"),
            ("", "a"),
            (&right[1..], "a"),
            (&"é".repeat(32), "a"),
            ("+", ""),
        ] {
            assert!(!is_right(wrong, session), "{wrong:?}");
        }
    }

    #[test]
    fn cross_site_requests_are_detected() {
        for (headers, right) in [
            (vec![], true),
            (vec![("origin", "https://us.example:444")], true),
            (vec![("origin", "https://us.example:444"), ("sec-fetch-site", "same-origin")], true),
            (vec![("sec-fetch-site", "same-site")], false),
            (vec![("sec-fetch-site", "cross-site")], false),
            (vec![("sec-fetch-site", "none")], false),
            (vec![("origin", "null")], false),
            (vec![("origin", "https://us.example")], false),
            (vec![("origin", "https://us.example:444.evil.example")], false),
            (vec![("origin", "https://evil.example"), ("sec-fetch-site", "same-origin")], false),
        ] {
            let mut map = HeaderMap::new();
            map.insert("host", HeaderValue::from_static("us.example:444"));
            for (name, value) in &headers {
                map.insert(*name, HeaderValue::from_static(value));
            }
            assert_eq!(is_from_here(&map), right, "{headers:?}");
        }
    }
}
