//! The web interface.
//!
//! It is rendered on the server, and links and forms are enough to use it. A form's response
//! redirects to a page that shows the result, so reloading repeats nothing. A small script keeps
//! the list of slots live (`events`).
//!
//! A session is the API's token in a cookie that scripts cannot read. Another site could make a
//! browser send that cookie, so every change needs a form from one of our pages, with a token for
//! that session (`csrf`).

mod accounts;
mod assets;
mod cookies;
mod csrf;
mod day_list;
mod days;
mod destination;
mod events;
mod flash;
mod form;
mod layout;
mod new_slots;
mod organise;
mod posted;
mod problem;
mod segment;
mod slot_item;
mod slots;
mod visitor;

use axum::Router;
use axum::middleware::map_response;
use axum::routing::{get, post};

pub(crate) use self::problem::show_problems;
use crate::app::AppState;

/// The page's routes.
pub fn routes() -> Router<AppState> {
    Router::new()
        .route("/", get(days::today))
        .route("/page/days/{day}", get(days::one))
        .route("/page/bookings", get(days::bookings))
        .route("/page/days/{day}/events", get(events::stream))
        .route("/page/days/{day}/next-free", get(days::next_free))
        .route("/page/organise/{day}", get(organise::day))
        .route("/page/slots/new", get(new_slots::empty).post(new_slots::create))
        .route("/page/slots/{id}", get(slots::show))
        // A browser stays at these URLs after a refusal, and its user may request them again with
        // GET.
        .route("/page/slots/{id}/book", get(slots::show).post(slots::book))
        .route("/page/slots/{id}/cancel", get(slots::show).post(slots::cancel))
        .route("/page/slots/{id}/delete", get(slots::show).post(slots::delete))
        .route("/page/login", get(accounts::login_form).post(accounts::login))
        .route("/page/register", get(accounts::register_form).post(accounts::register))
        .route("/page/logout", post(accounts::logout))
        .route("/page/assets/{name}", get(assets::serve))
        .route("/page/{*path}", get(problem::unknown))
        .layer(map_response(layout::secure))
}
