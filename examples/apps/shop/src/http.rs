//! The routes, and the response for each outcome.

use std::num::NonZeroU32;

use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;

use crate::health;
use crate::ledger::{Order, Outcome};
use crate::places::Place;
use crate::sale::{Error, sell};
use crate::store::Store;

pub(crate) fn router(store: Store) -> Router {
    Router::new()
        .route("/items/{item}", get(show))
        .route("/items/{item}/orders", post(order))
        .route("/ready", get(ready))
        .layer(DefaultBodyLimit::max(1024))
        .with_state(store)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    id: String,
    buyer: String,
    quantity: NonZeroU32,
}

async fn order(
    State(store): State<Store>,
    Path(item): Path<u32>,
    Json(Request { id, buyer, quantity }): Json<Request>,
) -> Response {
    if id.is_empty() || buyer.is_empty() {
        return respond(StatusCode::UNPROCESSABLE_ENTITY, "`id` and `buyer` must not be empty");
    }
    if !health::is_up() {
        return unavailable();
    }

    let Some(place) = Place::take(item) else { return unavailable() };
    let order = Order { id: format!("{item}/{id}"), item, buyer, quantity: quantity.get().into() };

    match sell(store, place, item, vec![order]).await.map(|outcomes| outcomes[0]) {
        Ok(Outcome::Placed) => respond(StatusCode::CREATED, "placed"),
        Ok(Outcome::AlreadyPlaced) => respond(StatusCode::OK, "already placed"),
        Ok(Outcome::IdInUse) => respond(StatusCode::CONFLICT, "a different order has this ID"),
        Ok(Outcome::UnknownItem) => respond(StatusCode::NOT_FOUND, "no such item"),
        Ok(Outcome::OverLimit) => respond(StatusCode::CONFLICT, "over the limit for one buyer"),
        Ok(Outcome::SoldOut) => respond(StatusCode::CONFLICT, "not enough in stock"),
        Ok(Outcome::NotProcessed) => unavailable(),
        // The error names servers, so it goes to the log and not to the client.
        Err(error) => {
            tracing::warn!(%error, "an order failed");
            match error {
                Error::Lock(error) if error.http_status() == 503 => unavailable(),
                _ => respond(StatusCode::INTERNAL_SERVER_ERROR, "unknown; retry with the same ID"),
            }
        }
    }
}

async fn show(State(store): State<Store>, Path(item): Path<u32>) -> Response {
    let Ok(stock) = store.stock(item).await else { return unavailable() };

    match stock {
        Ok(Some(stock)) => Json(serde_json::json!({ "stock": stock })).into_response(),
        Ok(None) => respond(StatusCode::NOT_FOUND, "no such item"),
        Err(error) => {
            tracing::warn!(%error, "an item could not be read");
            unavailable()
        }
    }
}

async fn ready() -> Response {
    if health::is_up() {
        respond(StatusCode::OK, "ready")
    } else {
        respond(StatusCode::SERVICE_UNAVAILABLE, "MongoDB is unreachable")
    }
}

fn unavailable() -> Response {
    let response = respond(StatusCode::SERVICE_UNAVAILABLE, "not processed; retry shortly");
    ([("retry-after", "1")], response).into_response()
}

fn respond(status: StatusCode, result: &str) -> Response {
    (status, Json(serde_json::json!({ "result": result }))).into_response()
}
