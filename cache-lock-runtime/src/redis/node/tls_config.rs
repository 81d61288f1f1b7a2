//! The user's TLS settings.

use std::{
    fmt,
    path::{self, PathBuf},
};

/// Certificates for a `rediss://` connection, in PEM format.
///
/// By default, the system's root certificates are trusted and no client certificate is sent.
///
/// If the certificates are renewed while the program runs, name their files. Each new connection
/// reads them again. While a file is missing or half-written, or a key does not fit its
/// certificate, the manager logs a warning and uses the last valid ones. They must be valid when
/// the manager is created.
#[derive(Clone, Default)]
pub struct TlsConfig {
    pub(super) root: Option<Pem>,
    pub(super) client: Option<(Pem, Pem)>,
    pub(super) server_name: Option<String>,
    pub(super) accepts_any: bool,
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
        self.root = Some(Pem::Bytes(pem.into()));
        self
    }

    /// Like [`root_certificate`](Self::root_certificate), but each new connection reads this file.
    #[must_use]
    pub fn root_certificate_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.root = Some(Pem::file(path.into()));
        self
    }

    /// Sets the client certificate and its private key.
    #[must_use]
    pub fn client_certificate(
        mut self,
        certificate_pem: impl Into<Vec<u8>>,
        key_pem: impl Into<Vec<u8>>,
    ) -> Self {
        self.client = Some((Pem::Bytes(certificate_pem.into()), Pem::Bytes(key_pem.into())));
        self
    }

    /// Like [`client_certificate`](Self::client_certificate), but each new connection reads these
    /// files. One file may contain both the certificate and the key.
    #[must_use]
    pub fn client_certificate_files(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.client = Some((Pem::file(certificate.into()), Pem::file(key.into())));
        self
    }

    /// Sets the name that the server's certificate must match, which is also sent as SNI.
    ///
    /// Use it for a server behind a tunnel. The sentinels' own certificates must still match their
    /// names in the URL.
    ///
    /// Default: the host in the URL. A server that a sentinel or a cluster announces may have a
    /// certificate for its announced address, or for the URL's first host name.
    #[must_use]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Accepts any server certificate.
    ///
    /// Use it only in tests. The connection is encrypted, but **anyone on the network path can read
    /// and modify it**.
    #[must_use]
    pub fn danger_accept_any_certificate(mut self) -> Self {
        self.accepts_any = true;
        self
    }

    pub(super) fn has_files(&self) -> bool {
        matches!(self.root, Some(Pem::File(_))) || matches!(self.client, Some((Pem::File(_), _)))
    }
}

#[derive(Clone)]
pub(super) enum Pem {
    Bytes(Vec<u8>),
    File(PathBuf),
}

impl Pem {
    /// The program may change its directory before the file is read again.
    fn file(path: PathBuf) -> Self {
        Self::File(path::absolute(&path).unwrap_or(path))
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
