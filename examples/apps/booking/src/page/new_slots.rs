//! The form that creates slots.

use std::collections::HashMap;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use maud::{Html, html};
use uuid::Uuid;

use super::destination::Destination;
use super::flash::Flash;
use super::form::{Field, error_summary};
use super::layout::{Page, alert, form_fields, redirect};
use super::posted::Posted;
use super::visitor::Visitor;
use super::{days, organise, problem};
use crate::app::AppState;
use crate::domain::{Day, FieldError, IdempotencyKey, Repeat, Series};
use crate::error::ApiError;
use crate::series;

const TITLE: Field = Field { name: "title", label: "Title", hint: None };
const DAY: Field = Field { name: "day", label: "Day", hint: None };
const FROM: Field = Field { name: "from", label: "From", hint: None };
const TO: Field = Field { name: "to", label: "To", hint: None };
const ZONE: Field = Field {
    name: "zone",
    label: "Time zone",
    hint: Some("Such as Europe/Berlin. Slots keep their time there, in summer and winter."),
};
const UNTIL: Field = Field {
    name: "until",
    label: "Until",
    hint: Some("The last day. Leave it empty for one slot."),
};
const REPEAT: Field = Field { name: "repeat", label: "Repeat", hint: None };

/// The form, for a day.
pub(super) async fn empty(
    State(state): State<AppState>,
    Query(parameters): Query<HashMap<String, String>>,
    visitor: Visitor,
) -> Response {
    let day = parameters.get("day").and_then(|day| Day::parse(day).ok());
    let day = day.unwrap_or_else(|| Day::of(state.settings.clock.now()));
    let here = Destination::organise(day);
    if let Err(refusal) = organise::identity(&visitor, here) {
        return *refusal;
    }
    let series = Series {
        day: day.to_string(),
        from: "09:00".to_owned(),
        to: "10:00".to_owned(),
        // The script replaces this with the browser's time zone.
        zone: "UTC".to_owned(),
        ..Series::default()
    };
    let key = Uuid::new_v4().to_string();
    form(&state, &visitor, here, &series, &key, None).await
}

/// Creates the slots.
pub(super) async fn create(State(state): State<AppState>, posted: Posted) -> Response {
    let here = posted.destination();
    let identity = match organise::identity(&posted.visitor, here) {
        Ok(identity) => identity,
        Err(refusal) => return *refusal,
    };
    let text = |field: Field| posted.field(field.name).trim().to_owned();
    let series = Series {
        title: text(TITLE),
        day: text(DAY),
        from: text(FROM),
        to: text(TO),
        zone: text(ZONE),
        repeat: text(REPEAT),
        until: text(UNTIL),
    };
    // Each form has a key of its own, so one that is sent twice creates its slots once.
    let key = posted.field("key");
    let parsed = IdempotencyKey::parse(key);
    match series::create(&state, identity.user, parsed.as_ref(), &series).await {
        Ok(slots) => {
            let page = match slots.first() {
                Some(slot) => Destination::Organise(days::page_of(&state, slot).await),
                None => here,
            };
            redirect(page, Some(Flash::Created(slots.len())), &[])
        }
        Err(error) => form(&state, &posted.visitor, here, &series, key, Some(&error)).await,
    }
}

async fn form(
    state: &AppState,
    visitor: &Visitor,
    here: Destination,
    series: &Series,
    key: &str,
    error: Option<&ApiError>,
) -> Response {
    let errors = error.map_or(&[][..], ApiError::fields);
    let content = html! {
        @if let Some(error) = error { (summary(error)) }
        h1 { "Create slots" }
        // Turn off the browser's validation: its tooltips vanish, and not every screen reader
        // announces them.
        form.fields method="post" action="/page/slots/new" novalidate
            data-local[error.is_none()]
        {
            (form_fields(visitor, here))
            input type="hidden" name="key" value=(key);
            (input(TITLE, "text", &series.title, errors))
            (input(DAY, "date", &series.day, errors))
            div.pair {
                (input(FROM, "time", &series.from, errors))
                (input(TO, "time", &series.to, errors))
            }
            (input(ZONE, "text", &series.zone, errors))
            (repeat(&series.repeat, errors))
            (input(UNTIL, "date", &series.until, errors))
            button.book { "Create" }
        }
        p { a href=(here) { "Back to the slots" } }
    };
    let (status, title) = match error {
        Some(error) => (error.status(), "Error: Create slots"),
        None => (StatusCode::OK, "Create slots"),
    };
    let email = visitor.email(state).await.ok().flatten();
    let page = Page { title, visitor, email: email.as_ref(), here, content };
    let response = page.respond(status, &[]);
    match error {
        Some(error) => problem::retry_after(response, error),
        None => response,
    }
}

fn summary(error: &ApiError) -> Html {
    let (title, text) = problem::words(error);
    let fields = [TITLE, DAY, FROM, TO, ZONE, REPEAT, UNTIL];
    let more = match error {
        ApiError::Invalid(errors) => error_summary(&fields, errors),
        _ => html! { p { (text) } },
    };
    alert(title, &more)
}

fn input(field: Field, kind: &str, value: &str, errors: &[FieldError]) -> Html {
    let name = field.name;
    field.html(errors, |aria| {
        html! {
            input id=(name) name=(name) type=(kind) value=(value) autocomplete="off"
                aria-invalid=[aria.invalid] aria-describedby=[&aria.described_by];
        }
    })
}

fn repeat(chosen: &str, errors: &[FieldError]) -> Html {
    let words = |repeat| match repeat {
        Repeat::Daily => "Every day",
        Repeat::Weekdays => "Monday to Friday",
        Repeat::Weekly => "Every week",
    };
    REPEAT.html(errors, |aria| {
        html! {
            select id=(REPEAT.name) name=(REPEAT.name) aria-invalid=[aria.invalid]
                aria-describedby=[&aria.described_by]
            {
                @for repeat in Repeat::ALL {
                    option value=(repeat.name()) selected[repeat.name() == chosen] { (words(repeat)) }
                }
            }
        }
    })
}
