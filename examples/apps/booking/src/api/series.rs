use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;

use super::fields::Fields;
use super::request::IdempotencyKey;
use super::views::SeriesView;
use crate::app::AppState;
use crate::auth::Organiser;
use crate::domain::Series;
use crate::error::{ApiError, Problem};

/// Creates up to 400 slots at the same local time on several days. For organisers.
#[utoipa::path(
    post, path = "/series", tag = "slots",
    params(("Idempotency-Key" = Option<String>, Header, description = "Identifies the request, so that it can be retried: any text, such as a UUID.")),
    request_body = Series,
    security(("bearer" = [])),
    responses(
        (status = 201, description = "The slots.", body = SeriesView),
        (status = 400, description = "A field is invalid; `errors` gives the reason.", body = Problem, content_type = "application/problem+json"),
        (status = 401, description = "There is no valid token.", body = Problem, content_type = "application/problem+json"),
        (status = 403, description = "The user is not an organiser.", body = Problem, content_type = "application/problem+json"),
        (status = 415, description = "The body is not `application/json`.", body = Problem, content_type = "application/problem+json"),
        (status = 503, description = "The database is not available. `type` shows whether the outcome is unknown.", body = Problem, content_type = "application/problem+json"),
    ),
)]
pub(super) async fn create(
    State(state): State<AppState>,
    Organiser(identity): Organiser,
    IdempotencyKey(key): IdempotencyKey,
    mut fields: Fields,
) -> Result<(StatusCode, Json<SeriesView>), ApiError> {
    let mut text = |name| fields.string(name).unwrap_or_default();
    let series = Series {
        title: text("title"),
        day: text("day"),
        from: text("from"),
        to: text("to"),
        zone: text("zone"),
        repeat: text("repeat"),
        until: text("until"),
    };
    let series = fields.finish(Some(series))?;
    let slots = crate::series::create(&state, identity.user, key.as_ref(), &series).await?;
    let slots = slots.iter().map(|slot| slot.id.to_string()).collect();
    Ok((StatusCode::CREATED, Json(SeriesView { slots })))
}
