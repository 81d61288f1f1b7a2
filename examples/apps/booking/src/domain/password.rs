use std::fmt;

use unicode_normalization::UnicodeNormalization;

use super::{Email, FieldError};

/// The minimum length in characters. Only length matters: no rule requires digits or symbols.
const SHORTEST: usize = 12;
/// The maximum length in characters. A long password takes no longer to hash, but must still be
/// transferred and held in memory.
const LONGEST: usize = 128;

/// A password. It never appears in output.
///
/// Keyboards send an accented letter as one character or as two, and it is the same password (RFC
/// 8265). So a new hash is made of Unicode's normal form C (NFC). Some stored hashes were made
/// of the text as typed, so that spelling counts too.
#[derive(Clone)]
pub struct Password {
    normalised: String,
    /// `None` if it was typed in NFC.
    typed: Option<String>,
}

impl Password {
    /// Accepts any text, for a login. Only the comparison with the hash decides whether it is
    /// right.
    #[must_use]
    pub fn attempt(text: &str) -> Self {
        let normalised: String = text.nfc().collect();
        let typed = (text != normalised).then(|| text.to_owned());
        Self { normalised, typed }
    }

    /// A password for a new account. One of its spellings has to meet the rules.
    ///
    /// # Errors
    /// A [`FieldError`] of the field `password`.
    pub fn choose(text: &str, email: Option<&Email>) -> Result<Self, FieldError> {
        let password = Self::attempt(text);
        check(&password.normalised, email).or_else(|_| check(text, email))?;
        Ok(password)
    }

    /// The bytes from which a new hash is computed.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.normalised.as_bytes()
    }

    /// The texts of which a stored hash may have been made: NFC, then the text as typed if it
    /// differs.
    pub fn spellings(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.normalised.as_str()).chain(self.typed.as_deref())
    }

    /// Whether it is longer than any password that can be chosen.
    #[must_use]
    pub fn is_too_long(&self) -> bool {
        self.spellings().all(|text| text.chars().count() > LONGEST)
    }
}

fn check(text: &str, email: Option<&Email>) -> Result<(), FieldError> {
    let wrong = |message: &str| Err(FieldError::new("password", message));
    let length = text.chars().count();
    if length < SHORTEST {
        return wrong("must have at least 12 characters; a few words do");
    }
    if length > LONGEST {
        return wrong("must have at most 128 characters");
    }
    let first = text.chars().next();
    if text.chars().all(|c| Some(c) == first) {
        return wrong("must not be one repeated character");
    }
    if email.is_some_and(|email| email.as_str().eq_ignore_ascii_case(text)) {
        return wrong("must not be the email address");
    }
    Ok(())
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::{Email, Password};

    #[test]
    fn a_password_is_long_and_not_easily_guessed() {
        let email = Email::parse("ann@example.org").expect("it is an address");
        for (text, right) in [
            ("correct horse battery", true),
            ("zwölf Zeichen", true),
            ("elf Zeichen", false),
            ("aaaaaaaaaaaaaaaa", false),
            ("Ann@Example.org", false),
            (&"ab".repeat(64), true),
            (&"ab".repeat(65), false),
        ] {
            let chosen = Password::choose(text, Some(&email));
            assert_eq!(chosen.is_ok(), right, "{text:?}");
        }
    }

    #[test]
    fn a_password_is_unicode_normalised() {
        let [composed, combined] =
            ["twelve caf\u{e9}s", "twelve cafe\u{301}s"].map(Password::attempt);
        assert_eq!(composed.as_bytes(), combined.as_bytes());
    }

    #[test]
    fn a_password_is_redacted() {
        let shown = format!("{:?}", Password::attempt("correct horse battery"));
        assert!(!shown.contains("horse"), "{shown}");
    }
}
