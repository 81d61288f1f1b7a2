//! What is wrong with a key.

use std::fmt;

use super::MAX_LEN;

/// The reason why a lock key is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum KeyProblem {
    /// The key is empty.
    Empty,
    /// The key is longer than 1 KiB.
    #[non_exhaustive]
    TooLong {
        /// The length of the key in bytes.
        len: usize,
    },
    /// The key has braces that do not form a Redis hash tag, so its fencing token could not be
    /// stored in the same cluster slot.
    Braces,
    /// The key has a hash tag and ends in `:fence`, `:waiting` or `:result`, which are reserved for
    /// the auxiliary keys of other locks.
    Reserved,
    /// A [`LockKeyPart`](super::LockKeyPart) has written two values with nothing between them, so
    /// `12` and `3` would have the same key as `1` and `23`.
    NoSeparator,
}

impl fmt::Display for KeyProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("is empty"),
            Self::TooLong { len } => {
                write!(f, "is {len} bytes long; the limit is {MAX_LEN}; hash the long part")
            }
            Self::Braces => f.write_str(
                "has a brace but no hash tag; write a tag as `{tag}`, or leave braces out",
            ),
            Self::Reserved => f.write_str(
                "has a hash tag and ends in `:fence`, `:waiting` or `:result`, which are reserved; choose another suffix",
            ),
            Self::NoSeparator => f.write_str(
                "has a `LockKeyPart` that writes two values without a separator, so other values could give the same key; write them as a tuple, which puts `:` between them, or call `part.push_str(\"\")` between them to keep this key",
            ),
        }
    }
}
