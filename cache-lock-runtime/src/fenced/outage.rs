//! Distinguishes an outage of MongoDB from a refusal.

use mongodb::error::{Error, ErrorKind, WriteFailure};

/// A router may report the end of a time limit with the code of its own request to a shard.
const TIMEOUT_CODES: &[i32] = &[50, 202, 262];

/// The codes of an unreachable shard, a timeout, an election, a shutdown or an interruption.
const TEMPORARY_CODES: &[i32] = &[
    6, 7, 24, 50, 89, 91, 133, 134, 189, 202, 262, 9001, 10058, 10107, 11600, 11601, 11602, 13435,
    13436,
];

pub(super) fn is_temporary(error: &Error) -> bool {
    match &*error.kind {
        // The server labels the errors that it wants retried.
        ErrorKind::Command(refusal) => {
            TEMPORARY_CODES.contains(&refusal.code) || !error.labels().is_empty()
        }
        ErrorKind::Write(WriteFailure::WriteError(write)) => TEMPORARY_CODES.contains(&write.code),
        ErrorKind::Io(_)
        | ErrorKind::ConnectionPoolCleared { .. }
        | ErrorKind::DnsResolve { .. }
        | ErrorKind::ServerSelection { .. } => true,
        _ => false,
    }
}

/// Whether the server has ended a command at its time limit.
pub(super) fn is_timeout(error: &Error) -> bool {
    matches!(&*error.kind, ErrorKind::Command(refusal) if TIMEOUT_CODES.contains(&refusal.code))
}
