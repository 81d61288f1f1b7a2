//! Extractors for a request's path, query and headers, which reject with the service's own errors.

use std::collections::HashMap;

use axum::extract::{FromRequestParts, Path, Query};
use axum::http::{HeaderName, HeaderValue, request::Parts};

use crate::app::AppState;
use crate::domain::{self, SlotId};
use crate::error::ApiError;

pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The id of a slot in the path.
pub(super) struct SlotPath(pub(super) SlotId);

impl FromRequestParts<AppState> for SlotPath {
    type Rejection = ApiError;

    /// A malformed id is reported as an unknown slot.
    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, ApiError> {
        let path = Path::<String>::from_request_parts(parts, state).await;
        let id = path.ok().and_then(|Path(text)| SlotId::parse(&text));
        id.map(Self).ok_or(ApiError::NotFound("There is no such slot."))
    }
}

/// The parameters of the query. Of a repeated parameter the last value counts.
pub(super) struct Parameters(pub(super) HashMap<String, String>);

impl FromRequestParts<AppState> for Parameters {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, ApiError> {
        let Ok(Query(parameters)) = Query::from_request_parts(parts, state).await else {
            return Err(ApiError::Malformed("The query is not UTF-8.".into()));
        };
        Ok(Self(parameters))
    }
}

/// The request's `Idempotency-Key`, if it has one.
pub(super) struct IdempotencyKey(pub(super) Option<domain::IdempotencyKey>);

impl FromRequestParts<AppState> for IdempotencyKey {
    type Rejection = !;

    /// Several headers count as one list, since a proxy may join them.
    async fn from_request_parts(parts: &mut Parts, _: &AppState) -> Result<Self, !> {
        let values = parts.headers.get_all(IDEMPOTENCY_KEY).iter().map(HeaderValue::as_bytes);
        Ok(Self(domain::IdempotencyKey::parse(Vec::from_iter(values).join(&b", "[..]))))
    }
}
