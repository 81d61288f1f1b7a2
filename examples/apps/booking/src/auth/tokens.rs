use std::time::Duration;

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use super::{Identity, Secret, hs256};
use crate::clock::Clock;
use crate::domain::{Role, UserId};

/// Issuer and audience: a token of another program with the same secret is not valid here.
const ISSUER: &str = "booking";

/// How far the clocks of two replicas may be apart.
const LEEWAY: time::Duration = time::Duration::seconds(5);

/// The maximum length of a token, far above any that the service issues.
const LONGEST: usize = 1024;

/// Issues and verifies tokens.
pub struct Tokens {
    signing: EncodingKey,
    verifying: DecodingKey,
    validation: Validation,
    lifetime: Duration,
    clock: Clock,
}

/// An issued token.
#[derive(Debug)]
pub struct Token {
    /// Its text.
    pub text: String,
    /// When it expires.
    pub expires: OffsetDateTime,
}

/// The token was not issued by this service, or has expired. The error does not say which.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the token is not valid")]
pub struct InvalidToken;

/// The claims of a token. They include the role, so that no request has to look it up. A revoked
/// role therefore lasts until the token expires.
#[derive(Serialize, Deserialize)]
struct Claims {
    sub: UserId,
    role: Role,
    iss: String,
    aud: String,
    iat: i64,
    exp: i64,
}

impl Tokens {
    /// Tokens that are signed with `secret` and last for `lifetime` by this clock.
    ///
    /// # Errors
    /// When the library cannot use the secret.
    pub fn new(
        secret: &Secret,
        lifetime: Duration,
        clock: Clock,
    ) -> Result<Self, jsonwebtoken::errors::Error> {
        hs256::install();
        // The algorithm in a token's header must match this one. The header never selects it.
        let mut validation = Validation::new(Algorithm::HS256);
        // The library only uses the system clock, so `verify` checks the expiry against ours.
        validation.validate_exp = false;
        validation.set_issuer(&[ISSUER]);
        validation.set_audience(&[ISSUER]);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        Ok(Self {
            signing: EncodingKey::from_secret(secret.as_bytes())?,
            verifying: DecodingKey::from_secret(secret.as_bytes())?,
            validation,
            lifetime,
            clock,
        })
    }

    /// Issues a token for a user.
    ///
    /// # Errors
    /// None in practice: it only serializes JSON and computes a hash.
    pub fn issue(&self, user: UserId, role: Role) -> Result<Token, jsonwebtoken::errors::Error> {
        let now = self.clock.now();
        let expires = now + self.lifetime;
        let claims = Claims {
            sub: user,
            role,
            iss: ISSUER.to_owned(),
            aud: ISSUER.to_owned(),
            iat: now.unix_timestamp(),
            exp: expires.unix_timestamp(),
        };
        let text = encode(&Header::new(Algorithm::HS256), &claims, &self.signing)?;
        Ok(Token { text, expires })
    }

    /// Verifies a token and returns its user.
    ///
    /// # Errors
    /// [`InvalidToken`] if the token was not made by [`issue`](Self::issue) with the same secret,
    /// or has expired.
    pub fn verify(&self, token: &str) -> Result<Identity, InvalidToken> {
        if token.len() > LONGEST {
            return Err(InvalidToken);
        }
        let claims = decode::<Claims>(token, &self.verifying, &self.validation)
            .map_err(|_| InvalidToken)?
            .claims;
        let expires = OffsetDateTime::from_unix_timestamp(claims.exp).map_err(|_| InvalidToken)?;
        if expires.saturating_add(LEEWAY) < self.clock.now() {
            return Err(InvalidToken);
        }
        Ok(Identity { user: claims.sub, role: claims.role, expires })
    }
}

impl std::fmt::Debug for Tokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tokens").field("lifetime", &self.lifetime).finish_non_exhaustive()
    }
}
