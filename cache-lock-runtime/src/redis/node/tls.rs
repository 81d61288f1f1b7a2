//! TLS, through rustls.

use std::{fmt, io, sync::Arc};

use redis::ConnectionAddr;
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{
        CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    },
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
};
use tokio_rustls::TlsConnector;

use super::{socket::Transport, tls_config::TlsConfig};
use crate::types::error::{BackendError, BackendErrorKind};

/// Starts TLS on a connection.
#[derive(Clone)]
pub(super) struct Connector {
    connector: TlsConnector,
    pub(super) server_name: Option<String>,
}

impl Connector {
    pub(super) fn new(config: Option<&TlsConfig>) -> Result<Self, BackendError> {
        let config = config.cloned().unwrap_or_default();
        let provider = provider()?;
        let verifier = AnyCertificate(provider.signature_verification_algorithms);

        let builder = ClientConfig::builder_with_provider(provider);
        let builder =
            builder.with_safe_default_protocol_versions().map_err(invalid("crypto provider"))?;
        let builder = if config.accepts_any {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        } else {
            builder.with_root_certificates(roots(config.root.as_deref())?)
        };

        let client = match &config.client {
            Some((chain, key)) => {
                let chain = certificates(chain).map_err(invalid("client certificate"))?;
                let key = PrivateKeyDer::from_pem_slice(key)
                    .map_err(|_| invalid("client key")(NO_PEM))?;
                builder.with_client_auth_cert(chain, key).map_err(invalid("client certificate"))?
            }
            None => builder.with_no_client_auth(),
        };

        if let Some(name) = &config.server_name {
            ServerName::try_from(name.as_str()).map_err(invalid("server name"))?;
        }

        Ok(Self { connector: Arc::new(client).into(), server_name: config.server_name })
    }

    pub(super) async fn connect(
        &self,
        address: &ConnectionAddr,
        transport: Box<dyn Transport>,
    ) -> io::Result<Box<dyn Transport>> {
        let ConnectionAddr::TcpTls { host, .. } = address else { return Ok(transport) };

        let name = self.server_name.as_ref().unwrap_or(host).clone();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        Ok(Box::new(self.connector.connect(name, transport).await?))
    }
}

/// The process's provider if it has one. None is installed here: that choice belongs to the
/// program.
fn provider() -> Result<Arc<CryptoProvider>, BackendError> {
    let provider = CryptoProvider::get_default().cloned();
    #[cfg(feature = "tls")]
    #[allow(
        deprecated,
        reason = "ring lacks post-quantum key exchange, but it is the documented provider of `tls`"
    )]
    let provider = provider.or_else(|| Some(Arc::new(rustls::crypto::ring::default_provider())));

    provider.ok_or_else(|| {
        let message = "TLS needs a crypto provider; call `CryptoProvider::install_default` before you \
                       create the manager, or build cache-lock with the feature `tls`";
        BackendError::new(BackendErrorKind::Configuration, message)
    })
}

/// The given root certificates, or else the system's.
fn roots(pem: Option<&[u8]>) -> Result<RootCertStore, BackendError> {
    let mut roots = RootCertStore::empty();
    let Some(pem) = pem else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        return Ok(roots);
    };

    for certificate in certificates(pem).map_err(invalid("root certificate"))? {
        roots.add(certificate).map_err(invalid("root certificate"))?;
    }

    Ok(roots)
}

/// The parser's own errors quote their input, which may be a key.
const NO_PEM: &str = "it is not in PEM format";

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    certificates.ok().filter(|certificates| !certificates.is_empty()).ok_or(NO_PEM)
}

fn invalid<E: fmt::Display>(what: &str) -> impl Fn(E) -> BackendError {
    move |error| {
        BackendError::new(
            BackendErrorKind::Configuration,
            format!("the TLS {what} is invalid: {error}"),
        )
    }
}

/// Accepts every certificate, but still checks that the server has its key.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
