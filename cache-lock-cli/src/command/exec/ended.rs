//! How a command has ended, and the exit code that reports it.

use std::process::ExitCode;

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use super::terminal;
use crate::stderr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Ended {
    Code(u8),
    /// A number, since [`Signal`] has no real-time signals.
    Signal(u8),
}

impl Ended {
    pub(super) const SUCCESS: Self = Self::Code(0);

    pub(super) fn by(signal: Signal) -> Self {
        Self::Signal(signal as u8)
    }

    /// Whether the command was cut short, so that its steps may still run. timeout(1) exits with
    /// 124, and a shell reports a child's fatal signal N as 128 + N. But 141 is also the ordinary
    /// result of `| head` under `pipefail`.
    pub(super) fn is_abnormal(self) -> bool {
        matches!(self, Self::Signal(_) | Self::Code(124 | 129..=140 | 142..=159))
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
    // The first process of a container cannot kill itself with a signal.
    if terminal::is_in_foreground() && std::process::id() != 1 {
        stderr::flush();
        let _ = signal_hook::low_level::emulate_default_handler(Signal::SIGINT as i32);
    }
}
