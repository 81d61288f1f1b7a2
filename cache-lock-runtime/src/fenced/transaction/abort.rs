//! The error type of a transaction's body.

use std::{any::Any, error::Error as StdError, fmt::Display, iter};

use mongodb::error::{Error, TRANSIENT_TRANSACTION_ERROR};

use crate::fenced::{FenceError, observed};

/// An error that aborts the body of [`LockGuard::transaction`](crate::LockGuard::transaction).
///
/// `?` creates it from any error that has `Display` and converts to your error type `E`. To fail
/// with an error of your own, write `Err(error)?` or `return Err(Abort::new(error))`. A plain
/// `return Err(error)` does not compile, and rustc's advice to pin the block does not help.
///
/// The transaction is retried if `?` gets a transient error as the driver's error, as a
/// [`FenceError`], or inside a `Box<dyn Error + Send + Sync>`. Other types hide the error, so a
/// function that takes the session should return one of these three. A hidden transient error is
/// logged as a warning if it comes from a fenced write, or if your error prints it.
#[derive(Debug)]
pub struct Abort<E>(pub(super) Cause<E>);

#[derive(Debug)]
pub(super) enum Cause<E> {
    Transient(Error),
    Final(E),
}

impl<E> Abort<E> {
    /// Aborts the transaction without a retry, and makes the call return `error`.
    pub fn new(error: E) -> Self {
        Self(Cause::Final(error))
    }
}

// `Abort` has no `Display`, so this does not overlap with `From<T> for T`.
impl<X: Display + 'static, E: From<X>> From<X> for Abort<E> {
    fn from(error: X) -> Self {
        match driver_error(&error) {
            Some(cause) if cause.contains_label(TRANSIENT_TRANSACTION_ERROR) => {
                Self(Cause::Transient(cause.clone()))
            }
            _ => {
                observed::note_text(&error);
                Self::new(error.into())
            }
        }
    }
}

fn driver_error(error: &dyn Any) -> Option<&Error> {
    let outermost: &dyn StdError = if let Some(fenced) = error.downcast_ref::<FenceError>() {
        fenced
    } else if let Some(boxed) = error.downcast_ref::<Box<dyn StdError + Send + Sync>>() {
        &**boxed
    } else {
        return error.downcast_ref();
    };

    iter::successors(Some(outermost), |&error| error.source()).find_map(|error| {
        match error.downcast_ref() {
            Some(FenceError::MongoDb(cause)) => Some(cause),
            _ => error.downcast_ref(),
        }
    })
}
