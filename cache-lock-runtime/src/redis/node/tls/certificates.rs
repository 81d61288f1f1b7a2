//! Reads the user's certificates, and builds the configuration of rustls from them.

use std::{fmt, fs, io, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    client::WebPkiServerVerifier,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};

use super::{
    advice::{NoSystemRoots, with_advice},
    verifier::{Accepts, Verifier},
};
use crate::{
    redis::node::tls_config::{Pem, TlsConfig},
    types::error::BackendError,
};

/// The parser's own errors quote their input, which may be a key.
const NO_PEM: &str = "it is not in PEM format";

/// What the user's certificates and key were at one time.
#[derive(PartialEq)]
pub(super) struct Texts {
    root: Option<Text>,
    client: Option<(Text, Text)>,
}

impl Texts {
    pub(super) fn read(config: &TlsConfig) -> Result<Self, BackendError> {
        let root = match &config.root {
            Some(root) if !config.accepts_any => Some(Text::read("root certificate", root)?),
            _ => None,
        };
        let client = match &config.client {
            Some((chain, key)) => {
                Some((Text::read("client certificate", chain)?, Text::read("client key", key)?))
            }
            None => None,
        };

        Ok(Self { root, client })
    }

    /// The given root certificates, or else the system's.
    fn roots(&self) -> Result<RootCertStore, BackendError> {
        let mut roots = RootCertStore::empty();
        let Some(root) = &self.root else {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            return Ok(roots);
        };

        for certificate in root.certificates()? {
            roots.add(certificate).map_err(|error| invalid(&root.name, error))?;
        }
        Ok(roots)
    }
}

#[derive(PartialEq)]
struct Text {
    /// How errors refer to it.
    name: String,
    pem: String,
}

impl Text {
    fn read(what: &str, source: &Pem) -> Result<Self, BackendError> {
        let (name, bytes) = match source {
            Pem::Bytes(bytes) => (what.to_owned(), Ok(bytes.clone())),
            // The text may be a key, so no error may show it as a path.
            Pem::File(path) if path.to_string_lossy().contains("-----BEGIN") => {
                return Err(invalid(what, "its path is PEM text; pass the name of its file"));
            }
            Pem::File(path) => (format!("{what} in `{}`", path.display()), fs::read(path)),
        };
        let bytes = bytes.map_err(|error| {
            let message = format!("the TLS {name} cannot be read: {error}");
            BackendError::configuration(&message)
        })?;

        // An editor may put a byte order mark before a file, and a bundle may consist of several
        // such files. The parser would skip each certificate that follows one.
        let pem = String::from_utf8_lossy(&bytes).replace('\u{feff}', "");
        Ok(Self { name, pem })
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, BackendError> {
        let parsed: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(self.pem.as_bytes()).collect();
        parsed.ok().filter(|all| !all.is_empty()).ok_or_else(|| invalid(&self.name, NO_PEM))
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, BackendError> {
        PrivateKeyDer::from_pem_slice(self.pem.as_bytes()).map_err(|_| invalid(&self.name, NO_PEM))
    }
}

pub(super) struct Certificates {
    pub(super) texts: Texts,
    client: Arc<ClientConfig>,
    /// `None` if any certificate is accepted.
    roots: Option<Arc<RootCertStore>>,
}

impl Certificates {
    pub(super) fn parse(texts: Texts, config: &TlsConfig) -> Result<Self, BackendError> {
        let provider = provider()?;
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid("crypto provider", error))?;

        let roots = if config.accepts_any { None } else { Some(Arc::new(texts.roots()?)) };
        let builder = match &roots {
            Some(roots) => builder.with_root_certificates(Arc::clone(roots)),
            None => {
                let verifier = Verifier { accepts: Accepts::AnyCertificate, algorithms };
                builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
            }
        };

        let client = match &texts.client {
            Some((chain, key)) => builder
                .with_client_auth_cert(chain.certificates()?, key.key()?)
                .map_err(|error| invalid(&chain.name, with_advice(&error)))?,
            None => builder.with_no_client_auth(),
        };

        Ok(Self { texts, client: Arc::new(client), roots })
    }

    /// The configuration for a server whose certificate may also be for `second_name`.
    pub(super) fn client(&self, second_name: Option<&str>) -> io::Result<Arc<ClientConfig>> {
        if self.roots.as_deref().is_some_and(RootCertStore::is_empty) {
            return Err(io::Error::other(NoSystemRoots));
        }

        let second_name = second_name.and_then(|name| ServerName::try_from(name).ok());
        let (Some(roots), Some(name)) = (&self.roots, second_name) else {
            return Ok(Arc::clone(&self.client));
        };

        let provider = Arc::clone(self.client.crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        let usual = WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), provider);
        let accepts =
            Accepts::SecondName(usual.build().map_err(io::Error::other)?, name.to_owned());

        let mut client = ClientConfig::clone(&self.client);
        client.dangerous().set_certificate_verifier(Arc::new(Verifier { accepts, algorithms }));
        Ok(Arc::new(client))
    }
}

/// The process's provider if it has one. None is installed here: that choice belongs to the
/// program.
fn provider() -> Result<Arc<CryptoProvider>, BackendError> {
    let provider = CryptoProvider::get_default().cloned();
    #[cfg(feature = "tls")]
    let provider =
        provider.or_else(|| Some(Arc::new(rustls::crypto::aws_lc_rs::default_provider())));

    provider.ok_or_else(|| {
        let message = "TLS needs a crypto provider; call `CryptoProvider::install_default` before you \
                       create the manager, or build cache-lock with the feature `tls`";
        BackendError::configuration(message)
    })
}

pub(super) fn invalid(what: &str, error: impl fmt::Display) -> BackendError {
    let message = format!("the TLS {what} is invalid: {error}");
    BackendError::configuration(&message)
}
