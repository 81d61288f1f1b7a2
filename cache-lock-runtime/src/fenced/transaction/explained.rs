//! The errors and warnings that explain why a transaction does not commit.

use bson_2 as bson;
use mongodb::error::{Error, ErrorKind};

use crate::{
    api::guard::LockGuard,
    types::key::LockKey,
    util::{escaped::Escaped, log, throttle::Kind},
};

pub(super) const NO_SUCH_TRANSACTION: i32 = 251;
const ILLEGAL_OPERATION: i32 = 20;

pub(super) fn always_aborted(times: u32) -> Error {
    aborted(&format!(
        "MongoDB aborted the transaction {times} times in a row, so nothing was committed. Any \
         failed operation aborts a transaction, even if the body ignores the error, such as a \
         duplicate key: look for the document before you insert it. A body that runs longer than \
         `transactionLifetimeLimitSeconds` is aborted too"
    ))
}

pub(super) fn lost_without_fence(lock: &LockGuard) -> Error {
    aborted(&format!(
        "lock `{}` was lost, and no fenced write under it has found a document, so nothing was \
         committed; acquire the lock again and start over",
        Escaped(lock.key())
    ))
}

pub(super) fn standalone() -> Error {
    let message = "a transaction needs a replica set, but this server is standalone; start `mongod` \
                   with `--replSet rs0`, and run `rs.initiate()` once in mongosh";
    refusal(ILLEGAL_OPERATION, "IllegalOperation", message)
}

fn aborted(message: &str) -> Error {
    refusal(NO_SUCH_TRANSACTION, "NoSuchTransaction", message)
}

/// `Debug` omits the message of a custom error, and a command error has no constructor.
fn refusal(code: i32, name: &str, message: &str) -> Error {
    let message = format!("cache-lock: {message}");

    match bson::from_document(bson::doc! { "code": code, "codeName": name, "errmsg": &message }) {
        Ok(refusal) => ErrorKind::Command(refusal).into(),
        Err(_) => Error::custom(message),
    }
}

pub(super) fn warn_of_hidden_error(lock: &LockGuard) {
    warn(
        lock,
        lock.key(),
        Kind::new("transactions that hid an error"),
        "a MongoDB transaction was not retried, because its body hid a transient error in another \
         type; apply `?` directly to the driver's error or the `FenceError`, and add context \
         outside `lock.transaction`",
    );
}

/// `blocked` is the lock of the document that conflicts, as far as that is known.
pub(super) fn warn_of_lasting_conflict(lock: &LockGuard, blocked: &LockKey) {
    warn(
        lock,
        blocked,
        Kind::new("transactions with lasting write conflicts"),
        "a MongoDB transaction keeps meeting write conflicts, probably because an earlier holder was \
         killed or paused inside its own transaction; MongoDB ends that one after \
         `transactionLifetimeLimitSeconds`, which can take 90 s unless you lower it",
    );
}

fn warn(lock: &LockGuard, key: &LockKey, kind: Kind, message: &str) {
    if lock.manager().driver.warnings().admit(kind, key) {
        log::warn!(%key, "{message}");
    }
}
