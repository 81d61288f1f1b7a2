//! The result of a subcommand, and the only place that writes it.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use crate::error::Error;

pub(crate) const SUCCESS: u8 = 0;

/// What a subcommand leaves for `main` to print.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) text: String,
    /// The errors that have left the text incomplete.
    pub(crate) gaps: Vec<Error>,
    pub(crate) exit_code: u8,
}

impl Output {
    pub(crate) fn new(text: String, exit_code: u8) -> Self {
        Self { text, gaps: Vec::new(), exit_code }
    }

    /// Writes the text to standard output, with colours if that is a terminal.
    pub(crate) fn print(self, json: bool) -> ExitCode {
        let mut stdout = anstream::stdout().lock();
        let written = stdout.write_all(self.text.as_bytes());
        let exit_code = finish(written, self.exit_code, json);

        for gap in self.gaps {
            let _ = gap.end(json);
        }
        exit_code
    }
}

/// Flushes standard output, reports a failed write, and returns the final exit code.
pub(crate) fn finish(written: io::Result<()>, exit_code: u8, json: bool) -> ExitCode {
    match written.and_then(|()| io::stdout().flush()) {
        Ok(()) => ExitCode::from(exit_code),
        // A reader such as `head` has all that it wants.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::from(exit_code),
        Err(error) if exit_code == SUCCESS => Error::Write(error).end(json),
        // A code such as "the lock is free" is still true, and scripts rely on it.
        Err(error) => Error::Write(error).end_with(exit_code, json),
    }
}
