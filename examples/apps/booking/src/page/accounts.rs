//! Registering, logging in and out, by forms.

use std::collections::HashMap;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{Html, html};

use super::destination::Destination;
use super::flash::Flash;
use super::form::{Field, error_summary};
use super::layout::{self, Page, alert, form_fields, notice};
use super::posted::{Posted, Refused};
use super::visitor::Visitor;
use super::{cookies, problem};
use crate::accounts;
use crate::app::AppState;
use crate::auth::Token;
use crate::client_address::ClientAddress;
use crate::domain::{Email, FieldError, FieldErrors, IdempotencyKey, Password};
use crate::error::{ApiError, Conflict};

const EMAIL: Field = Field { name: "email", label: "Email", hint: None };
const PASSWORD: Field = Field { name: "password", label: "Password", hint: None };

/// The two forms, which are nearly the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Login,
    Register,
}

impl Kind {
    fn title(self) -> &'static str {
        match self {
            Self::Login => "Log in",
            Self::Register => "Register",
        }
    }

    fn path(self) -> &'static str {
        match self {
            Self::Login => "/page/login",
            Self::Register => "/page/register",
        }
    }
}

/// What a form shows.
#[derive(Default)]
struct Shown {
    next: Destination,
    email: String,
    error: Option<ApiError>,
}

type Parameters = Query<HashMap<String, String>>;

/// The form of a login.
pub(super) async fn login_form(parameters: Parameters, visitor: Visitor) -> Response {
    empty(Kind::Login, &parameters, visitor)
}

/// The form of a registration.
pub(super) async fn register_form(parameters: Parameters, visitor: Visitor) -> Response {
    empty(Kind::Register, &parameters, visitor)
}

/// Logs in.
pub(super) async fn login(
    State(state): State<AppState>,
    ClientAddress(address): ClientAddress,
    posted: Result<Posted, Refused>,
) -> Response {
    let posted = match posted {
        Ok(posted) => posted,
        Err(refused) => return not_read(Kind::Login, &state, refused).await,
    };
    let next = posted.destination();
    let email = posted.field("email").trim();
    let outcome = match missing(&[("email", email), ("password", posted.field("password"))]) {
        Some(error) => Err(error),
        None => {
            let password = Password::attempt(posted.field("password"));
            accounts::login(&state, address, email, password).await
        }
    };
    match outcome {
        Ok(token) => logged_in(&state, &token, next, None),
        Err(error) => refused(Kind::Login, &posted, next, error),
    }
}

/// Opens an account, and logs its owner in.
pub(super) async fn register(
    State(state): State<AppState>,
    ClientAddress(address): ClientAddress,
    posted: Result<Posted, Refused>,
) -> Response {
    let posted = match posted {
        Ok(posted) => posted,
        Err(refused) => return not_read(Kind::Register, &state, refused).await,
    };
    let next = posted.destination();
    let mut errors = FieldErrors::default();
    let email = errors.take(Email::parse(posted.field("email").trim()));
    let password = errors.take(Password::choose(posted.field("password"), email.as_ref()));
    // Each visitor's CSRF token is unique, so as an idempotency key it makes a resubmitted form
    // return the same account.
    let key = IdempotencyKey::parse(posted.field("csrf"));
    let outcome = match email.zip(password) {
        Some((email, password)) => {
            let opened = accounts::register(&state, address, email, password, key.as_ref()).await;
            // The user never sees the key, so the errors must not mention it.
            opened.map_err(|error| match error {
                ApiError::KeyReused => ApiError::Conflict(Conflict::UserExists),
                error => error,
            })
        }
        None => Err(ApiError::Invalid(errors.into_vec())),
    };
    let token = outcome.and_then(|user| {
        state.tokens.issue(user.id, user.role).map_err(|error| {
            tracing::error!(%error, "a token cannot be signed");
            ApiError::Internal
        })
    });
    match token {
        Ok(token) => logged_in(&state, &token, next, Some(Flash::Welcome)),
        Err(error) => refused(Kind::Register, &posted, next, error),
    }
}

/// Logs out: the browser forgets the token.
pub(super) async fn logout(_posted: Posted) -> Response {
    let session = cookies::removal(cookies::SESSION);
    layout::redirect(Destination::default(), Some(Flash::LoggedOut), &[session])
}

