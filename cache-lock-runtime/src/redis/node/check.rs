//! What `connect` checks before it returns a manager.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use redis::cmd;

use super::{failure::Failure, link::Link};
use crate::{
    types::error::{BackendError, BackendErrorKind},
    util::clock::Instant,
};

impl Link {
    /// Connects, and checks that the server can hold locks.
    pub(crate) async fn check(self: &Arc<Self>, give_up: Instant) -> Result<(), BackendError> {
        let may_move = self.server.endpoint.failover.is_some();
        while let Err(error) = self.connect(give_up).await {
            // A failover may be under way. The link pauses between its attempts.
            if !may_move || !error.is_transient() || Instant::now() >= give_up {
                return Err(error);
            }
        }
        let sharding = &self.server.capabilities.sharding;
        if sharding.speaks_resp2() && !sharding.is_cluster() {
            self.check_proxy(give_up).await?;
        }
        Ok(())
    }

    /// Some proxies run no script with several keys.
    async fn check_proxy(self: &Arc<Self>, give_up: Instant) -> Result<(), BackendError> {
        let script =
            cmd("EVAL").arg("return 1").arg(2).arg("{cache-lock}:1").arg("{cache-lock}:2").take();
        let why = match self.call_once(script, give_up).await {
            Ok(_) | Err(Failure::Aborted(_)) => return Ok(()),
            // A refusal of these two keys says nothing about others.
            Err(Failure::Refused(error)) if error.kind() != BackendErrorKind::Server => {
                return Ok(());
            }
            Err(Failure::NotSent(error) | Failure::Overdue(error)) => return Err(error),
            Err(Failure::Refused(error) | Failure::Unknown(error)) => error.to_string(),
            Err(Failure::Closed(error))
                if self.server.capabilities.closes_at_hello.load(Relaxed) =>
            {
                let message = format!(
                    "{error}; otherwise this endpoint does not run scripts with several keys, which locks need"
                );
                return Err(BackendError::new(BackendErrorKind::Configuration, message));
            }
            Err(Failure::Closed(_)) => "the connection was closed".to_owned(),
        };
        let message = format!(
            "this endpoint does not run scripts with several keys, which locks need ({why}); \
             connect directly to the server instead of its proxy"
        );
        Err(BackendError::new(BackendErrorKind::Configuration, message))
    }
}
