//! Explains the TLS errors that retrying does not fix.

use std::io;

use rustls::Error::{self, AlertReceived, InvalidCertificate, InvalidMessage};

#[derive(Debug, thiserror::Error)]
#[error(
    "the system has no root certificates; install the package `ca-certificates`, or set a root \
     certificate"
)]
pub(super) struct NoSystemRoots;

/// By the name of webpki's error, which rustls passes on without a type of its own.
const ADVICE: [(&str, &str); 2] = [
    (
        "CaUsedAsEndEntity",
        "the server uses the certificate of a CA as its own; give it one that this CA has signed, \
         or a self-signed one with `basicConstraints = CA:FALSE`",
    ),
    (
        "UnsupportedCertVersion",
        "only X.509 v3 is accepted; issue the certificate again with an extension such as \
         `subjectAltName`, which `openssl x509` takes from `-extfile`",
    ),
];

/// Returns `None` if another attempt may succeed.
pub(in crate::redis::node) fn refusal(error: &io::Error) -> Option<String> {
    let cause = error.get_ref()?;
    if cause.is::<NoSystemRoots>() {
        return Some(cause.to_string());
    }

    let error = cause.downcast_ref()?;
    matches!(error, AlertReceived(_) | InvalidCertificate(_) | InvalidMessage(_))
        .then(|| with_advice(error))
}

pub(super) fn with_advice(error: &Error) -> String {
    let message = error.to_string();

    match ADVICE.iter().find(|(name, _)| message.contains(name)) {
        Some((_, advice)) => format!("{message}; {advice}"),
        None => message,
    }
}
