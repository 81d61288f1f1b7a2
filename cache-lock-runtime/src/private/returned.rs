//! How an expansion finds the error in a body's value, whose type it does not know.

use std::{any::type_name, fmt::Display, ops::Deref};

/// Wraps a body's value of any type. A method call picks the outermost wrapper whose bounds the
/// type meets.
pub fn returned<R>(value: &R) -> Displayed<'_, R> {
    Displayed(AnyResult(value))
}

/// Matches a `Result` whose error implements `Display`.
#[derive(Debug)]
pub struct Displayed<'a, R>(AnyResult<'a, R>);

/// Matches any other `Result`.
#[derive(Debug)]
pub struct AnyResult<'a, R>(&'a R);

/// Matches all other types.
#[derive(Debug)]
pub struct AnyValue;

impl<T, E: Display> Displayed<'_, Result<T, E>> {
    /// The text of the error.
    pub fn cache_lock_error(&self) -> Option<String> {
        self.0.0.as_ref().err().map(|error| format!("{error:#}"))
    }
}

impl<T, E> AnyResult<'_, Result<T, E>> {
    /// The type of the error.
    pub fn cache_lock_error(&self) -> Option<String> {
        self.0.is_err().then(|| format!("the body returned a `{}`", type_name::<E>()))
    }

    /// Whether it is an `Err`.
    pub fn cache_lock_is_error(&self) -> bool {
        self.0.is_err()
    }
}

impl AnyValue {
    /// Always `None`.
    pub fn cache_lock_error(&self) -> Option<String> {
        None
    }

    /// Always `false`.
    pub fn cache_lock_is_error(&self) -> bool {
        false
    }
}

impl<'a, R> Deref for Displayed<'a, R> {
    type Target = AnyResult<'a, R>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<R> Deref for AnyResult<'_, R> {
    type Target = AnyValue;

    fn deref(&self) -> &AnyValue {
        &AnyValue
    }
}
