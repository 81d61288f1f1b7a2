//! What `connect` checks before it returns a manager.

use std::sync::Arc;

use redis::cmd;

use super::{
    failure::{Failure, with_hint},
    link::Link,
};
use crate::{
    types::error::{BackendError, BackendErrorKind},
    util::clock::Instant,
};

/// The keys of the test script. They share a hash tag, and are never written.
const KEYS: [&str; 2] = ["{cache-lock}:1", "{cache-lock}:2"];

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

    /// Some proxies run no script with several keys. A proxy whose server is down refuses such a
    /// script too, and may do it in the same way. So a refusal is permanent only if it is repeated
    /// after a plain command has reached the server.
    async fn check_proxy(self: &Arc<Self>, give_up: Instant) -> Result<(), BackendError> {
        if self.script_refusal(give_up).await?.is_none() {
            return Ok(());
        }

        match self.call_once(cmd("GET").arg(KEYS[0]).take(), give_up).await {
            Ok(_) => {}
            Err(Failure::Refused(error)) if !error.is_transient() => {}
            Err(failure) => {
                let hint = "the server behind this address may be down";
                return Err(with_hint(&failure.into_error(), hint));
            }
        }

        let Some(why) = self.script_refusal(give_up).await? else { return Ok(()) };
        let message = format!(
            "this endpoint does not run scripts with several keys, which locks need ({why}); \
             connect directly to the server instead of its proxy"
        );
        Err(BackendError::configuration(&message))
    }

    /// Returns why a script with two keys has failed, unless the failure has another known cause.
    async fn script_refusal(
        self: &Arc<Self>,
        give_up: Instant,
    ) -> Result<Option<String>, BackendError> {
        let script = cmd("EVAL").arg("return 1").arg(2).arg(&KEYS).take();
        match self.call_once(script, give_up).await {
            Ok(_) | Err(Failure::Aborted(_)) => Ok(None),
            // A refusal of these two keys says nothing about others.
            Err(Failure::Refused(error)) if error.kind() != BackendErrorKind::Server => Ok(None),
            Err(Failure::NotSent(error) | Failure::Overdue(error)) => Err(error),
            Err(Failure::Refused(error) | Failure::Unknown(error)) => Ok(Some(error.to_string())),
            Err(Failure::Closed(_)) => Ok(Some("the connection was closed".to_owned())),
        }
    }
}
