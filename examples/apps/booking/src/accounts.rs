//! Registration and login, shared by the API and the page.

use std::net::IpAddr;

use crate::app::AppState;
use crate::auth::{HashError, Lane, Token};
use crate::domain::{Email, IdempotencyKey, NetworkMark, Password, Role, User, UserId};
use crate::error::{ApiError, Conflict, Write};
use crate::limits::Login;

/// The number of networks that are known to an account. The oldest is forgotten first.
const MOST_NETWORKS: usize = 8;

/// Registers a guest account. With an idempotency key, a repeated request returns the account that
/// it created before.
///
/// # Errors
/// [`ApiError::TooMany`]; [`ApiError::Conflict`] if the email address is taken (which reveals that
/// the account exists, so registrations are rate-limited); [`ApiError::KeyReused`] if the key was
/// used with another password; [`ApiError::Unavailable`], [`ApiError::OutcomeOpen`].
///
/// # Cancel safety
/// A dropped call may have created the account.
pub async fn register(
    state: &AppState,
    address: IpAddr,
    email: Email,
    password: Password,
    key: Option<&IdempotencyKey>,
) -> Result<User, ApiError> {
    state.limits.register(address)?;
    let id = key.map_or_else(UserId::random, |key| key.user(&email));
    let password_hash = state.passwords.hash(password.clone(), address).await?;
    // Trust the registering network, or strangers could lock the owner out before the first login.
    let networks = vec![state.networks.mark(id, address)];
    let user = User { id, email, password_hash, role: Role::Guest, networks };
    match state.repository.insert_user(&user).await {
        Ok(true) => Ok(user),
        Ok(false) if key.is_some() => opened_before(state, address, user, password).await,
        Ok(false) => Err(ApiError::Conflict(Conflict::UserExists)),
        Err(error) => {
            tracing::warn!(error = ?error.to_string(), "the outcome of creating an account is unknown");
            Err(ApiError::OutcomeOpen(Write::Account { keyed: key.is_some() }))
        }
    }
}

/// Returns the existing account if the same request created it: with the same key, from which the
/// id is derived, and with the same email address and password.
async fn opened_before(
    state: &AppState,
    address: IpAddr,
    requested: User,
    password: Password,
) -> Result<User, ApiError> {
    let found = state.repository.user_by_email(&requested.email).await?;
    let Some(found) = found.filter(|found| found.id == requested.id) else {
        return Err(ApiError::Conflict(Conflict::UserExists));
    };
    // A person who knows the key can try passwords here, so it counts as a login.
    let login = Login { address, email: &requested.email, known: false };
    let right = is_right(state, login, password, Some(found.password_hash.clone())).await?;
    if right { Ok(found) } else { Err(ApiError::KeyReused) }
}

/// Verifies a password, if the rate limits allow another failed login.
async fn is_right(
    state: &AppState,
    login: Login<'_>,
    password: Password,
    hash: Option<String>,
) -> Result<bool, ApiError> {
    // Reject a rate-limited login before it queues for a turn.
    state.limits.check(login)?;
    let lane = if login.known { Lane::Known } else { Lane::Strangers };
    let turn = state.passwords.turn(lane, login.address).await?;
    // Check again, since other logins may have failed during the wait.
    state.limits.compare(login)?;
    let right = turn.verify(password, hash).await?;
    if !right {
        state.limits.failed(login);
    }
    Ok(right)
}

/// Logs in, and returns a token.
///
/// An unknown account and a wrong password get the same response and take the same work: each
/// spelling of the password is hashed once.
///
/// # Errors
/// [`ApiError::TooMany`]; [`ApiError::WrongCredentials`]; [`ApiError::Unavailable`].
///
/// # Cancel safety
/// A dropped login is not counted as a failure.
pub async fn login(
    state: &AppState,
    address: IpAddr,
    email: &str,
    password: Password,
) -> Result<Token, ApiError> {
    // No account can have a malformed email address or an overlong password.
    let Ok(email) = Email::parse(email) else { return Err(ApiError::WrongCredentials) };
    if password.is_too_long() {
        return Err(ApiError::WrongCredentials);
    }

    let is_refused = state.samples.get().is_some_and(|samples| samples.refuses(&email, &password));
    let user = state.repository.user_by_email(&email).await?.filter(|_| !is_refused);

    let mark = |user: &User| state.networks.mark(user.id, address);
    let known = user.as_ref().is_some_and(|user| user.networks.contains(&mark(user)));
    let hash = user.as_ref().map(|user| user.password_hash.clone());
    let login = Login { address, email: &email, known };
    let right = is_right(state, login, password, hash).await?;
    let user = user.filter(|_| right).ok_or(ApiError::WrongCredentials)?;
    if !known {
        remember(state, &user, mark(&user)).await;
    }
    state.tokens.issue(user.id, user.role).map_err(|error| {
        tracing::error!(%error, "a token cannot be signed");
        ApiError::Internal
    })
}

/// Records that a user has logged in from a network. Of two concurrent logins only one may be
/// recorded, and the next login from the other network corrects that.
async fn remember(state: &AppState, user: &User, mark: NetworkMark) {
    let mut networks = user.networks.clone();
    networks.push(mark);
    let surplus = networks.len().saturating_sub(MOST_NETWORKS);
    networks.drain(..surplus);
    if let Err(error) = state.repository.set_networks(user.id, &networks).await {
        tracing::warn!(error = ?error.to_string(), "a login could not be recorded");
    }
}

impl From<HashError> for ApiError {
    fn from(error: HashError) -> Self {
        match error {
            HashError::Busy => Self::Unavailable,
            error => {
                tracing::error!(%error, "a password cannot be hashed");
                Self::Internal
            }
        }
    }
}
