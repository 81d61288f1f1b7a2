//! The watchdog: the process between `cache-lock exec` and its command, which ends the command even
//! if `exec` cannot.
//!
//! It starts the command, adopts the command's orphans, and so knows when the last descendant is
//! gone. `exec` sends it the end of the lease after each renewal. When that end comes near, the
//! lock is lost, or `exec` dies, it sends TERM to all descendants, and KILL before the lease ends.
//!
//! It leads the command's process group, and so sees the signals of the terminal. If the command
//! led the group, setsid(1) would fork and return at once.
//!
//! `PR_SET_PDEATHSIG` would reach the command alone, and none of the processes that it has started.
//! It follows the thread that has started the command, not the process, and a program with other
//! rights clears it.

use std::{
    io,
    os::{fd::AsFd, unix::net::UnixStream},
    process::ExitCode,
    task::Poll,
    time::Duration,
};

use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, poll},
    sys::signal::{SigSet, Signal},
    unistd::{Pid, getpgrp},
};
use signal_hook::{
    consts::FORBIDDEN,
    iterator::{backend::SignalDelivery, exfiltrator::SignalOnly},
};

use self::{family::Family, spawn::spawn};
use super::{
    channel::{Channel, Order, Report, Setup},
    deadline::now,
    descendants,
    ended::Ended,
    signals::{BACKGROUND, FAULTS, Ignored, JOB_CONTROL, LAST_SIGNAL, numbers, send_to_group},
};

mod family;
mod spawn;

/// The name under which this program is the watchdog. `ps` shows it.
pub(crate) const NAME: &str = "cache-lock-watchdog";

/// A timeout does not count the time of a suspend, so the clock is read at least this often. A
/// longer sleep lets a command run for longer without its lock after a suspend, and a shorter one
/// wakes the watchdog more often.
const LONGEST_SLEEP: Duration = Duration::from_millis(100);

type Signals = SignalDelivery<UnixStream, SignalOnly>;

