use axum::extract::{FromRequestParts, OptionalFromRequestParts};
use axum::http::{HeaderMap, header, request::Parts};
use time::OffsetDateTime;

use crate::app::AppState;
use crate::domain::{Role, UserId};
use crate::error::ApiError;

/// The user of a valid token. A handler with this argument responds with 401 to a request without
/// one.
///
/// The token is read only from `Authorization: Bearer`, never from a cookie: a browser sends
/// cookies automatically, which would let other sites make requests as its user. The page
/// authenticates separately, and verifies the same tokens
/// ([`Tokens::verify`](super::Tokens::verify)).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The user.
    pub user: UserId,
    /// What the user may do.
    pub role: Role,
    /// When the token expires.
    pub expires: OffsetDateTime,
}

impl Identity {
    /// Returns `self` if the user is an organiser.
    ///
    /// # Errors
    /// [`ApiError::Forbidden`].
    pub fn organiser(self) -> Result<Self, ApiError> {
        match self.role {
            Role::Organiser => Ok(self),
            Role::Guest => Err(ApiError::Forbidden("Only organisers may do that.")),
        }
    }
}

/// The organiser of a valid token. A handler with this argument responds with 403 to all other
/// users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Organiser(pub Identity);

impl FromRequestParts<AppState> for Organiser {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, ApiError> {
        let identity = <Identity as FromRequestParts<_>>::from_request_parts(parts, state).await?;
        identity.organiser().map(Self)
    }
}

impl FromRequestParts<AppState> for Identity {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, ApiError> {
        let token = bearer(&parts.headers).ok_or(ApiError::Unauthenticated)?;
        state.tokens.verify(token).map_err(|_| ApiError::Unauthenticated)
    }
}

/// The bearer token, if there is exactly one `Authorization` header.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let mut all = headers.get_all(header::AUTHORIZATION).iter();
    let (Some(header), None) = (all.next(), all.next()) else { return None };
    let (scheme, token) = header.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then_some(token)
}

impl OptionalFromRequestParts<AppState> for Identity {
    type Rejection = ApiError;

    /// `None` without `Authorization`; a token that is not valid is still a 401.
    async fn from_request_parts(
        parts: &mut Parts,
        state: &AppState,
    ) -> Result<Option<Self>, ApiError> {
        if !parts.headers.contains_key(header::AUTHORIZATION) {
            return Ok(None);
        }
        <Self as FromRequestParts<AppState>>::from_request_parts(parts, state).await.map(Some)
    }
}
