//! The slots of a day for organisers: who has them, and which can be deleted.

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use maud::html;

use super::day_list::{self, Place};
use super::days::{NO_SUCH_DAY, navigation};
use super::destination::Destination;
use super::flash::Flash;
use super::layout::{Page, form_fields, notice, redirect, redirect_to};
use super::problem;
use super::slot_item::{self, FORM, milliseconds};
use super::visitor::Visitor;
use crate::app::AppState;
use crate::auth::Identity;
use crate::domain::{Day, DayPage, Email, Slot};
use crate::error::ApiError;
use crate::events::slots_of;

/// The visitor's identity if it is an organiser. Otherwise an error page, or a redirect to a login
/// that returns to `here`.
pub(super) fn identity(visitor: &Visitor, here: Destination) -> Result<Identity, Box<Response>> {
    let Some(identity) = visitor.identity else {
        return Err(redirect_to(&here.login(), Some(Flash::LogInFirst), &[]).into());
    };
    identity.organiser().map_err(|error| problem::page(visitor, &error).into())
}

/// The slots of a day.
pub(super) async fn day(State(state): State<AppState>, uri: Uri, visitor: Visitor) -> Response {
    let here = Destination::parse(uri.path_and_query().map_or("", |path| path.as_str()));
    if let Err(refusal) = identity(&visitor, here) {
        return *refusal;
    }
    let Destination::Organise(page) = here else { return problem::page(&visitor, &NO_SUCH_DAY) };
    match show(&state, &visitor, page).await {
        Ok(response) => response,
        Err(error) => problem::page_of(&visitor, &error, here),
    }
}

async fn show(state: &AppState, visitor: &Visitor, page: DayPage) -> Result<Response, ApiError> {
    let slots = slots_of(&*state.repository, page).await?;
    if slots.slots.is_empty()
        && let Some(earlier) = page.earlier()
    {
        // The last slot of this page was deleted.
        return Ok(redirect(Destination::Organise(earlier), None, &[]));
    }
    let owner = |slot: &Slot| slot.booking.as_ref().map(|booking| booking.user);
    let owners: Vec<_> = slots.slots.iter().filter_map(owner).collect();
    let users = state.repository.users(&owners).await?;
    let email = |slot: &Slot| -> Option<&Email> {
        let owner = owner(slot)?;
        users.iter().find(|user| user.id == owner).map(|user| &user.email)
    };
    let (day, now) = (page.day(), state.settings.clock.now());
    let today = Day::of(now);
    let title = format!("Organise {}", slot_item::long(day));
    let here = Destination::Organise(page);
    let content = html! {
        @if let Some(flash) = visitor.flash { (notice(&flash.text(), None)) }
        h1 { (title) }
        (navigation([day.previous(), today, day.next()].map(Destination::organise), day == today))
        p.call {
            a href={ "/page/slots/new?day=" (day) } { "Create slots" } " or "
            a href=(Destination::Day(page)) { "see the day as guests do" } "."
        }
        p.hint {
            "Times are in UTC. This is how it was at " (slot_item::clock(now)) ". A slot that \
             somebody has can be deleted once its owner has cancelled."
        }
        // This live region holds only the changes, so that a screen reader announces nothing else.
        p #news.unseen role="status" {}
        form id=(FORM) method="post" { (form_fields(visitor, here)) }
        @if slots.slots.is_empty() { p { "There are no slots on this day." } }
        (day_list::pages(Destination::Organise, page, &slots, Place::Above))
        ol #slots role="list" data-now=(milliseconds(now)) {
            @for slot in slots.slots.iter() { (slot_item::organised(slot, email(slot), now)) }
        }
        (day_list::pages(Destination::Organise, page, &slots, Place::Below))
    };
    let email = visitor.email(state).await?;
    let page = Page { title: &title, visitor, email: email.as_ref(), here, content };
    Ok(page.respond(StatusCode::OK, &[]))
}
