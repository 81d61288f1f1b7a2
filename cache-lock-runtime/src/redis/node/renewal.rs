//! Fetches new credentials for an open connection before its present ones expire.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{
    credentials::{self, Credentials},
    settings::RedisSettings,
};
use crate::{types::error::BackendError, util::log, util::warn_once::WarnOnce};

/// A provider may return credentials that have already expired, and is then called at this
/// interval. A shorter one floods the provider, and a longer one lets short-lived credentials
/// expire.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);

/// With a longer pause, the credentials may expire before the retry. A shorter one puts more load
/// on a provider that is failing.
const LONGEST_PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

pub(super) struct Renewal {
    /// `None` if the credentials do not expire.
    pause: Option<Duration>,
    last_pause: Duration,
    failure_warning: WarnOnce,
}

impl Renewal {
    pub(super) fn new(after: Option<Duration>) -> Self {
        Self { pause: after, last_pause: Duration::ZERO, failure_warning: WarnOnce::default() }
    }

    /// Waits until new credentials are due, and until the provider has returned them.
    pub(super) async fn next(&mut self, settings: &RedisSettings, server: &str) -> Credentials {
        while let Some((pause, provider)) = self.pause.zip(settings.credentials.as_ref()) {
            sleep(pause.max(SHORTEST_PAUSE)).await;
            self.last_pause = pause;

            match timeout(settings.connect_timeout, provider.fetch()).await {
                Ok(Ok(credentials)) => {
                    self.pause = credentials.renewal();
                    return credentials;
                }
                Ok(Err(error)) => self.failed(&error, server),
                Err(_) => self.failed(&credentials::overdue(), server),
            }
        }

        std::future::pending().await
    }

    pub(super) fn succeeded(&mut self) {
        self.failure_warning.reset();
    }

    pub(super) fn failed(&mut self, error: &BackendError, server: &str) {
        self.pause = Some(self.last_pause.min(LONGEST_PAUSE_AFTER_FAILURE));
        if self.failure_warning.admit() {
            log::warn!(server, %error, "no new credentials for an open connection yet; trying again");
        }
    }
}
