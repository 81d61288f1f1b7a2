//! Reads a value that the driver reveals only in its `Debug` output.
//!
//! The output is scanned up to one field and never stored, since it also describes the client's
//! options. Any version of the driver may change it, so each caller must be safe without the value.

use std::fmt::{self, Write as _};

/// Returns the number or the variant's name in the first field with this name. It skips a `Some`.
pub(super) fn read(value: &dyn fmt::Debug, field: &'static str) -> Option<String> {
    let mut scanner = Scanner { field, is_at_field: false, found: None };

    // The scanner returns an error to skip the rest of the output.
    let _ = write!(scanner, "{value:?}");
    scanner.found
}

struct Scanner {
    field: &'static str,
    is_at_field: bool,
    found: Option<String>,
}

impl fmt::Write for Scanner {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if !self.is_at_field {
            self.is_at_field = text == self.field;
            return Ok(());
        }

        if matches!(text, ": " | "Some" | "(") {
            return Ok(());
        }

        self.found = Some(text.to_owned());
        Err(fmt::Error)
    }
}