/// The main function of the watchdog process.
pub(crate) fn run() -> ExitCode {
    if serve().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn serve() -> io::Result<()> {
    let mut channel = Channel::new(io::stdin().as_fd().try_clone_to_owned()?.into());
    let stdin = channel.receive_stdin()?;
    let setup: Setup = channel.wait_for()?;

    descendants::adopt_orphans()?;
    let signals = catch_all_signals()?;
    channel.send(&Report::Ready);

    let Order::Lease(lease_end) = channel.wait_for()? else { return Ok(()) };
    if setup.needs_lock && now() >= setup.timing.term_at(lease_end) {
        channel.send(&Report::TooLate);
        return Ok(());
    }
    channel.socket().set_nonblocking(true)?;

    // `exec` blocks the fault signals, and the watchdog inherits that mask. The command must not.
    let faults: SigSet = FAULTS.into_iter().collect();
    faults.thread_unblock()?;
    let command = spawn(&setup, stdin);
    let _ = faults.thread_block();

    let family = match command {
        Ok(command) => Family::new(command, setup.shared_group.map(Pid::from_raw)),
        Err(error) => {
            let errno = error.raw_os_error().unwrap_or(Errno::EINVAL as i32);
            channel.send(&Report::CannotRun(errno));
            return Ok(());
        }
    };

    let watchdog = Watchdog {
        channel,
        signals,
        setup,
        family,
        lease_end,
        state: State::Running,
        is_exec_alive: true,
        has_sent_term: false,
        echoes: SigSet::empty(),
    };
    watchdog.watch();
    Ok(())
}

/// No signal to the group may end or stop the watchdog. It cannot ignore them, as the command would
/// inherit that, and it has to relay them.
fn catch_all_signals() -> io::Result<Signals> {
    let (read, write) = UnixStream::pair()?;
    let signals = Signals::with_pipe(read, write, SignalOnly, [Signal::SIGCHLD as i32])?;

    let ignored = Ignored::read();
    for signal in 1..=LAST_SIGNAL {
        if !ignored.contains(signal) && !FORBIDDEN.contains(&signal) {
            // It fails for a number that the system lacks or reserves.
            let _ = signals.handle().add_signal(signal);
        }
    }

    Ok(signals)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// If the command exits now, its background processes go on without the lock.
    Running,
    /// The command has received a terminating signal or has ended abnormally, so the lock is held
    /// until all descendants are gone.
    Interrupted,
    /// The interrupted command has exited. Descendants that remain get TERM at this time: a shell's
    /// background jobs ignore INT and QUIT, and would hold the lock for ever.
    Draining { term_at: Duration },
    /// Descendants have outlasted the grace period. They get no KILL while the lock is held.
    Lingering,
    /// The command is being terminated, because the lock is lost or about to expire. A renewal that
    /// succeeds now does not undo that.
    Ending { since: Duration },
}

struct Watchdog {
    channel: Channel,
    signals: Signals,
    setup: Setup,
    family: Family,
    lease_end: Duration,
    state: State,
    is_exec_alive: bool,
    has_sent_term: bool,
    /// Signals that the watchdog has just sent to its group, and so to itself.
    echoes: SigSet,
}

impl Watchdog {
    fn watch(mut self) {
        while self.is_exec_alive || self.setup.needs_lock {
            // Read the clock before the orders, so that a stall of the watchdog cannot make a
            // renewed lease look expired.
            let now = now();
            self.follow_orders(now);
            self.enforce_deadlines(now);

            if let Some(signal) = self.family.reap() {
                self.channel.send(&Report::Stopped(signal));
            }

            // Handle signals after reaping, so that a Ctrl-C that has ended the command is seen.
            let was_signalled = self.handle_signals();

            if let Some(ended) = self.outcome(now) {
                // This report must not be dropped, and nothing is left to guard.
                let _ = self.channel.socket().set_nonblocking(false);
                return self.channel.send(&Report::Ended(ended));
            }

            // A child may have exited since the reaping, and its signal is consumed.
            if !was_signalled {
                self.sleep();
            }
        }
    }

    fn follow_orders(&mut self, now: Duration) {
        while self.is_exec_alive
            && let Poll::Ready(order) = self.channel.receive()
        {
            match order {
                Some(Order::Lease(end)) => self.lease_end = self.lease_end.max(end),
                Some(Order::End) => self.begin_ending(now),
                Some(Order::Forward(signal)) => {
                    self.interrupt();
                    self.signal_all(Signal::try_from(signal).unwrap_or(Signal::SIGTERM));
                }
                Some(Order::Fault(signal)) => {
                    send_to_group(getpgrp(), signal);
                    self.family.relay(signal);
                }
                None => {
                    self.is_exec_alive = false;
                    self.begin_ending(now);
                }
            }
        }
    }

    fn enforce_deadlines(&mut self, now: Duration) {
        if now >= self.setup.timing.term_at(self.lease_end) {
            self.begin_ending(now);
        }

        match self.state {
            State::Ending { since } if now >= self.setup.timing.kill_at(self.lease_end, since) => {
                self.family.kill_all();
            }
            State::Draining { term_at } if now >= term_at => {
                self.state = State::Lingering;
                self.channel.send(&Report::Lingering);
                // Many programs skip their cleanup at a second TERM.
                if !self.has_sent_term {
                    self.signal_all(Signal::SIGTERM);
                }
            }
            _ => {}
        }
    }

    fn begin_ending(&mut self, now: Duration) {
        if !self.setup.needs_lock || matches!(self.state, State::Ending { .. }) {
            return;
        }

        self.state = State::Ending { since: now };
        self.channel.send(&Report::Ending);

        // If KILL is due, a stopped process must not be continued first.
        if now < self.setup.timing.kill_at(self.lease_end, now) {
            self.signal_all(Signal::SIGTERM);
        }
    }

    fn interrupt(&mut self) {
        if self.state == State::Running {
            self.state = State::Interrupted;
        }
    }

    fn signal_all(&mut self, signal: Signal) {
        self.echoes.add(signal);
        self.has_sent_term |= signal == Signal::SIGTERM;
        self.family.signal_all(signal);
    }

    /// Handles the signals that were sent to the process group. Returns whether there was any
    /// signal.
    fn handle_signals(&mut self) -> bool {
        let pending: Vec<_> = self.signals.pending().collect();
        for &signal in &pending {
            let named = Signal::try_from(signal);
            if named.is_ok_and(|named| self.echoes.contains(named)) {
                continue;
            }

            let mut job_control = numbers(JOB_CONTROL).chain(numbers(BACKGROUND));
            if !job_control.any(|other| other == signal) {
                self.family.relay(signal);
            }

            if named == Ok(Signal::SIGINT) {
                self.channel.send(&Report::CtrlC);
            }

            match named {
                // These come from the terminal. TERM may be the `kill 0` of a script that exits
                // normally.
                Ok(Signal::SIGINT | Signal::SIGQUIT | Signal::SIGHUP) => self.interrupt(),
                // Ctrl-Z has to return to the shell even if only descendants are left.
                Ok(Signal::SIGTSTP) if self.family.ended().is_some() => {
                    self.channel.send(&Report::Stopped(signal));
                }
                _ => {}
            }
        }

        self.echoes.clear();
        !pending.is_empty()
    }

    /// How the command has ended, once the lock may be released.
    fn outcome(&mut self, now: Duration) -> Option<Ended> {
        let ended = self.family.ended()?;

        if ended.is_abnormal() {
            self.interrupt();
        }
        if self.state == State::Interrupted {
            self.state = State::Draining { term_at: now + self.setup.timing.grace };
        }

        (self.state == State::Running || self.family.is_gone()).then_some(ended)
    }

    /// Sleeps until an order, a signal or the next deadline.
    fn sleep(&self) {
        let timing = self.setup.timing;
        let deadline = match self.state {
            State::Ending { since } => timing.kill_at(self.lease_end, since),
            _ if self.setup.needs_lock => timing.term_at(self.lease_end),
            _ => Duration::MAX,
        };

        // An overdue KILL is repeated, soon at first, but a process that cannot be killed must not
        // cause a busy loop.
        let timeout = deadline.abs_diff(now()).min(LONGEST_SLEEP);

        let mut sources = vec![PollFd::new(self.signals.get_read().as_fd(), PollFlags::POLLIN)];
        if self.is_exec_alive {
            sources.push(PollFd::new(self.channel.socket().as_fd(), PollFlags::POLLIN));
        }
        let _ = poll(&mut sources, timeout.as_micros().div_ceil(1_000) as u16);
    }
}