fn missing(fields: &[(&'static str, &str)]) -> Option<ApiError> {
    let missing = fields.iter().filter(|(_, text)| text.is_empty());
    let errors: Vec<_> = missing.map(|(name, _)| FieldError::new(name, "is missing")).collect();
    (!errors.is_empty()).then_some(ApiError::Invalid(errors))
}

fn logged_in(state: &AppState, token: &Token, next: Destination, flash: Option<Flash>) -> Response {
    let session = cookies::session(token, state.settings.clock.now());
    let cookies = [session, cookies::removal(cookies::VISITOR)];
    layout::redirect(next, flash, &cookies)
}

fn empty(kind: Kind, parameters: &Parameters, visitor: Visitor) -> Response {
    let next = Destination::parse(parameters.get("next").map_or("", String::as_str));
    form(kind, visitor, &Shown { next, ..Shown::default() })
}

fn refused(kind: Kind, posted: &Posted, next: Destination, error: ApiError) -> Response {
    let email = posted.field("email").to_owned();
    let shown = Shown { next, email, error: Some(error) };
    filled(kind, &posted.visitor, &shown, &[])
}

/// Handles a rejected form. It is shown again if its cookie is gone or its login has expired. A
/// form that is resubmitted after it succeeded gets the same redirect as before.
async fn not_read(kind: Kind, state: &AppState, refused: Refused) -> Response {
    match refused {
        Refused::Outdated(visitor, fields) if visitor.identity.is_some() => {
            let user = visitor.email(state).await.ok().flatten();
            if user.is_some() && user == Email::parse(fields.text("email").trim()).ok() {
                return layout::redirect(fields.destination(), None, &[]);
            }
            Refused::Outdated(visitor, fields).into_response()
        }
        Refused::Outdated(visitor, fields) if visitor.identity.is_none() => {
            let error = Some(ApiError::Forbidden(
                "Nothing was done. Fill it in again. If this happens again, allow cookies in your browser.",
            ));
            let email = fields.text("email").to_owned();
            form(kind, visitor, &Shown { next: fields.destination(), email, error })
        }
        refused => refused.into_response(),
    }
}

fn form(kind: Kind, mut visitor: Visitor, shown: &Shown) -> Response {
    let bound = visitor.bind();
    filled(kind, &visitor, shown, bound.as_slice())
}

fn filled(
    kind: Kind,
    visitor: &Visitor,
    shown: &Shown,
    cookies: &[cookie::Cookie<'_>],
) -> Response {
    let Shown { next, email, error } = shown;
    let fields = error.as_ref().map_or(&[][..], ApiError::fields);
    let content = html! {
        @if let Some(error) = error { (summary(error, *next)) }
        @else if let Some(flash) = visitor.flash { (notice(&flash.text(), None)) }
        h1 { (kind.title()) }
        // Turn off the browser's validation: its tooltips vanish, and not every screen reader
        // announces them.
        form.fields method="post" action=(kind.path()) novalidate {
            (form_fields(visitor, *next))
            (email_field(email, fields))
            (password_field(kind, fields))
            button.book { (kind.title()) }
        }
        p {
            @match kind {
                Kind::Login => {
                    "No account yet? " a href=(next.register()) { "Register" }
                }
                Kind::Register => {
                    "You have an account? " a href=(next.login()) { "Log in" }
                }
            }
        }
    };
    let (status, title) = match error {
        Some(error) => (error.status(), format!("Error: {}", kind.title())),
        None => (StatusCode::OK, kind.title().to_owned()),
    };
    let page = Page { title: &title, visitor, email: None, here: *next, content };
    let response = page.respond(status, cookies);
    match error {
        Some(error) => problem::retry_after(response, error),
        None => response,
    }
}

/// What is wrong, and what to do.
fn summary(error: &ApiError, next: Destination) -> Html {
    let (title, text) = match error {
        // Nothing else is forbidden here.
        ApiError::Forbidden(text) => (problem::OUTDATED, (*text).to_owned()),
        error => problem::words(error),
    };
    let more = html! {
        @if let ApiError::Invalid(fields) = error {
            (error_summary(&[EMAIL, PASSWORD], fields))
        } @else if let ApiError::Conflict(Conflict::UserExists) = error {
            p { "There is an account with this email address. " a href=(next.login()) { "Log in" } }
        } @else {
            p { (text) }
        }
    };
    alert(title, &more)
}

fn email_field(value: &str, errors: &[FieldError]) -> Html {
    EMAIL.html(errors, |aria| {
        html! {
            input #email name="email" type="email" value=(value) required autocomplete="username"
                autocapitalize="none" spellcheck="false" maxlength="254"
                aria-invalid=[aria.invalid] aria-describedby=[&aria.described_by];
        }
    })
}

fn password_field(kind: Kind, errors: &[FieldError]) -> Html {
    let (autocomplete, hint) = match kind {
        Kind::Login => ("current-password", None),
        Kind::Register => {
            ("new-password", Some("12 characters or more. A few words are easy to remember."))
        }
    };
    Field { hint, ..PASSWORD }.html(errors, |aria| {
        html! {
            input #password name="password" type="password" required autocomplete=(autocomplete)
                aria-invalid=[aria.invalid] aria-describedby=[&aria.described_by];
        }
    })
}
