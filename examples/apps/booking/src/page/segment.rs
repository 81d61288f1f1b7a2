//! An extractor for a path parameter.

use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;

/// A path's only parameter. Invalid UTF-8, as in `/page/days/%ff`, becomes an empty string, so the
/// visitor gets the usual "not found" page.
#[derive(Debug)]
pub(super) struct Segment(pub(super) String);

impl<S: Send + Sync> FromRequestParts<S> for Segment {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, !> {
        let text = Path::<String>::from_request_parts(parts, state).await;
        Ok(Self(text.map_or_else(|_| String::new(), |Path(text)| text)))
    }
}
