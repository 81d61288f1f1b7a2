//! The signals that end a process.

/// The signal that ends this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Signal {
    /// Ctrl-C.
    #[error("interrupted")]
    Interrupt,
    /// SIGTERM.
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
