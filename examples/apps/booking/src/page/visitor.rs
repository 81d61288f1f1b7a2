//! The visitor of a page.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use cookie::Cookie;
use rand::Rng;

use super::flash::Flash;
use super::{cookies, csrf};
use crate::app::AppState;
use crate::auth::Identity;
use crate::domain::Email;
use crate::error::ApiError;

/// The sender of a request, as identified by its cookies.
#[derive(Debug)]
pub(super) struct Visitor {
    /// The user who is logged in, if any.
    pub(super) identity: Option<Identity>,
    /// The message about the last form.
    pub(super) flash: Option<Flash>,
    /// The cookie that forms are bound to: the session, or else the visitor's.
    key: Option<String>,
}

impl Visitor {
    /// The token of this visitor's forms.
    pub(super) fn csrf(&self) -> Option<String> {
        self.key.as_deref().map(csrf::token)
    }

    /// Whether this is the token of this visitor's forms.
    pub(super) fn is_token(&self, token: &str) -> bool {
        self.key.as_deref().is_some_and(|key| csrf::is_right(token, key))
    }

    /// Binds forms to a new visitor cookie, which the caller must set. Returns `None` if they are
    /// already bound.
    pub(super) fn bind(&mut self) -> Option<Cookie<'static>> {
        if self.key.is_some() {
            return None;
        }
        let mut bytes = [0; 16];
        rand::rng().fill_bytes(&mut bytes);
        let key: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let cookie = cookies::visitor(&key);
        self.key = Some(key);
        Some(cookie)
    }

    /// The email address of the logged-in user.
    pub(super) async fn email(&self, state: &AppState) -> Result<Option<Email>, ApiError> {
        let Some(identity) = self.identity else { return Ok(None) };
        Ok(state.repository.user(identity.user).await?.map(|user| user.email))
    }
}

impl FromRequestParts<AppState> for Visitor {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, !> {
        let session = cookies::get(&parts.headers, cookies::SESSION)
            .and_then(|token| Some((state.tokens.verify(&token).ok()?, token)));
        let (identity, session) = session.unzip();
        let visitor = || cookies::get(&parts.headers, cookies::VISITOR);
        let key = session.or_else(visitor).filter(|key| !key.is_empty());
        let flash = cookies::get(&parts.headers, cookies::FLASH);
        Ok(Self { identity, flash: flash.as_deref().and_then(Flash::parse), key })
    }
}
