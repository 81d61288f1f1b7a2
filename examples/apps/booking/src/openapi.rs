//! The API's description, generated from the code: OpenAPI 3.1 at `/openapi.json`, and a
//! self-contained page at `/docs`.

mod page;

use axum::http::header;
use axum::response::Html;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::Value;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{Info, OpenApi, Server};

use crate::app::AppState;

const POLICY: &str =
    "default-src 'none'; style-src 'self'; frame-ancestors 'none'; base-uri 'none'";

/// The routes that show `api`.
pub fn routes(mut api: OpenApi) -> Router<AppState> {
    api.info = Info::new("Booking", env!("CARGO_PKG_VERSION"));
    let description = "Slots and their bookings. Besides the listed responses, any request may \
        return 408 if its body is slow, 413 if the body exceeds 16 KiB, 500 or 503.";
    api.info.description = Some(description.to_owned());
    // The server URL is relative to wherever the description was fetched.
    api.servers = Some(vec![Server::new("/")]);
    let bearer = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).bearer_format("JWT").build();
    let components = api.components.get_or_insert_default();
    components.add_security_scheme("bearer", SecurityScheme::Http(bearer));
    // It is made of strings and maps, so there is nothing that could fail.
    let mut api = serde_json::to_value(api).unwrap_or(Value::Null);
    close_bodies(&mut api);
    let page = page::html(&api);
    let policy = [(header::CONTENT_SECURITY_POLICY, POLICY)];
    let style = [(header::CONTENT_TYPE, "text/css; charset=utf-8")];
    Router::new()
        .route("/openapi.json", get(async move || Json(api)))
        .route("/docs", get(async move || (policy, Html(page))))
        .route("/docs.css", get(async move || (style, page::STYLE)))
}

/// Marks each request body's schema as having no additional properties, since the service rejects
/// them.
fn close_bodies(api: &mut Value) {
    let operations = api["paths"].as_object().into_iter().flat_map(|paths| paths.values());
    let bodies: Vec<String> = operations
        .filter_map(Value::as_object)
        .flat_map(|operations| operations.values())
        .filter_map(|operation| {
            operation.pointer("/requestBody/content/application~1json/schema/$ref")?.as_str()
        })
        .filter_map(|reference| reference.strip_prefix('#').map(str::to_owned))
        .collect();
    for body in bodies {
        if let Some(Value::Object(schema)) = api.pointer_mut(&body) {
            schema.insert("additionalProperties".to_owned(), Value::Bool(false));
        }
    }
}
