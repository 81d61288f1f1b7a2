use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::request::SlotPath;
use super::views::{BookingView, Bookings, SlotView};
use crate::app::AppState;
use crate::auth::{Identity, Organiser};
use crate::booking::Booked;
use crate::error::{ApiError, Problem};

/// Books a slot. The request is idempotent. The slots of one person may overlap.
#[utoipa::path(
    post, path = "/slots/{id}/book", tag = "bookings",
    params(("id" = String, Path, format = Uuid)),
    security(("bearer" = [])),
    responses(
        (status = 201, description = "It is yours now.", body = SlotView),
        (status = 200, description = "It was yours already.", body = SlotView),
        (status = 401, description = "There is no valid token.", body = Problem, content_type = "application/problem+json"),
        (status = 404, description = "There is no such slot.", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "Another user has booked it, it has begun, or you have reached the limit for that day.", body = Problem, content_type = "application/problem+json"),
        (status = 423, description = "Somebody is booking it right now, or you are booking another; see `Retry-After`.", body = Problem, content_type = "application/problem+json", headers(("Retry-After" = u64))),
        (status = 503, description = "The locks or the database are not available. `type` shows whether the outcome is unknown.", body = Problem, content_type = "application/problem+json"),
    ),
)]
pub(super) async fn book(
    State(state): State<AppState>,
    identity: Identity,
    SlotPath(id): SlotPath,
) -> Result<(StatusCode, Json<SlotView>), ApiError> {
    let (status, slot) = match state.bookings.book(id, identity.user).await? {
        Booked::Now(slot) => (StatusCode::CREATED, slot),
        Booked::Already(slot) => (StatusCode::OK, slot),
    };
    Ok((status, Json(SlotView::new(&slot, Some(identity.user)))))
}

/// Shows who has booked a slot. For organisers.
#[utoipa::path(
    get, path = "/slots/{id}/booking", tag = "bookings",
    params(("id" = String, Path, format = Uuid)),
    security(("bearer" = [])),
    responses(
        (status = 200, description = "The booking.", body = BookingView),
        (status = 401, description = "There is no valid token.", body = Problem, content_type = "application/problem+json"),
        (status = 403, description = "The user is not an organiser.", body = Problem, content_type = "application/problem+json"),
        (status = 404, description = "There is no such slot, or it is not booked.", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "The database is not available.", body = Problem, content_type = "application/problem+json"),
    ),
)]
pub(super) async fn owner(
    State(state): State<AppState>,
    _: Organiser,
    SlotPath(id): SlotPath,
) -> Result<Json<BookingView>, ApiError> {
    let slot = state.repository.slot(id).await?;
    let slot = slot.ok_or(ApiError::NotFound("There is no such slot."))?;
    let booking = slot.booking.ok_or(ApiError::NotFound("Nobody has this slot."))?;
    let user = state.repository.user(booking.user).await?;
    let email = user.map(|user| user.email.to_string());
    Ok(Json(BookingView { user: booking.user, email, at: booking.at }))
}

/// Cancels a booking. Only its owner may do so.
#[utoipa::path(
    delete, path = "/slots/{id}/booking", tag = "bookings",
    params(("id" = String, Path, format = Uuid)),
    security(("bearer" = [])),
    responses(
        (status = 200, description = "The slot is free again.", body = SlotView),
        (status = 401, description = "There is no valid token.", body = Problem, content_type = "application/problem+json"),
        (status = 403, description = "Somebody else has it.", body = Problem, content_type = "application/problem+json"),
        (status = 404, description = "There is no such slot, or it is not booked.", body = Problem, content_type = "application/problem+json"),
        (status = 409, description = "It has begun.", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "The database or the slot's lock is not available. `type` shows whether the outcome is unknown.", body = Problem, content_type = "application/problem+json"),
    ),
)]
pub(super) async fn cancel(
    State(state): State<AppState>,
    identity: Identity,
    SlotPath(id): SlotPath,
) -> Result<Json<SlotView>, ApiError> {
    let slot = state.bookings.cancel(id, identity.user).await?;
    Ok(Json(SlotView::new(&slot, Some(identity.user))))
}

/// Your slots that have not ended.
#[utoipa::path(
    get, path = "/me/bookings", tag = "bookings",
    security(("bearer" = [])),
    responses(
        (status = 200, description = "Your slots.", body = Bookings),
        (status = 401, description = "There is no valid token.", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "The database is not available.", body = Problem, content_type = "application/problem+json"),
    ),
)]
pub(super) async fn mine(
    State(state): State<AppState>,
    identity: Identity,
) -> Result<Json<Bookings>, ApiError> {
    let slots = state.repository.slots_of(identity.user, state.settings.clock.now()).await?;
    let slots = slots.iter().map(|slot| SlotView::new(slot, Some(identity.user))).collect();
    Ok(Json(Bookings { slots }))
}
