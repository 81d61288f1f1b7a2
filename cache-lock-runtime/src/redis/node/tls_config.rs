//! The user's TLS settings.

use std::fmt;

/// Certificates for a `rediss://` connection, in PEM format.
///
/// By default, the system's root certificates are trusted and no client certificate is sent.
#[derive(Clone, Default)]
pub struct TlsConfig {
    pub(super) root: Option<Vec<u8>>,
    pub(super) client: Option<(Vec<u8>, Vec<u8>)>,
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
        self.root = Some(without_bom(pem.into()));
        self
    }

    /// Sets the client certificate and its private key.
    #[must_use]
    pub fn client_certificate(
        mut self,
        certificate_pem: impl Into<Vec<u8>>,
        key_pem: impl Into<Vec<u8>>,
    ) -> Self {
        self.client = Some((without_bom(certificate_pem.into()), without_bom(key_pem.into())));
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

    /// Accepts any server certificate.
    ///
    /// Use it only in tests. The connection is encrypted, but **anyone on the network path can read
    /// and modify it**.
    #[must_use]
    pub fn danger_accept_any_certificate(mut self) -> Self {
        self.accepts_any = true;
        self
    }
}

/// An editor may put a byte order mark before a file, and a bundle may consist of several such
/// files. The parser would skip each certificate that follows one.
fn without_bom(pem: Vec<u8>) -> Vec<u8> {
    String::from_utf8_lossy(&pem).replace('\u{feff}', "").into_bytes()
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
