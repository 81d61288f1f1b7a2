//! The signals that end a process.

/// The signal that ends this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Signal {
    /// Ctrl-C.
    #[error("interrupted")]
    Interrupt,
    /// SIGTERM, or the end of a run's terminal.
    #[error("terminated")]
    Terminate,
}

impl Signal {
    /// The exit code that shells report for a command killed by this signal.
    #[must_use]
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Interrupt => 130,
            Self::Terminate => 143,
        }
    }
}

/// Waits for Ctrl-C or SIGTERM. The caller must then exit promptly.
///
/// The handlers are installed by the call, before the first poll.
#[cfg(unix)]
pub fn shutdown_signal() -> impl Future<Output = Signal> {
    use tokio::signal::unix::{SignalKind, signal};
    let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    async move {
        tokio::select! {
            Some(()) = async { interrupt.ok()?.recv().await } => Signal::Interrupt,
            Some(()) = async { terminate.ok()?.recv().await } => Signal::Terminate,
            else => std::future::pending().await,
        }
    }
}

/// Waits for Ctrl-C. The caller must then exit promptly.
#[cfg(not(unix))]
pub async fn shutdown_signal() -> Signal {
    let _ = tokio::signal::ctrl_c().await;
    Signal::Interrupt
}

/// Waits for SIGHUP, which a closed terminal sends.
pub(crate) async fn hangup() {
    #[cfg(unix)]
    if !ignores_hangup()
        && let Ok(mut hangups) =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup())
        && hangups.recv().await.is_some()
    {
        return;
    }

    std::future::pending().await
}

/// Whether the process runs under nohup, whose effect a handler would undo. Only Linux reports it.
/// Elsewhere, output that goes to no terminal is taken as the sign.
#[cfg(unix)]
fn ignores_hangup() -> bool {
    use std::io::IsTerminal as _;

    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    match status.lines().find_map(|line| line.strip_prefix("SigIgn:")) {
        Some(mask) => u128::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 == 1),
        None => !std::io::stdout().is_terminal(),
    }
}
