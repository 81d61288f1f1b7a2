//! Errors with their exit codes, and warnings, which do not affect the exit code.

use std::{ffi::OsString, io, process::ExitCode};

use cache_lock::{BackendError, BackendErrorKind, LockError, LostReason};
use serde_json::{Value, json};

use crate::{
    shown::{self, Escaped},
    stderr,
};

/// `EX_USAGE` of sysexits.h, as in flock(1).
pub(crate) const USAGE: u8 = 64;
/// `EX_UNAVAILABLE`.
pub(crate) const UNAVAILABLE: u8 = 69;
/// `EX_OSERR`.
const SYSTEM: u8 = 71;
/// `EX_IOERR`.
const NOT_WRITTEN: u8 = 74;
/// `EX_TEMPFAIL`.
pub(crate) const CONTENDED: u8 = 75;
/// sysexits.h has no code for a lost lock, so this is the code after `CONTENDED`.
const LOST: u8 = 76;
/// The codes that shells use.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "no server: set REDIS_URL or pass --redis, as in `--redis redis://redis.internal:6379`"
    )]
    NoServer,
    #[error("there is no command `{0}`; `cache-lock --help` lists them")]
    NoSuchCommand(String),
    #[error("{0}")]
    Usage(String),
    #[error(
        "this command does not inherit the namespace of the `exec` around it; add `--namespace '{own}'` to keep its present locks. To use the outer namespace, stop the old commands first, and add `--namespace '{outer}'`"
    )]
    OuterNamespace { outer: String, own: String },
    #[error(
        "with --hold-at-least, a command that waits repeats the job after that time; add -n to skip the job if another machine has run it, or -w with the time to wait"
    )]
    UnlimitedWait,
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error("cannot run `{}`: {error}", shown::without_logins(&program.to_string_lossy()))]
    Command { program: OsString, error: io::Error },
    #[error("lock `{key}` was lost: {reason}; the command was terminated")]
    Lost { key: String, reason: LostReason },
    #[error(
        "lock `{key}` was lost before its release; the command has succeeded, but another job may have run at the same time, so check its result"
    )]
    SucceededButLost { key: String },
    #[error(transparent)]
    Server(#[from] BackendError),
    #[error("no majority of the quorum's servers can be read: {0}")]
    NoMajority(String),
    #[error("the locks of one node are not listed: {0}")]
    Node(Box<Error>),
    #[error("the locks on the cluster's other nodes are not listed: {0}")]
    UnknownNodes(BackendError),
    #[error(
        "the user may not read the strings that may be locks: {why}; add the ACL rule `+getrange`"
    )]
    Unreadable { why: String },
    #[error("{0}; to run the command without a fencing token, add --no-token")]
    NoToken(LockError),
    #[error("unexpected response from the server: {0}")]
    Unexpected(#[from] redis::ParsingError),
    #[error(
        "a lock is normally released by its holder (see `cache-lock show KEY`); add --force to take it away"
    )]
    NoForce,
    #[error("cannot ask for confirmation without a terminal; add --yes")]
    NoTerminal,
    #[error("cannot supervise the command: {0}")]
    System(#[from] io::Error),
    #[error("cannot write the result: {0}")]
    Write(io::Error),
}

impl Error {
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::NoServer
            | Self::Usage(_)
            | Self::OuterNamespace { .. }
            | Self::UnlimitedWait
            | Self::NoSuchCommand(_)
            | Self::NoForce
            | Self::NoTerminal => USAGE,
            Self::Lock(error) => exit_code_of(error),
            Self::Command { error, .. } if error.kind() == io::ErrorKind::NotFound => NOT_FOUND,
            Self::Command { .. } => NOT_EXECUTABLE,
            Self::Lost { .. } | Self::SucceededButLost { .. } => LOST,
            Self::Server(_)
            | Self::NoMajority(_)
            | Self::Node { .. }
            | Self::UnknownNodes(_)
            | Self::Unreadable { .. }
            | Self::NoToken(_)
            | Self::Unexpected(_) => UNAVAILABLE,
            Self::System(_) => SYSTEM,
            Self::Write(_) => NOT_WRITTEN,
        }
    }

    /// Reports this error and returns its exit code.
    pub(crate) fn end(&self, json: bool) -> ExitCode {
        self.end_with(self.exit_code(), json)
    }

    /// Reports this error and returns the exit code that the user has chosen for it.
    pub(crate) fn end_with(&self, exit_code: u8, json: bool) -> ExitCode {
        let error = self.to_string();
        let json = json.then(|| json!({ "error": error, "exit_code": exit_code }));

        stderr::note(&line(&error, json));
        ExitCode::from(exit_code)
    }
}

fn exit_code_of(error: &LockError) -> u8 {
    match error {
        // A key without an expiry may never become free, and a cron job would be skipped for ever.
        LockError::Contended { no_expiry: false, .. } => CONTENDED,
        LockError::InvalidKey { .. }
        | LockError::InvalidOption { .. }
        | LockError::InvalidName { .. } => USAGE,
        LockError::Connect { source, .. } | LockError::Backend { source, .. }
            if source.kind() == BackendErrorKind::Configuration =>
        {
            USAGE
        }
        _ => UNAVAILABLE,
    }
}

/// A problem with the lock that does not replace the command's own exit code.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Warning {
    #[error("lock `{key}` was lost: {reason}; the command keeps running without it")]
    Lost { key: String, reason: LostReason },
    #[error("{0}; the lock becomes free when its lease expires")]
    NotReleased(LockError),
    #[error(
        "lock `{key}` was lost before its release, so another job may have run at the same time; run `cache-lock doctor`"
    )]
    LostUnnoticed { key: String },
    #[error(
        "lock `{key}` may have been lost: the connection broke during its release, and the retry found no lock"
    )]
    MaybeLost { key: String },
    #[error(
        "{0}; --hold-at-least is not confirmed, so the job may run again before that time has passed"
    )]
    NotKept(String),
    #[error("waiting for the server: {0}")]
    NoServer(LockError),
    #[error(
        "waiting for lock `{key}` inside an `exec` of the same key, which may never end, even with --shared; take the lock only once"
    )]
    Nested { key: String },
    #[error("waiting for the quorum: {0}")]
    NoQuorum(LockError),
    #[error(
        "the command has exited, but processes that it started are still running; lock `{key}` is held until they exit"
    )]
    Lingering { key: String },
    #[error("the watchdog process was killed, so the command was killed too")]
    WatchdogKilled,
    #[error("{0}")]
    Logged(String),
}

impl Warning {
    /// Does not wait for standard error.
    pub(crate) fn report(&self, json: bool) {
        let warning = self.to_string();
        let json = json.then(|| json!({ "warning": warning }));

        stderr::note_in_background(line(&warning, json));
    }
}

fn line(text: &str, json: Option<Value>) -> String {
    match json {
        Some(json) => shown::json(&json),
        None => format!("cache-lock: {}\n", Escaped(text)),
    }
}
