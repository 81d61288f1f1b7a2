//! The TLS options, which are those of redis-cli.

use std::{
    fs,
    path::{Path, PathBuf},
};

use cache_lock::TlsConfig;

use crate::error::Error;

#[derive(Debug, Default, PartialEq, clap::Args)]
#[group(id = "tls")]
#[command(next_help_heading = "TLS options, for rediss:// URLs")]
pub(super) struct Options {
    /// Trusts the certificates in this PEM file instead of the system's
    #[arg(long, global = true, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// The client certificate, in PEM format
    #[arg(long, global = true, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// The private key of --cert, in PEM format
    #[arg(long = "key", global = true, value_name = "FILE")]
    private_key: Option<PathBuf>,
    /// The name that the server's certificate must match [default: the host in the URL]
    #[arg(long, global = true, value_name = "NAME")]
    sni: Option<String>,
    /// Accepts any certificate, so anyone on the network path can read and change the traffic
    #[arg(long, global = true)]
    insecure: bool,
}

impl Options {
    /// `None` for a URL without TLS.
    pub(super) fn config(&self, url: &str) -> Result<Option<TlsConfig>, Error> {
        let has_tls = url
            .split_once("://")
            .is_some_and(|(scheme, _)| scheme.to_ascii_lowercase().contains("rediss"));
        if !has_tls && *self != Self::default() {
            return Err(Error::Usage(
                "the TLS options need a URL that starts with `rediss://`".to_owned(),
            ));
        }
        if !has_tls {
            return Ok(None);
        }

        // New connections read a file again, but a pipe can be read only once.
        let mut config = match &self.cacert {
            Some(root) if root.is_file() => TlsConfig::new().root_certificate_file(root),
            Some(root) => TlsConfig::new().root_certificate(read("--cacert", root)?),
            None => TlsConfig::new(),
        };

        match (&self.cert, &self.private_key) {
            (Some(cert), Some(key)) if cert.is_file() && key.is_file() => {
                config = config.client_certificate_files(cert, key);
            }
            (Some(cert), Some(key)) => {
                config = config.client_certificate(read("--cert", cert)?, read("--key", key)?)
            }
            (None, None) => {}
            _ => {
                return Err(Error::Usage(
                    "a client certificate needs both --cert and --key".to_owned(),
                ));
            }
        }

        if let Some(name) = &self.sni {
            config = config.server_name(name);
        }
        Ok(Some(if self.insecure { config.danger_accept_any_certificate() } else { config }))
    }
}

fn read(option: &str, path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path)
        .map_err(|error| Error::Usage(format!("cannot read {option} {}: {error}", path.display())))
}
