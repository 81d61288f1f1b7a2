//! The signals that reach `cache-lock exec`.

use std::{
    fs,
    future::poll_fn,
    io,
    task::{Context, Poll},
};

use nix::sys::signal::Signal;
use tokio::signal::unix::{self, SignalKind};

/// What the command is to get in our stead.
pub(super) const FORWARDED: [Signal; 6] = [
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
];

/// The forwarded signals that ask a command to end.
pub(super) const TERMINATING: [Signal; 4] =
    [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT];

/// What stops and continues a job, and tells of it.
pub(super) const JOB_CONTROL: [Signal; 3] = [Signal::SIGTSTP, Signal::SIGCONT, Signal::SIGCHLD];

/// The last real-time signal of Linux.
pub(super) const LAST_SIGNAL: i32 = 64;

/// Signals that are received instead of having their default effect.
#[derive(Debug, Default)]
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Receives these, too, unless they are ignored.
    pub(super) fn listen(&mut self, signals: &[Signal]) -> io::Result<()> {
        let ignored = Ignored::read();
        for &signal in signals {
            // The end of a child must be seen.
            if !ignored.contains(signal as i32) || signal == Signal::SIGCHLD {
                self.0.push((signal, unix::signal(SignalKind::from_raw(signal as i32))?));
            }
        }
        Ok(())
    }

    /// The next signal. None is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| self.poll(context)).await
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Signal> {
        let mut received = self
            .0
            .iter_mut()
            .filter_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal));
        received.next().map_or(Poll::Pending, Poll::Ready)
    }
}

/// The signals that our parent has us ignore. They stay ignored, by the command as well: so nohup(1) works.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ignored(u64);

impl Ignored {
    /// None where the system does not tell.
    pub(super) fn read() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bits = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        Self(bits.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).unwrap_or(0))
    }

    pub(super) fn contains(self, signal: i32) -> bool {
        self.0 & (1 << (signal - 1)) != 0
    }
}
