//! Credentials from a provider: for each opening, and again before they end.

use std::{
    mem,
    sync::{
        Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use super::{Connection, Connections};
use crate::{
    driver::Driver,
    redis::{
        credentials::{self, Credentials},
        failure::describe,
    },
    types::error::BackendError,
    util::{clock::Instant, log},
};

/// The least and the longest pause before an open connection gets new credentials again after a failure. What a
/// provider gives may have ended already.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// An opening that waits for the provider of credentials.
struct Asked<'a>(&'a AtomicUsize);

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Connections {
    /// The provider's credentials, if there is one.
    pub(super) async fn credentials(&self) -> Result<Option<Credentials>, BackendError> {
        let Some(provider) = &self.settings.credentials else { return Ok(None) };
        self.authenticating.fetch_add(1, Ordering::Relaxed);
        let _asked = Asked(&self.authenticating);
        // On the manager's thread: the runtime of a connection may have no I/O.
        let Some(runtime) = self.driver.handle() else { return Err(credentials::overdue()) };
        provider.ask(runtime).await.map(Some)
    }

    /// Gives an open connection new credentials. Returns the time after which it needs others.
    async fn authenticate(
        &self,
        connection: &Connection,
    ) -> Result<Option<Duration>, BackendError> {
        let Some(credentials) = self.credentials().await? else { return Ok(None) };
        let command = credentials.command();
        for mut open in [Some(&connection.multiplexed), connection.apart.as_ref()]
            .into_iter()
            .flatten()
            .cloned()
        {
            command.exec_async(&mut open).await.map_err(describe)?;
        }
        Ok(credentials.renewal())
    }
}

/// Gives a connection new credentials again and again, before those that it has end.
pub(super) async fn authenticate(
    connections: &Weak<Connections>,
    connection: &Connection,
    driver: &Driver,
) {
    let Some(mut pause) = connection.renewal else { return std::future::pending().await };
    let mut failed = false;
    loop {
        driver.sleep_until(Instant::now() + pause).await;
        let Some(connections) = connections.upgrade() else { return std::future::pending().await };
        let end = Instant::now() + connections.settings.opening;
        let authenticated = driver.within(end, connections.authenticate(connection)).await;
        pause = match authenticated.unwrap_or_else(|| Err(connections.overdue())) {
            Ok(Some(renewal)) => {
                failed = false;
                renewal
            }
            Ok(None) => return std::future::pending().await,
            Err(error) => {
                if !mem::replace(&mut failed, true) {
                    let server = connections.servers.address();
                    log::warn!(server, %error, "no new credentials for an open connection yet; trying again");
                }
                pause.min(PAUSE.1)
            }
        };
        pause = pause.max(PAUSE.0);
    }
}
