//! Error pages.

use std::time::Duration;

use axum::extract::{FromRequestParts, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use maud::html;

use super::destination::Destination;
use super::layout::{self, Page, alert};
use super::visitor::Visitor;
use crate::app::AppState;
use crate::error::{ApiError, Conflict};

/// The title of the error for a form that was made for another session, or for none.
pub(super) const OUTDATED: &str = "This form is out of date";

/// What happened, and what to do.
pub(super) fn words(error: &ApiError) -> (&'static str, String) {
    let (_, title) = error.kind();
    match error {
        ApiError::Locked => {
            ("Somebody is booking this slot right now.", "Try again in a moment.".to_owned())
        }
        ApiError::Conflict(Conflict::AlreadyBooked) => (
            "This slot is taken.",
            "Somebody else was faster. Is there another for you?".to_owned(),
        ),
        ApiError::Invalid(_) => ("Something has to be corrected", String::new()),
        ApiError::TooMany(wait) => (title, format!("Try again {}.", from_now(*wait))),
        ApiError::OutcomeOpen(write) => {
            ("It is not known whether that worked.", write.words().to_owned())
        }
        ApiError::Internal => (title, "The fault is logged. Try again later.".to_owned()),
        error => (title, error.detail()),
    }
}

fn from_now(wait: Duration) -> String {
    match wait.as_secs() + u64::from(wait.subsec_nanos() > 0) {
        0 | 1 => "in a second".to_owned(),
        seconds @ 2..=90 => format!("in {seconds} seconds"),
        seconds => format!("in {} minutes", seconds.div_ceil(60)),
    }
}

/// Adds `Retry-After` if the error is worth a retry.
pub(super) fn retry_after(mut response: Response, error: &ApiError) -> Response {
    if let Some(wait) = error.retry_after() {
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds.max(1)));
    }
    response
}

/// A page that has nothing but an error.
pub(super) fn page(visitor: &Visitor, error: &ApiError) -> Response {
    page_of(visitor, error, Destination::default())
}

/// Like `page`, with a link back to `here`.
pub(super) fn page_of(visitor: &Visitor, error: &ApiError, here: Destination) -> Response {
    let (title, text) = words(error);
    retry_after(plain(visitor, error.status(), title, &text, here), error)
}

/// 404: a person followed a link that leads nowhere.
pub(super) async fn unknown(visitor: Visitor) -> Response {
    page(&visitor, &ApiError::NotFound("There is no such page."))
}

/// Renders the errors of the middleware and the router as pages, such as an oversized body, an
/// unsupported method or a full service.
pub(crate) async fn show_problems(
    State(state): State<AppState>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let is_page = path == "/" || path == "/page" || path.starts_with("/page/");
    // The script reads streams, not a person.
    if !is_page || path.ends_with("/events") {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let mut request_parts = parts.clone();
    let mut response = next.run(Request::from_parts(parts, body)).await;
    let Some(error) = response.extensions_mut().remove::<ApiError>() else { return response };
    let Ok(mut visitor) = Visitor::from_request_parts(&mut request_parts, &state).await;
    // The flash message is meant for a redirect's target, so leave it.
    visitor.flash = None;
    let (shown, body) = layout::secure(page(&visitor, &error)).await.into_parts();
    response.headers_mut().remove(header::CONTENT_LENGTH);
    // `Allow` stays.
    response.headers_mut().extend(shown.headers);
    *response.body_mut() = body;
    response
}

/// 403: the request was made by another site's page.
pub(super) fn foreign(visitor: &Visitor) -> Response {
    let text = "The request came from another site, so nothing was done.";
    plain(visitor, StatusCode::FORBIDDEN, "Not allowed", text, Destination::default())
}

/// 403: the form was made for an earlier login than the one that its sender has now.
pub(super) fn outdated(visitor: &Visitor, here: Destination) -> Response {
    let text = "You have logged in since it was opened, perhaps as somebody else. Nothing was \
        done: go back, and try again.";
    plain(visitor, StatusCode::FORBIDDEN, OUTDATED, text, here)
}

fn plain(
    visitor: &Visitor,
    status: StatusCode,
    title: &str,
    text: &str,
    here: Destination,
) -> Response {
    let back = if here == Destination::Bookings { "your bookings" } else { "the slots" };
    let content = html! {
        h1 { "That did not work" }
        (alert(title, &html! { p { (text) } }))
        // Show the flash message here, since this response removes its cookie.
        @if let Some(flash) = visitor.flash { p { (flash.text()) } }
        p { a href=(here) { "Back to " (back) } }
    };
    let title = format!("Error: {title}");
    Page { title: &title, visitor, email: None, here, content }.respond(status, &[])
}

#[cfg(test)]
mod tests {
    use super::{Duration, from_now};

    #[test]
    fn a_wait_is_formatted_for_people() {
        for (wait, text) in [
            (Duration::from_millis(1), "in a second"),
            (Duration::from_millis(1500), "in 2 seconds"),
            (Duration::from_secs(90), "in 90 seconds"),
            (Duration::from_secs(91), "in 2 minutes"),
            (Duration::from_mins(10), "in 10 minutes"),
        ] {
            assert_eq!(from_now(wait), text);
        }
    }
}
