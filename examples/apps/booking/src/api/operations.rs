use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderName, header};
use serde::Serialize;
use utoipa::ToSchema;

use crate::app::AppState;
use crate::error::{ApiError, Problem};

/// The timeout of each readiness check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The status of a service that is alive, or ready.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Health {
    status: &'static str,
}

/// Whether the process is alive. It checks no dependency, since a restart would not fix one.
#[utoipa::path(
    get, path = "/healthz", tag = "operations",
    security(()),
    responses((status = 200, description = "The process is running.", body = Health)),
)]
pub(super) async fn healthz() -> Json<Health> {
    Json(Health { status: "alive" })
}

/// Whether the replica is ready: the locks and the database respond, and it is not shutting down.
#[utoipa::path(
    get, path = "/readyz", tag = "operations",
    security(()),
    responses(
        (status = 200, description = "The locks and the database are available.", body = Health),
        (status = 503, description = "The locks or the database are unavailable; the log has the reason.", body = Problem, content_type = "application/problem+json"),
    ),
)]
pub(super) async fn readyz(State(state): State<AppState>) -> Result<Json<Health>, ApiError> {
    if state.ended.is_cancelled() {
        return Err(ApiError::Unavailable);
    }
    let both = async { tokio::join!(state.locks.ping(), state.repository.ping()) };
    let Ok((locks, database)) = tokio::time::timeout(CHECK_TIMEOUT, both).await else {
        tracing::warn!("not ready: no response within {CHECK_TIMEOUT:?}");
        return Err(ApiError::Unavailable);
    };
    locks.map_err(|error| {
        tracing::warn!(error = ?error.to_string(), "not ready: the lock store does not respond");
        ApiError::Unavailable
    })?;
    database?;
    Ok(Json(Health { status: "ready" }))
}

/// The service's metrics, in the Prometheus text format.
#[utoipa::path(
    get, path = "/metrics", tag = "operations",
    security(()),
    responses((status = 200, description = "The metrics.", content_type = "text/plain", body = String)),
)]
pub(super) async fn metrics(
    State(state): State<AppState>,
) -> ([(HeaderName, &'static str); 1], String) {
    const KIND: &str = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, KIND)], state.metrics.render())
}
