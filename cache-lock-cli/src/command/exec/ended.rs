//! How a command has ended, and the exit code that reports it.

use std::process::ExitCode;

use nix::{sys::signal::Signal, unistd::getpgrp};
use serde::{Deserialize, Serialize};

use super::terminal::Terminal;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Ended {
    Code(u8),
    /// A number, since [`Signal`] has no real-time signals.
    Signal(u8),
}

impl Ended {
    pub(super) fn by(signal: Signal) -> Self {
        Self::Signal(signal as u8)
    }

    pub(super) fn exit_code(self) -> ExitCode {
        if self == Self::by(Signal::SIGINT) {
            end_as_interrupted();
        }

        ExitCode::from(match self {
            Self::Code(code) => code,
            Self::Signal(signal) => signal.saturating_add(128),
        })
    }
}

/// Ends this process with SIGINT. A shell aborts a script on Ctrl-C only if the running command
/// dies of that signal.
fn end_as_interrupted() {
    let is_foreground = Terminal::open().is_some_and(|terminal| terminal.is_with(getpgrp()));
    // The first process of a container cannot kill itself with a signal.
    if is_foreground && std::process::id() != 1 {
        let _ = signal_hook::low_level::emulate_default_handler(Signal::SIGINT as i32);
    }
}
