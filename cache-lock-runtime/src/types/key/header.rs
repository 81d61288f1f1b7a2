//! The length of a key's prefix, which is stored in front of the key's text.
//!
//! Metrics and the check of the lock order need that length. As a field, it would make a key 50%
//! larger, and a `LockError` larger than its documented size.

/// The length plus one, as two ASCII characters of seven bits each. The lowest value and the two
/// highest are reserved for the constants.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Header([u8; Self::LEN]);

impl Header {
    pub(super) const LEN: usize = 2;
    pub(super) const NO_PREFIX: Self = Self([0, 0]);
    /// One string from `exact_key`.
    pub(super) const EXACT: Self = Self([0x7f, 0x7f]);
    /// The key is invalid, since a part has written two values without a separator.
    pub(super) const NO_SEPARATOR: Self = Self([0x7f, 0x7e]);

    /// A prefix whose length does not fit belongs to a key that is too long anyway.
    #[inline]
    pub(super) fn new(prefix_len: usize) -> Self {
        match prefix_len + 1 {
            stored @ ..0x3ffe => Self([(stored >> 7) as u8, (stored & 0x7f) as u8]),
            _ => Self::NO_PREFIX,
        }
    }

    pub(super) fn bytes(self) -> [u8; Self::LEN] {
        self.0
    }

    /// Reads the header at the start of `stored`. Returns `None` if the key has no declared prefix.
    pub(super) fn prefix_len(stored: &str) -> Option<usize> {
        match Self(*stored.as_bytes().first_chunk()?) {
            Self::NO_PREFIX | Self::EXACT | Self::NO_SEPARATOR => None,
            Self([high, low]) => {
                let len_plus_one = (usize::from(high) << 7) | usize::from(low);
                Some(len_plus_one - 1)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::types::key::{LockKey, MAX_LEN};

    #[test]
    fn prefix_of_any_length_is_remembered() {
        for len in 0..=MAX_LEN {
            let prefix = "x".repeat(len);
            assert_eq!(LockKey::new(&prefix).declared_prefix(), None);
            assert_eq!(LockKey::new(&prefix).part(1).part(2).declared_prefix(), Some(&*prefix));
        }

        assert_eq!(LockKey::new("x".repeat(20_000)).part(1).as_str().len(), 20_002);
    }

    #[test]
    fn exact_key_of_any_length_has_no_declared_prefix() {
        for len in [1, MAX_LEN, 20_000] {
            let key = LockKey::new("x".repeat(len)).marked_exact();
            assert_eq!(key.declared_prefix(), None);
        }
    }
}
