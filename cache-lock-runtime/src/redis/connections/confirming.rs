//! The connection over which replicas confirm leases.

use std::sync::Arc;

use redis::aio::MultiplexedConnection;
use tokio::runtime::Handle;

use super::{Connections, Opened, connection::Destination};
use crate::{types::error::BackendError, util::clock::Instant};

pub(in crate::redis) struct ConfirmingConnection {
    destination: Destination,
    pub(in crate::redis) multiplexed: MultiplexedConnection,
    /// Its credentials end soon after.
    until: Option<Instant>,
}

impl ConfirmingConnection {
    pub(in crate::redis) fn is_of_use(&self) -> bool {
        !self.destination.has_moved() && self.until.is_none_or(|until| Instant::now() < until)
    }
}

impl Connections {
    /// A connection for confirmations. For the manager's thread.
    pub(in crate::redis) async fn open_confirming(
        self: &Arc<Self>,
    ) -> Result<ConfirmingConnection, BackendError> {
        self.backoff.turn(&self.driver).await;
        self.open_in_time(async || {
            let server = self.servers.primary(self).await?;
            let (number, runtime) = (self.mailbox.number(), Handle::current().id());
            let Opened { connection: multiplexed, renewal, .. } =
                self.connection(&server, number, runtime).await?;
            let until = renewal.map(|time| Instant::now() + time);
            Ok(ConfirmingConnection { destination: self.destination(&server), multiplexed, until })
        })
        .await
    }
}
