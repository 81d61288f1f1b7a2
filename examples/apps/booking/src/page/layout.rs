//! What all pages have in common.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use cookie::Cookie;
use maud::{DOCTYPE, Html, html};

use super::assets::{ICON, SCRIPT, STYLE};
use super::cookies;
use super::destination::Destination;
use super::flash::Flash;
use super::visitor::Visitor;
use crate::domain::Email;

/// Allows only our own scripts, styles and other files, sends forms and streams only to us, and
/// forbids framing.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src 'self' data:; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'";

/// A page.
pub(super) struct Page<'a> {
    /// What it is called in tabs and bookmarks.
    pub(super) title: &'a str,
    /// The visitor who requested the page.
    pub(super) visitor: &'a Visitor,
    /// The user's address, if it is known.
    pub(super) email: Option<&'a Email>,
    /// Where to come back to after a login.
    pub(super) here: Destination,
    /// What is in `main`.
    pub(super) content: Html,
}

impl Page<'_> {
    /// Its HTML.
    pub(super) fn html(&self) -> String {
        let Self { title, visitor, email, here, content } = self;
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (title) " – Booking" }
                    link rel="stylesheet" href=(STYLE.path());
                    link rel="icon" type="image/svg+xml" href=(ICON.path());
                    script src=(SCRIPT.path()) defer {}
                }
                body {
                    a.skip href="#main" { "Skip to the content" }
                    header.top {
                        a.brand href="/" { "Booking" }
                        @if visitor.identity.is_some() {
                            p.who { @if let Some(email) = email { (email) } }
                        }
                        nav aria-label="Account" {
                            @if visitor.identity.is_some() {
                                a href="/page/bookings" { "Your bookings" }
                                form method="post" action="/page/logout" {
                                    (form_fields(visitor, *here))
                                    button.quiet { "Log out" }
                                }
                            } @else {
                                a href=(here.login()) { "Log in" }
                                a href=(here.register()) { "Register" }
                            }
                        }
                    }
                    main #main tabindex="-1" { (content) }
                    footer { p.hint { "For programs: " a href="/docs" { "the API" } } }
                }
            }
        };
        page.into_string()
    }

    /// Builds the response with this page as its body.
    pub(super) fn respond(&self, status: StatusCode, cookies: &[Cookie<'_>]) -> Response {
        let html = [(header::CONTENT_TYPE, "text/html; charset=utf-8")];
        let mut response = (status, html, self.html()).into_response();
        // Remove the flash cookie, so that its message is shown only once.
        if self.visitor.flash.is_some() {
            cookies::set(response.headers_mut(), &cookies::removal(cookies::FLASH));
        }
        cookies.iter().for_each(|cookie| cookies::set(response.headers_mut(), cookie));
        response
    }
}

/// The hidden fields of a visitor's form: the CSRF token, and the page to return to if a new login
/// is needed.
pub(super) fn form_fields(visitor: &Visitor, next: Destination) -> Html {
    html! {
        input type="hidden" name="csrf" value=(visitor.csrf().unwrap_or_default());
        input type="hidden" name="next" value=(next);
    }
}

/// A status message. It takes the focus, so that a screen reader starts with it.
pub(super) fn notice(text: &str, more: Option<Html>) -> Html {
    html! {
        div.notice tabindex="-1" autofocus role="group" aria-label="Message" {
            p { (text) @if let Some(more) = more { " " (more) } }
        }
    }
}

/// An error message, which takes the focus as a notice does.
pub(super) fn alert(title: &str, more: &Html) -> Html {
    html! {
        div.problem tabindex="-1" autofocus role="group" aria-labelledby="problem" {
            h2 #problem { (title) }
            (more)
        }
    }
}

/// Redirects to another page, which the browser fetches with GET and which shows `flash`.
pub(super) fn redirect(to: Destination, flash: Option<Flash>, cookies: &[Cookie<'_>]) -> Response {
    redirect_to(&to.to_string(), flash, cookies)
}

/// Like `redirect`, for one of our paths that is not a `Destination`.
pub(super) fn redirect_to(path: &str, flash: Option<Flash>, cookies: &[Cookie<'_>]) -> Response {
    let mut response = Redirect::to(path).into_response();
    let headers = response.headers_mut();
    cookies.iter().for_each(|cookie| cookies::set(headers, cookie));
    if let Some(flash) = flash {
        cookies::set(headers, &cookies::flash(flash));
    }
    response
}

/// Adds the security headers of the web interface.
pub(super) async fn secure(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers
        .insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_SECURITY_POLICY));
    // With `no-referrer`, browsers send `Origin: null` with our own forms.
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    response
}
