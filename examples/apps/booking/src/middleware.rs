//! The middleware around every route: size and time limits, headers, the access log, and the
//! conversion of the framework's errors into the service's own.

use std::any::Any;
use std::time::Instant;

use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Body as _;
use uuid::Uuid;

use crate::api::IDEMPOTENCY_KEY;
use crate::app::{AppState, Peer, Reserved};
use crate::client_address::ClientAddress;
use crate::error::{ApiError, Write};
use crate::metrics;

/// The maximum size of a request's body, in bytes.
pub const LARGEST_BODY: usize = 16 * 1024;

/// Logged paths are truncated to this length, so that a client cannot fill the disk.
const LONGEST_PATH: usize = 256;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The paths that are served even when the connection limit is reached.
const ALWAYS_SERVED: [&str; 3] = ["/healthz", "/readyz", "/metrics"];

/// Rejects requests that can be refused without reading their body: those to a full service, and
/// those with two `Host` headers, which a proxy and a server might interpret differently.
pub async fn admit(mut request: Request, next: Next) -> Response {
    if request.headers().get_all(header::HOST).iter().count() > 1 {
        return ApiError::Malformed("A request has at most one `Host`.".into()).into_response();
    }
    let reserved = request.extensions().get::<Reserved>().is_some();
    if reserved && !ALWAYS_SERVED.contains(&request.uri().path()) {
        return ApiError::Unavailable.into_response();
    }
    if reserved {
        // These paths need no body, and a reserve connection must not wait for a client.
        *request.body_mut() = Body::empty();
    }
    next.run(request).await
}

/// Reads the whole body first, within the size and time limits, so that no handler waits for a
/// client.
pub async fn bound(State(state): State<AppState>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    // Reject a body that is declared too large without waiting for it.
    if body.size_hint().lower() > LARGEST_BODY as u64 {
        return ApiError::TooLarge.into_response();
    }
    let late = late(&parts);
    let read = Limited::new(body, LARGEST_BODY).collect();
    let body = match tokio::time::timeout(state.settings.body_timeout, read).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            return ApiError::TooLarge.into_response();
        }
        Ok(Err(_)) => return ApiError::Malformed("The body ended early.".into()).into_response(),
        Err(_) => return ApiError::Slow.into_response(),
    };
    let response = next.run(Request::from_parts(parts, Body::from(body)));
    match tokio::time::timeout(state.settings.request_timeout, response).await {
        Ok(response) => response,
        // This is a last resort: every wait in a handler has a shorter timeout.
        Err(_) => late.into_response(),
    }
}

/// The error for a request that has timed out.
fn late(request: &Parts) -> ApiError {
    let keyed = request.headers.contains_key(IDEMPOTENCY_KEY);
    let route = request.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let write = match (&request.method, route) {
        (&Method::POST, "/register" | "/page/register") => Write::Account { keyed },
        (&Method::POST, "/slots" | "/series" | "/page/slots/new") => Write::Slot { keyed },
        (&Method::DELETE, "/slots/{id}") => Write::Deletion,
        (&Method::POST, "/page/slots/{id}/delete") => Write::Deletion,
        (&Method::POST, "/slots/{id}/book" | "/page/slots/{id}/book") => Write::Booking,
        (&Method::DELETE, "/slots/{id}/booking") => Write::Cancellation,
        (&Method::POST, "/page/slots/{id}/cancel") => Write::Cancellation,
        _ => return ApiError::Unavailable,
    };
    ApiError::OutcomeOpen(write)
}

/// Adds the default security headers. A route may set its own.
pub async fn secure(request: Request, next: Next) -> Response {
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Assigns a request ID, records the metrics, and writes the access log. The only client input in
/// the log is the method and the escaped path: no query and no headers.
pub async fn observe(State(state): State<AppState>, request: Request, next: Next) -> Response {
    let began = Instant::now();
    let id = Uuid::now_v7().to_string();
    let method = method_name(request.method());
    let path: String = request.uri().path().chars().take(LONGEST_PATH).collect();
    let peer = request.extensions().get::<Peer>().map(|peer| peer.0);
    let client = ClientAddress::of(request.headers(), request.extensions(), &state);
    let matched = request.extensions().get::<MatchedPath>().cloned();
    let mut response = next.run(request).await;

    let status = response.status().as_u16();
    let took = began.elapsed();
    let route = matched.as_ref().map_or("(none)", MatchedPath::as_str);
    metrics::request(method, route, status, took);
    tracing::info!(
        target: "booking::access",
        method,
        path,
        status,
        took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
        peer = peer.map(tracing::field::display),
        client = client.map(|client| tracing::field::display(client.0)),
        request = id,
    );
    if let Ok(id) = HeaderValue::from_str(&id) {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    response
}

/// The label of a method. Custom methods share one, so that clients cannot create new label values.
fn method_name(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        Method::OPTIONS => "OPTIONS",
        _ => "OTHER",
    }
}

/// 404, for paths that no route has.
pub async fn not_found() -> ApiError {
    ApiError::NotFound("There is no such path.")
}

/// 405.
pub async fn method_not_allowed() -> ApiError {
    ApiError::MethodNotAllowed
}

/// 500. The panic message goes to the log, not into the response.
pub fn panicked(panic: Box<dyn Any + Send>) -> Response {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("(no text)");
    tracing::error!(panic = ?text, "a handler panicked");
    ApiError::Internal.into_response()
}
