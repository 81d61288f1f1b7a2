//! TLS, through rustls.

pub(super) mod advice;
mod certificates;
mod verifier;

use std::{
    io::{
        self,
        ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof},
    },
    sync::Arc,
    time::Duration,
};

use redis::ConnectionAddr;
use rustls::pki_types::ServerName;
use tokio::{task::spawn_blocking, time::sleep};
use tokio_rustls::TlsConnector;

use self::certificates::{Certificates, Texts, invalid};
use super::{socket::Transport, tls_config::TlsConfig};
use crate::{
    types::error::BackendError,
    util::{log, mutex::Mutex, warn_once::WarnOnce},
};

/// A full server closes a TLS connection without a reason. This pause keeps the attempts below ten
/// a second, which the test `full_server_gets_few_connections` asserts. A longer one would delay
/// callers behind a proxy, which closes in the same way while its server restarts.
const PAUSE_AFTER_CLOSE: Duration = Duration::from_millis(110);

/// Starts TLS on a connection.
#[derive(Clone)]
pub(super) struct Connector {
    source: Arc<Source>,
    /// It is sent as SNI and checked, in place of the host.
    pub(super) server_name: Option<String>,
    /// The certificate may be for this name instead.
    second_name: Option<String>,
}

impl Connector {
    pub(super) fn new(config: Option<&TlsConfig>) -> Result<Self, BackendError> {
        let config = config.cloned().unwrap_or_default();
        let certificates = Certificates::parse(Texts::read(&config)?, &config)?;

        let server_name = config.server_name.clone();
        if let Some(name) = &server_name {
            ServerName::try_from(name.as_str()).map_err(|error| invalid("server name", error))?;
        }

        let last_valid = Mutex::new(Arc::new(certificates));
        let source = Source { config, last_valid, reload_warning: WarnOnce::default() };
        Ok(Self { source: Arc::new(source), server_name, second_name: None })
    }

    /// Accepts a certificate for either host, unless the user has set a name. Only the first is sent
    /// as SNI.
    pub(super) fn accept_either(&mut self, first: &str, second: &str) {
        if self.source.config.server_name.is_none() && first != second {
            self.server_name = Some(first.to_owned());
            self.second_name = Some(second.to_owned());
        }
    }

    pub(super) async fn connect(
        &self,
        address: &ConnectionAddr,
        transport: Box<dyn Transport>,
    ) -> io::Result<Box<dyn Transport>> {
        let ConnectionAddr::TcpTls { host, .. } = address else { return Ok(transport) };

        let name = self.server_name.as_ref().unwrap_or(host).clone();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let client = self.source.current().await.client(self.second_name.as_deref())?;

        match TlsConnector::from(client).connect(name, transport).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) if is_closed(&error) => {
                sleep(PAUSE_AFTER_CLOSE).await;

                let message = "it closed the connection during the TLS handshake; it may have \
                               reached `maxclients`, or be a proxy whose server is down";
                Err(io::Error::new(error.kind(), message))
            }
            Err(error) => Err(error),
        }
    }
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
}

/// The certificates of all of a manager's connections.
struct Source {
    config: TlsConfig,
    last_valid: Mutex<Arc<Certificates>>,
    reload_warning: WarnOnce,
}

impl Source {
    /// Reads the user's files again. They are ignored if they are invalid, as in the middle of a
    /// renewal.
    async fn current(self: &Arc<Self>) -> Arc<Certificates> {
        if self.config.has_files() {
            let source = Arc::clone(self);
            let error = spawn_blocking(move || source.reload()).await.ok().and_then(Result::err);

            match error {
                None => self.reload_warning.reset(),
                Some(error) if self.reload_warning.admit() => {
                    log::warn!(%error, "TLS files not reloaded; using the last valid certificates");
                }
                Some(_) => {}
            }
        }

        Arc::clone(&self.last_valid.lock())
    }

    fn reload(&self) -> Result<(), BackendError> {
        let texts = Texts::read(&self.config)?;
        if texts == self.last_valid.lock().texts {
            return Ok(());
        }

        let certificates = Certificates::parse(texts, &self.config)?;
        *self.last_valid.lock() = Arc::new(certificates);
        Ok(())
    }
}
