//! Builds the text of a key.

use std::{fmt, sync::Arc};

use super::{Header, LockKey, LockKeyPart, PartWriter};

/// The bytes of a key that are built on the stack.
const INLINE: usize = 256;

/// Builds a key on the stack, so that only the finished key is allocated.
pub struct KeyBuilder {
    /// The header, followed by the text.
    start: [u8; INLINE],
    len: usize,
    /// All of the text, if it is too long for the stack.
    spilled: Option<String>,
    /// A part has written two values without a separator.
    pub(super) lacks_separator: bool,
}

impl KeyBuilder {
    /// Starts a key with `prefix`, which is not escaped.
    #[must_use]
    #[inline]
    pub fn new(prefix: &str) -> Self {
        Self::with_header(Header::new(prefix.len()), prefix)
    }

    #[inline]
    pub(super) fn with_header(header: Header, text: &str) -> Self {
        let mut key =
            Self { start: [0; INLINE], len: Header::LEN, spilled: None, lacks_separator: false };
        key.start[..Header::LEN].copy_from_slice(&header.bytes());
        key.push_str(text);
        key
    }

    /// Appends literal text of a template, without escaping it.
    #[inline]
    pub fn text(&mut self, text: &str) -> &mut Self {
        self.push_str(text);
        self
    }

    /// Appends the escaped value of a placeholder.
    /// `following` is the template's text directly after the placeholder. Its first character is
    /// also escaped in the value, so that the value's end is unambiguous.
    pub fn value<T: LockKeyPart + ?Sized>(&mut self, value: &T, following: &str) -> &mut Self {
        value.write_part(&mut PartWriter::new(self, following.chars().next()));
        self
    }

    /// The key.
    #[must_use]
    pub fn finish(&self) -> LockKey {
        if self.lacks_separator {
            return Self::with_header(Header::NO_SEPARATOR, self.as_str()).finish();
        }

        LockKey { stored: Arc::from(self.stored()) }
    }

    pub(super) fn push(&mut self, c: char) {
        self.push_str(c.encode_utf8(&mut [0; 4]));
    }

    #[inline]
    pub(super) fn push_str(&mut self, text: &str) {
        match self.start.get_mut(self.len..self.len + text.len()) {
            Some(free) if self.spilled.is_none() => {
                free.copy_from_slice(text.as_bytes());
                self.len += text.len();
            }
            _ => self.spill(text),
        }
    }

    #[cold]
    fn spill(&mut self, text: &str) {
        if let Some(spilled) = &mut self.spilled {
            spilled.push_str(text);
        } else {
            let mut spilled = String::with_capacity(2 * (self.len + text.len()));
            spilled.push_str(self.stored());
            spilled.push_str(text);
            self.spilled = Some(spilled);
        }
    }

    fn as_str(&self) -> &str {
        &self.stored()[Header::LEN..]
    }

    fn stored(&self) -> &str {
        match &self.spilled {
            Some(spilled) => spilled,
            None => str::from_utf8(&self.start[..self.len]).expect("strings were put there whole"),
        }
    }
}

impl fmt::Debug for KeyBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyBuilder").field(&self.as_str()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text may overflow the inline buffer at any point, even within a character.
    #[test]
    fn a_key_of_any_length_is_the_text_that_was_put_in() {
        for pieces in [["a", "bcd"], ["é", "€"], ["", "0123456789"]] {
            for len in 0..2 * INLINE {
                let prefix = "x".repeat(len);
                let mut key = KeyBuilder::new(&prefix);
                let mut expected = prefix;
                for piece in pieces.into_iter().cycle().take(100) {
                    key.text(piece);
                    expected.push_str(piece);
                    assert_eq!(key.as_str(), expected);
                }
                assert_eq!(key.finish().as_str(), expected);
            }
        }
    }
}
