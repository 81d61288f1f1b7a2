//! Formats and prints results.

use std::io::{self, Write as _};

use tabwriter::TabWriter;

pub(super) use crate::shown::{Shown, json};

/// Writes to standard output, with colours if that is a terminal. It is not an error if a reader
/// such as `head` closes the pipe.
pub(super) fn print(text: &str) {
    let mut output = anstream::stdout().lock();
    if let Err(error) = output.write_all(text.as_bytes()).and_then(|()| output.flush())
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        eprintln!("cache-lock: cannot write the result: {error}");
    }
}

/// Aligns the columns of a text whose cells end in tabs.
pub(super) fn aligned(text: &str) -> String {
    let mut writer = TabWriter::new(Vec::new()).padding(2);
    // A write to memory cannot fail.
    let _ = writer.write_all(text.as_bytes());
    let aligned = writer.into_inner().ok().and_then(|bytes| String::from_utf8(bytes).ok());
    aligned.unwrap_or_else(|| text.to_owned())
}
