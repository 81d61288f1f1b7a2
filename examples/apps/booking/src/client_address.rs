//! The client address of a request, for the rate limits.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use axum::extract::FromRequestParts;
use axum::http::{Extensions, HeaderMap, request::Parts};

use crate::app::{AppState, Peer};
use crate::error::ApiError;

/// The client's address: the connection's peer, or the address that a trusted proxy reports.
#[derive(Debug, Clone, Copy)]
pub struct ClientAddress(pub IpAddr);

impl FromRequestParts<AppState> for ClientAddress {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, ApiError> {
        Self::of(&parts.headers, &parts.extensions, state).ok_or(ApiError::Internal)
    }
}

impl ClientAddress {
    /// The client address of a request, or `None` if the request has no peer address.
    pub(crate) fn of(
        headers: &HeaderMap,
        extensions: &Extensions,
        state: &AppState,
    ) -> Option<Self> {
        let peer = extensions.get::<Peer>()?.0;
        let forwarded = state.settings.trust_proxy.then(|| forwarded(headers)).flatten();
        Some(Self(forwarded.unwrap_or(peer)))
    }
}

/// The last address of the last `X-Forwarded-For` header, which the proxy added. The client
/// controls all earlier ones.
fn forwarded(headers: &HeaderMap) -> Option<IpAddr> {
    let last = headers.get_all("x-forwarded-for").iter().next_back()?.as_bytes();
    let own = last.rsplit(|byte| *byte == b',').next()?;
    entry(std::str::from_utf8(own).ok()?.trim())
}

/// An address, with or without a port: `10.0.0.1`, `10.0.0.1:1234`, `2001:db8::1`,
/// `[2001:db8::1]`, `[2001:db8::1]:1234`.
fn entry(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let with_port = || text.parse::<SocketAddr>().ok().map(|address| address.ip());
    bare.parse().ok().or_else(with_port)
}

/// The network of an address: an IPv4 address itself, or the /64 of an IPv6 address, which a single
/// subscriber owns.
#[must_use]
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into()
        }
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::{HeaderMap, entry, forwarded};

    #[test]
    fn a_client_cannot_choose_its_address() {
        let mut headers = HeaderMap::new();
        for value in ["10.0.0.1", "10.0.0.2, 10.0.0.3", "\u{e9}, 10.0.0.3"] {
            headers.append("x-forwarded-for", value.as_bytes().try_into().expect("a header"));
            let last = value.rsplit(' ').next();
            assert_eq!(forwarded(&headers).map(|a| a.to_string()).as_deref(), last);
        }
    }

    #[test]
    fn an_address_may_have_a_port() {
        for (text, address) in [
            ("10.0.0.3", Some("10.0.0.3")),
            ("10.0.0.3:4711", Some("10.0.0.3")),
            ("2001:db8::3", Some("2001:db8::3")),
            ("[2001:db8::3]", Some("2001:db8::3")),
            ("[2001:db8::3]:4711", Some("2001:db8::3")),
            ("[10.0.0.3", None),
            ("unknown", None),
            ("", None),
        ] {
            assert_eq!(entry(text), address.map(|text| text.parse().expect("it is one")), "{text}");
        }
    }
}
