//! Which server connections lead to: that of the URL, or the primary that the sentinels name.

use std::sync::Arc;

use redis::ProtocolVersion;

use super::{config::Clients, connections::Connections, sentinel::Sentinels};
use crate::types::error::BackendError;

pub(super) enum Servers {
    Single(Arc<Clients>),
    Sentinels(Arc<Sentinels>),
}

impl Servers {
    /// What the URL names, without a password.
    pub(super) fn address(&self) -> &str {
        match self {
            Self::Single(clients) => &clients.server,
            Self::Sentinels(sentinels) => &sentinels.address,
        }
    }

    /// The URL asks for RESP2.
    pub(super) fn speak_resp2(&self) -> bool {
        let info = match self {
            Self::Single(clients) => clients.usual.get_connection_info(),
            Self::Sentinels(sentinels) => &sentinels.primary,
        };
        info.redis_settings().protocol() == ProtocolVersion::RESP2
    }

    /// No sentinel has answered yet.
    pub(super) fn are_unknown(&self) -> bool {
        matches!(self, Self::Sentinels(sentinels) if sentinels.are_silent())
    }

    /// The server that keeps the locks now. Waits for the first answer of the sentinels.
    pub(super) async fn primary(
        &self,
        connections: &Arc<Connections>,
    ) -> Result<Arc<Clients>, BackendError> {
        match self {
            Self::Single(clients) => Ok(Arc::clone(clients)),
            Self::Sentinels(sentinels) => sentinels.primary(connections).await,
        }
    }

    /// Says which server an error is of, if it is not that of the URL.
    pub(super) fn name(&self, server: &Clients, error: BackendError) -> BackendError {
        match self {
            Self::Single(_) => error,
            Self::Sentinels(_) => {
                let message = format!("{error} (the primary {})", server.server);
                BackendError::new(error.kind(), message)
            }
        }
    }

    /// Waits until another server keeps the locks.
    pub(super) async fn moved(&self, from: &Clients) {
        match self {
            Self::Single(_) => std::future::pending().await,
            Self::Sentinels(sentinels) => sentinels.moved(from).await,
        }
    }

    /// Another server is known to keep the locks.
    pub(super) fn have_moved(&self, from: &Clients) -> bool {
        match self {
            Self::Single(_) => false,
            Self::Sentinels(sentinels) => sentinels.have_moved(from),
        }
    }
}
