//! Limits the retries of a transaction that the server aborts every time.
//!
//! Any failed operation aborts its transaction. If the body ignores that error, the next operation
//! or the commit fails with `NoSuchTransaction`. A failover has the same result, so the error is
//! labelled as transient, and only repetition distinguishes the two.

use bson_2 as bson;
use mongodb::error::{Error, ErrorKind, Result};

const NO_SUCH_TRANSACTION: i32 = 251;
/// With fewer, a series of failovers fails a healthy transaction. With more, a body that ignores an
/// error runs more often in vain.
const MOST_ABORTED: u32 = 5;

#[derive(Default)]
pub(super) struct Attempts {
    aborted_in_a_row: u32,
}

impl Attempts {
    /// Fails if another attempt would be in vain.
    pub(super) fn check(&self) -> Result<()> {
        if self.aborted_in_a_row < MOST_ABORTED { Ok(()) } else { Err(always_aborted()) }
    }

    /// The driver hides the commit's error, but it starts another attempt only if the transaction
    /// was aborted. So the attempt is counted in advance.
    pub(super) fn before_commit(&mut self) {
        self.aborted_in_a_row += 1;
    }

    pub(super) fn after_transient_error(&mut self, error: &Error) {
        match &*error.kind {
            ErrorKind::Command(refusal) if refusal.code == NO_SUCH_TRANSACTION => {
                self.aborted_in_a_row += 1
            }
            _ => self.aborted_in_a_row = 0,
        }
    }
}

fn always_aborted() -> Error {
    let message = format!(
        "cache-lock: MongoDB aborted the transaction {MOST_ABORTED} times in a row, so nothing was \
         committed. Any failed operation aborts a transaction, even if the body ignores the error, \
         such as a duplicate key: look for the document before you insert it. A body that runs \
         longer than `transactionLifetimeLimitSeconds` is aborted too"
    );

    // `Debug` omits the message of a custom error, and a command error has no constructor.
    let reply = bson::doc! {
        "code": NO_SUCH_TRANSACTION,
        "codeName": "NoSuchTransaction",
        "errmsg": &message,
    };
    match bson::from_document(reply) {
        Ok(refusal) => ErrorKind::Command(refusal).into(),
        Err(_) => Error::custom(message),
    }
}
