//! What `connect` checks before it returns a manager.

use std::sync::Arc;

use super::{
    RECONNECT_PAUSE, RedisStore,
    connections::Connection,
    failure::Failure,
    servers::Servers,
    sharding::{SEVERAL_SHARDS, shards},
};
use crate::{
    types::error::{BackendError, BackendErrorKind},
    util::clock::Instant,
};

impl RedisStore {
    /// Checks that the server can be reached, lets the user in, and can keep locks.
    pub(crate) async fn check(&self, give_up: Instant) -> Result<(), BackendError> {
        let may_move = matches!(*self.connections().servers, Servers::Sentinels(_));
        let connection = loop {
            match self.connection(give_up).await {
                // A failover may be going on. Openings have pauses of their own between them.
                Err(error) if may_move && error.is_transient() && Instant::now() < give_up => {
                    self.inner.driver.sleep_until(Instant::now() + RECONNECT_PAUSE).await;
                }
                connection => break connection?,
            }
        };
        let sharding = &self.connections().sharding;
        if sharding.is_cluster() {
            self.check_cluster(&connection, give_up).await
        } else if sharding.speaks_resp2() {
            self.check_proxy(&connection, give_up).await
        } else {
            Ok(())
        }
    }

    /// A cluster must have one shard. A user who may not run CLUSTER SLOTS gets the same message at the first MOVED.
    async fn check_cluster(
        &self,
        connection: &Arc<Connection>,
        give_up: Instant,
    ) -> Result<(), BackendError> {
        let mut slots = redis::cmd("CLUSTER");
        slots.arg("SLOTS");
        match self.inner.driver.within(give_up, connection.send(&slots)).await {
            Some(Ok(slots)) if shards(&slots) > 1 => {
                Err(BackendError::new(BackendErrorKind::Configuration, SEVERAL_SHARDS))
            }
            Some(_) => Ok(()),
            None => Err(self.overdue(connection).into_error()),
        }
    }

    /// A proxy must run scripts over several keys.
    async fn check_proxy(
        &self,
        connection: &Arc<Connection>,
        give_up: Instant,
    ) -> Result<(), BackendError> {
        let mut script = redis::cmd("EVAL");
        script.arg("return 1").arg(2).arg("{cache-lock}:1").arg("{cache-lock}:2");
        let error = match self.inner.driver.within(give_up, connection.send(&script)).await {
            Some(Err(error)) => Failure::from(error),
            Some(Ok(_)) => return Ok(()),
            None => return Err(self.overdue(connection).into_error()),
        };
        let said = match &error {
            // A refusal of these two keys says nothing about others.
            Failure::Refused(error) if error.kind() != BackendErrorKind::Server => return Ok(()),
            Failure::Aborted(_) => return Ok(()),
            Failure::Refused(error) | Failure::Unknown(error) => error.to_string(),
            Failure::Closed(_) | Failure::Overdue(_) => "the connection was closed".to_owned(),
        };
        self.connections().settle(connection, Some(&error));
        let message = format!(
            "this endpoint does not run scripts with several keys, which locks need ({said}); \
             connect directly to the server instead of its proxy"
        );
        Err(BackendError::new(BackendErrorKind::Configuration, message))
    }
}
