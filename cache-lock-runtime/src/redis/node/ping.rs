//! The request of a health check. It is a script, because the user of the locks need not have the
//! right to send `PING`.

use std::sync::Arc;

use super::{
    capabilities::PROBE_KEY,
    link::{Link, Priority},
};
use crate::{
    redis::wire::call::Call,
    store::Deadline,
    types::{
        error::{BackendError, BackendErrorKind},
        key::LockKey,
        namespace::Namespace,
    },
    util::clock::Instant,
};

impl Link {
    /// Extends no lease at all, or reads an unused key if the server refuses scripts without keys.
    pub(crate) async fn ping(self: &Arc<Self>, give_up: Instant) -> Result<(), BackendError> {
        let capabilities = &self.server.capabilities;
        if !capabilities.needs_key() {
            match self.extend(&[], Deadline::at(give_up)).await {
                // The request opened the first connection, whose probe found that a key is needed.
                Err(_) if capabilities.needs_key() && Instant::now() < give_up => {}
                result => return result.map(drop),
            }
        }

        let key = Namespace::default().qualify(&LockKey::new(PROBE_KEY));
        match self.call(Call::find(&key), Priority::Urgent, give_up).await {
            Err(error) if is_key_denied(&error) => Ok(()),
            result => result.map(drop),
        }
    }
}

/// The server has accepted the user and the command, but the ACL allows only other keys.
fn is_key_denied(error: &BackendError) -> bool {
    error.kind() == BackendErrorKind::Denied && error.to_string().contains("permissions to access")
}
