//! The signals that end a process.

use std::io;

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
pub async fn shutdown_signal() -> Signal {
    tokio::select! {
        _ = tokio::signal::ctrl_c() => Signal::Interrupt,
        Ok(()) = terminated() => Signal::Terminate,
    }
}

/// Waits for SIGTERM, which service managers, containers and `kill` send.
#[cfg(unix)]
async fn terminated() -> io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    signal(SignalKind::terminate())?.recv().await;
    Ok(())
}

#[cfg(not(unix))]
async fn terminated() -> io::Result<()> {
    std::future::pending().await
}
