//! The signals that reach `cache-lock exec`. They are numbers, since [`Signal`] has no real-time
//! signals.

use std::{
    fs,
    future::poll_fn,
    io,
    task::{Context, Poll},
    thread,
};

use nix::{
    sys::signal::{SigSet, Signal},
    unistd::Pid,
};
use tokio::{
    signal::unix::{self, SignalKind},
    sync::mpsc,
};

/// The signals that request termination.
pub(super) const TERMINATING: [Signal; 4] =
    [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT];

/// The signals that stop and continue a job, or report a change in its state.
pub(super) const JOB_CONTROL: [Signal; 3] = [Signal::SIGTSTP, Signal::SIGCONT, Signal::SIGCHLD];

/// The signals that a terminal sends to a background job that accesses it.
pub(super) const BACKGROUND: [Signal; 2] = [Signal::SIGTTIN, Signal::SIGTTOU];

/// The signals that also report a fault of the process itself. A handler would return to the
/// faulting instruction, so they are blocked instead: a real fault still ends the process, and a
/// signal from another process stays pending.
pub(super) const FAULTS: [Signal; 6] = [
    Signal::SIGILL,
    Signal::SIGTRAP,
    Signal::SIGBUS,
    Signal::SIGFPE,
    Signal::SIGSEGV,
    Signal::SIGSYS,
];

/// The last real-time signal of Linux.
pub(super) const LAST_SIGNAL: i32 = 64;

/// The signals that a process ignores by default, apart from those of job control.
pub(super) fn harmless() -> impl Iterator<Item = Signal> {
    Signal::iterator().filter(|signal| match signal.as_str() {
        "SIGWINCH" | "SIGURG" | "SIGINFO" => true,
        "SIGIO" => !cfg!(target_os = "linux"),
        _ => false,
    })
}

/// The signals that would end this process, and for which it can have a handler.
pub(super) fn fatal() -> impl Iterator<Item = i32> {
    // PIPE reports a failed write of this process, and Rust ignores it.
    let uncaught = [Signal::SIGKILL, Signal::SIGSTOP, Signal::SIGPIPE];
    let mut others = [&uncaught[..], &JOB_CONTROL, &BACKGROUND, &FAULTS].concat();
    others.extend(harmless());

    let named = Signal::iterator().filter(move |signal| !others.contains(signal));
    numbers(named).chain(real_time().map(rustix::process::Signal::as_raw))
}

pub(super) fn numbers(signals: impl IntoIterator<Item = Signal>) -> impl Iterator<Item = i32> {
    signals.into_iter().map(|signal| signal as i32)
}

#[cfg(target_os = "linux")]
fn real_time() -> impl Iterator<Item = rustix::process::Signal> {
    (0..).map_while(rustix_libc_wrappers::process::SignalExt::rt)
}

#[cfg(not(target_os = "linux"))]
fn real_time() -> impl Iterator<Item = rustix::process::Signal> {
    std::iter::empty()
}

/// Sends a signal to a process group. Errors are ignored, since the group may just have ended.
pub(super) fn send_to_group(group: Pid, signal: i32) {
    if let Some((group, signal)) = for_rustix(group, signal) {
        let _ = rustix::process::kill_process_group(group, signal);
    }
}

pub(super) fn send_to_process(process: Pid, signal: i32) {
    if let Some((process, signal)) = for_rustix(process, signal) {
        let _ = rustix::process::kill_process(process, signal);
    }
}

fn for_rustix(id: Pid, signal: i32) -> Option<(rustix::process::Pid, rustix::process::Signal)> {
    let named = rustix::process::Signal::from_named_raw(signal);
    let signal = named.or_else(|| real_time().find(|real_time| real_time.as_raw() == signal));

    rustix::process::Pid::from_raw(id.as_raw()).zip(signal)
}

/// Signals that are received instead of having their default effect.
#[derive(Debug)]
pub(super) struct Signals {
    handled: Vec<(i32, unix::Signal)>,
    faults: mpsc::Receiver<i32>,
}

impl Signals {
    /// Receives the [`FAULTS`]. The process must have no other thread yet, because only new threads
    /// inherit the mask.
    pub(super) fn new() -> io::Result<Self> {
        let blocked: SigSet = FAULTS.into_iter().collect();
        blocked.thread_block()?;

        let ignored = Ignored::read();
        let (sender, faults) = mpsc::channel(1);
        thread::Builder::new().name("signals".into()).spawn(move || {
            while let Ok(signal) = blocked.wait() {
                let signal = signal as i32;
                if !ignored.contains(signal) && sender.blocking_send(signal).is_err() {
                    return;
                }
            }
        })?;

        Ok(Self { handled: Vec::new(), faults })
    }

    /// Also receives these signals, unless they are ignored.
    pub(super) fn listen(&mut self, signals: impl Iterator<Item = i32>) -> io::Result<()> {
        let ignored = Ignored::read();
        for signal in signals {
            // The exit of a child must always be detected.
            if !ignored.contains(signal) || signal == Signal::SIGCHLD as i32 {
                match unix::signal(SignalKind::from_raw(signal)) {
                    Ok(stream) => self.handled.push((signal, stream)),
                    // Valgrind and QEMU reserve some real-time signals.
                    Err(_) if Signal::try_from(signal).is_err() => {}
                    Err(error) => return Err(error),
                }
            }
        }

        Ok(())
    }

    /// Returns the next signal. No signal is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> i32 {
        poll_fn(|context| self.poll(context)).await
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<i32> {
        if let Poll::Ready(Some(signal)) = self.faults.poll_recv(context) {
            return Poll::Ready(signal);
        }

        for (signal, stream) in &mut self.handled {
            if stream.poll_recv(context).is_ready() {
                return Poll::Ready(*signal);
            }
        }

        Poll::Pending
    }
}

/// The signals that were ignored when this process started. They stay ignored, also by the command,
/// so that nohup(1) works.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ignored(u64);

impl Ignored {
    /// The set is empty on systems that do not report it.
    pub(super) fn read() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bits = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        Self(bits.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).unwrap_or(0))
    }

    pub(super) fn contains(self, signal: i32) -> bool {
        self.0 & (1 << (signal - 1)) != 0
    }
}
