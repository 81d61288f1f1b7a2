//! The sample accounts of `--dev`. Their password is published, so production refuses it.

use std::net::Ipv4Addr;

use crate::auth::{HashError, Lane, Passwords};
use crate::domain::{Email, Password, Role};
use crate::repository::{Repository, RepositoryError};

pub(crate) const PASSWORD: &str = "correct horse battery";

const ORGANISER: &str = "organiser@example.org";

pub(crate) const ACCOUNTS: [(&str, Role); 3] = [
    (ORGANISER, Role::Organiser),
    ("ann@example.org", Role::Guest),
    ("bob@example.org", Role::Guest),
];

/// The sample accounts that a database had when a production service started.
#[derive(Debug)]
pub(crate) struct Samples(Vec<Email>);

impl Samples {
    /// Finds the accounts that accept the published password, and warns of each.
    pub(crate) async fn find<E>(
        repository: &dyn Repository,
        passwords: &Passwords,
    ) -> Result<Self, E>
    where
        E: From<RepositoryError> + From<HashError>,
    {
        let mut found = Vec::new();
        let mut has_organiser = false;
        for (address, role) in ACCOUNTS {
            let Ok(email) = Email::parse(address) else { continue };
            let Some(user) = repository.user_by_email(&email).await? else { continue };
            has_organiser |= role == Role::Organiser;

            let turn = passwords.turn(Lane::Known, Ipv4Addr::LOCALHOST.into()).await?;
            if turn.verify(Password::attempt(PASSWORD), Some(user.password_hash)).await? {
                found.push(email);
            }
        }

        // `--dev` creates all three, so a single guest has registered with that password.
        if !has_organiser && found.len() == 1 {
            found.clear();
        }

        for email in &found {
            tracing::warn!(
                account = email.as_str(),
                "this sample account of --dev has a published password, so it cannot log in; \
                 delete all sample accounts, or use another database"
            );
        }
        Ok(Self(found))
    }

    /// The organiser is refused even if `--dev` has created that account after the start.
    pub(crate) fn refuses(&self, email: &Email, password: &Password) -> bool {
        let is_sample = email.as_str() == ORGANISER || self.0.contains(email);

        is_sample && password.as_bytes() == PASSWORD.as_bytes()
    }
}
