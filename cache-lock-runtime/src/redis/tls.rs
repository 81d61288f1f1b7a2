//! TLS, through rustls.

use std::{error::Error, fmt, io, net::SocketAddr, sync::Arc};

use redis::{
    Client, ConnectionAddr, ConnectionInfo, RedisError, RedisFuture, io::AsyncDNSResolver,
};

use super::{config::at, failure::describe};
use crate::types::error::{BackendError, BackendErrorKind};

/// Certificates for a `rediss://` connection, in PEM format.
///
/// By default, the system's root certificates are trusted and no client certificate is sent.
#[derive(Clone, Default)]
pub struct TlsConfig {
    root: Option<Vec<u8>>,
    client: Option<(Vec<u8>, Vec<u8>)>,
    server_name: Option<String>,
    accepts_any: bool,
}

impl TlsConfig {
    /// Creates a configuration that trusts the system's root certificates.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts this root certificate, or every certificate in this bundle, instead of the system's.
    #[must_use]
    pub fn root_certificate(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.root = Some(pem.into());
        self
    }

    /// Sets the client certificate and its private key.
    #[must_use]
    pub fn client_certificate(
        mut self,
        certificate_pem: impl Into<Vec<u8>>,
        key_pem: impl Into<Vec<u8>>,
    ) -> Self {
        self.client = Some((certificate_pem.into(), key_pem.into()));
        self
    }

    /// Sets the name that the server's certificate must match, which is also sent as SNI.
    ///
    /// Use it for a server behind a tunnel, or for servers that sentinels report by IP address. The
    /// sentinels' own certificates must still match their names in the URL. Default: the host in
    /// the URL.
    #[must_use]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Accepts any server certificate, and sends no SNI.
    ///
    /// Use it only in tests. The connection is encrypted, but **anyone on the network path can read
    /// and modify it**.
    #[must_use]
    pub fn danger_accept_any_certificate(mut self) -> Self {
        self.accepts_any = true;
        self
    }
}

impl fmt::Debug for TlsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsConfig")
            .field("root", &self.root.is_some())
            .field("client", &self.client.is_some())
            .field("server_name", &self.server_name)
            .field("accepts_any", &self.accepts_any)
            .finish()
    }
}

/// Leads the name of a certificate to the server that has it.
#[derive(Clone)]
pub(super) struct Resolver {
    host: String,
}

impl AsyncDNSResolver for Resolver {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _name: &'b str,
        port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(async move {
            let found = tokio::net::lookup_host((self.host.as_str(), port)).await?;
            Ok(Box::new(found.collect::<Vec<_>>().into_iter()) as Box<_>)
        })
    }
}

/// The settings under the name of the server's certificate, if it has one of its own.
pub(super) fn named(
    info: &ConnectionInfo,
    tls: Option<&TlsConfig>,
) -> (ConnectionInfo, Option<Resolver>) {
    match (tls.and_then(|tls| tls.server_name.clone()), info.addr()) {
        (Some(name), ConnectionAddr::TcpTls { host, port, .. }) => {
            (at(info, name, *port), Some(Resolver { host: host.clone() }))
        }
        _ => (info.clone(), None),
    }
}

/// The same for sentinels: the URL has their own names.
pub(super) fn of_sentinels(tls: Option<&TlsConfig>) -> Option<TlsConfig> {
    tls.map(|tls| TlsConfig { server_name: None, ..tls.clone() })
}

/// A client for a server with or without TLS.
pub(super) fn client(
    info: ConnectionInfo,
    tls: Option<&TlsConfig>,
) -> Result<Client, BackendError> {
    if !matches!(info.addr(), ConnectionAddr::TcpTls { .. }) {
        return Client::open(info).map_err(describe);
    }
    let unusable = |error: RedisError| {
        BackendError::new(BackendErrorKind::Configuration, error.to_string()).with_source(error)
    };
    // A program that has chosen a provider keeps it; `Err` says that there is one already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let Some(tls) = tls else { return Client::open(info).map_err(unusable) };
    let info = match info.addr().clone() {
        ConnectionAddr::TcpTls { host, port, tls_params, .. } if tls.accepts_any => {
            info.set_addr(ConnectionAddr::TcpTls { host, port, insecure: true, tls_params })
        }
        _ => info,
    };
    let client_tls = tls
        .client
        .clone()
        .map(|(client_cert, client_key)| redis::ClientTlsConfig { client_cert, client_key });
    let certificates = redis::TlsCertificates { client_tls, root_cert: tls.root.clone() };
    Client::build_with_tls(info, certificates).map_err(unusable)
}

/// Why one side has refused the other's certificate, or TLS altogether. No retry helps.
pub(super) fn refusal(error: &RedisError) -> Option<&rustls::Error> {
    // The chain is that of `redis`, which shares the I/O errors that it wraps.
    let shared = error.source()?.downcast_ref::<Arc<dyn Error + Send + Sync>>()?;
    let error = shared.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref()?;
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};
    matches!(error, AlertReceived(_) | InvalidCertificate(_) | InvalidMessage(_)).then_some(error)
}
