//! What `exec` does while its command runs: it reports the lease to the watchdog, forwards signals,
//! and does job control.

use std::{io, time::Duration};

use cache_lock::LostReason;
use futures_util::FutureExt as _;
use nix::{
    sys::signal::{Signal, killpg},
    unistd::getpgrp,
};
use tokio::{task::yield_now, time::sleep};

use super::{
    channel::{Order, Report, Setup},
    deadline::now,
    ended::Ended,
    guard::Guard,
    signals::{
        BACKGROUND, FAULTS, JOB_CONTROL, Signals, TERMINATING, harmless, numbers, send_to_group,
    },
    terminal::{self, Terminal},
    watchdog_handle::WatchdogHandle,
};
use crate::error::{Error, Warning};

/// A command that runs under a watchdog, in the watchdog's process group.
#[derive(Debug)]
pub(super) struct Job<'a> {
    setup: Setup,
    guard: &'a Guard,
    signals: Signals,
    watchdog: WatchdogHandle,
    terminal: Option<Terminal>,
    json: bool,
    lost: Option<LostReason>,
    /// The watchdog has begun to terminate the command.
    is_ending: bool,
    /// INT has reached the command's process group directly.
    command_got_int: bool,
    exec_got_int: bool,
    /// The command was not started, or was told to terminate although the lock was held.
    is_cancelled: bool,
}

pub(super) struct Finished {
    pub(super) result: Result<Ended, Error>,
    /// The result or a warning says that the lock was lost.
    pub(super) has_reported_loss: bool,
    /// The command was cancelled and has not succeeded, so `--hold-at-least` does not apply.
    pub(super) is_unfinished: bool,
}

impl<'a> Job<'a> {
    /// Sets up everything but the command, which [`run`](Self::run) starts.
    pub(super) fn prepare(
        setup: Setup,
        guard: &'a Guard,
        mut signals: Signals,
        json: bool,
    ) -> io::Result<Self> {
        signals.listen(numbers(JOB_CONTROL).chain(numbers(harmless())))?;

        let terminal = Terminal::open();
        // With a terminal, these signals must stop this process together with the rest of its job.
        if terminal.is_none() {
            signals.listen(numbers(BACKGROUND))?;
        }

        let watchdog = WatchdogHandle::start(&setup, guard)?;
        Ok(Self {
            setup,
            guard,
            signals,
            watchdog,
            terminal,
            json,
            lost: None,
            is_ending: false,
            command_got_int: false,
            exec_got_int: false,
            is_cancelled: false,
        })
    }

    /// Runs the command, and returns when the lock may be released.
    pub(super) async fn run(mut self) -> Finished {
        self.give_terminal_to_command();
        let result = self.supervise().await;

        self.watchdog.dismiss();
        self.note_late_signals().await;
        self.take_terminal_back(result.as_ref().ok().copied());

        let is_cancelled = self.is_cancelled || self.command_got_int;
        let is_unfinished = is_cancelled && !matches!(result, Ok(Ended::SUCCESS));

        let result = match result {
            _ if self.is_ending => Err(self.lost_error()),
            Ok(_) if self.must_stop_script() => Ok(Ended::by(Signal::SIGINT)),
            result => result,
        };

        let has_warned = self.lost.is_some() && !self.setup.needs_lock;
        let has_reported_loss = has_warned || matches!(result, Err(Error::Lost { .. }));
        Finished { result, has_reported_loss, is_unfinished }
    }

    /// If all processes get a signal, as under systemd, the command may die of it before `exec` has
    /// handled its own.
    async fn note_late_signals(&mut self) {
        // The runtime delivers signals only while this task is suspended.
        yield_now().await;

        while let Some(signal) = self.signals.next().now_or_never() {
            self.is_cancelled |= numbers(TERMINATING).any(|other| other == signal);
        }
    }

    /// After Ctrl-C, bash continues a script unless its current step dies of INT, as flock(1) does.
    fn must_stop_script(&self) -> bool {
        let got_int = self.command_got_int || self.exec_got_int;
        got_int && terminal::is_in_foreground() && terminal::is_in_script()
    }

    async fn supervise(&mut self) -> Result<Ended, Error> {
        loop {
            let pause = self.report_lease();
            tokio::select! {
                // Reports come first: after Ctrl-Z and `fg`, the command may be dead already.
                biased;
                report = self.watchdog.next() => {
                    if let Some(ended) = self.handle_report(report).await? {
                        return Ok(ended);
                    }
                }
                reason = self.guard.lost(), if self.lost.is_none() => self.handle_loss(reason),
                signal = self.signals.next() => self.handle_signal(signal),
                () = sleep(pause), if self.lost.is_none() => {}
            }
        }
    }

    /// Sends the end of the lease to the watchdog, and returns the time until the next such
    /// message.
    fn report_lease(&self) -> Duration {
        // The clock is read first, so that a stall in between can only shorten the lease.
        let now = now();
        let lease_end = now + self.guard.remaining();
        self.watchdog.send(&Order::Lease(lease_end));

        // The closer TERM is, the sooner the watchdog must learn of a renewal.
        let until_term = self.setup.timing.term_at(lease_end).saturating_sub(now);
        let is_urgent = self.setup.needs_lock && !self.is_ending;
        let left = if is_urgent { until_term } else { self.setup.timing.lease };
        (left / 16).max(Duration::from_millis(1))
    }

    /// Returns how the command has ended, if this is the last report.
    async fn handle_report(&mut self, report: Option<Report>) -> Result<Option<Ended>, Error> {
        match report {
            Some(Report::Ready) => {}
            Some(Report::CtrlC) => self.command_got_int = true,
            Some(Report::CannotRun(errno)) => {
                self.is_cancelled = true;
                let program = self.setup.program.clone();
                return Err(Error::Command { program, error: io::Error::from_raw_os_error(errno) });
            }
            Some(Report::TooLate) => {
                self.is_cancelled = true;
                return Err(self.lost_error());
            }
            Some(Report::Stopped(signal)) => {
                self.stopped(Signal::try_from(signal).unwrap_or(Signal::SIGSTOP));
            }
            Some(Report::Lingering) => Warning::Lingering { key: self.key() }.report(self.json),
            Some(Report::Ending) => self.is_ending = true,
            Some(Report::Ended(ended)) => return Ok(Some(ended)),
            None => {
                self.is_cancelled = true;
                self.watchdog.kill_orphans().await;
                if !self.is_ending {
                    Warning::WatchdogKilled.report(self.json);
                }
                return Ok(Some(Ended::by(Signal::SIGKILL)));
            }
        }

        Ok(None)
    }

    fn handle_loss(&mut self, reason: LostReason) {
        self.lost = Some(reason);
        if self.setup.needs_lock {
            self.watchdog.send(&Order::End);
        } else {
            Warning::Lost { key: self.key(), reason }.report(self.json);
        }
    }

    fn handle_signal(&mut self, signal: i32) {
        self.exec_got_int |= signal == Signal::SIGINT as i32;

        match Signal::try_from(signal) {
            Ok(Signal::SIGCHLD) => self.watchdog.keep_running(),
            // A stopped command must not resume without its lock. The watchdog continues the
            // command if there is time to clean up.
            Ok(Signal::SIGCONT) if self.setup.needs_lock && self.guard.is_lost() => {}
            Ok(Signal::SIGCONT) => self.resume(),
            Ok(named) if TERMINATING.contains(&named) => {
                self.is_cancelled = true;
                self.watchdog.send(&Order::Forward(signal));
            }
            Ok(named) if FAULTS.contains(&named) => self.watchdog.send(&Order::Fault(signal)),
            _ => send_to_group(self.watchdog.group(), signal),
        }
    }

    fn key(&self) -> String {
        self.guard.key().to_string()
    }

    fn lost_error(&self) -> Error {
        // The watchdog acts before the lease expires.
        Error::Lost { key: self.key(), reason: self.lost.unwrap_or(LostReason::Expired) }
    }

    fn signal(&self, signal: Signal) {
        send_to_group(self.watchdog.group(), signal as i32);
    }

    /// If the user has stopped the command, stops the whole job, so that the shell gets control
    /// back.
    fn stopped(&self, signal: Signal) {
        // Without a terminal there is no such shell, and the lease is renewed meanwhile.
        let Some(terminal) = &self.terminal else { return };

        let wants_terminal = BACKGROUND.contains(&signal);
        if wants_terminal && terminal.give_to(self.watchdog.group()) {
            return self.signal(Signal::SIGCONT);
        }

        // Any other SIGSTOP comes from another process, which will also continue the command.
        let is_by_user = terminal.take_back(self.watchdog.group()) || signal == Signal::SIGTSTP;
        if terminal::has_job_control() {
            if is_by_user || wants_terminal {
                // SIGCONT follows when the shell continues the job.
                let _ = killpg(getpgrp(), Signal::SIGSTOP);
            }
        } else if is_by_user {
            self.resume();
        }
    }

    fn resume(&self) {
        self.give_terminal_to_command();
        self.signal(Signal::SIGCONT);
    }

    fn give_terminal_to_command(&self) {
        if let Some(terminal) = &self.terminal
            && terminal::is_for_command()
        {
            terminal.give_to(self.watchdog.group());
        }
    }

    fn take_terminal_back(&self, ended: Option<Ended>) {
        let had_terminal = self
            .terminal
            .as_ref()
            .is_some_and(|terminal| terminal.take_back(self.watchdog.group()));

        if had_terminal && (self.command_got_int || ended == Some(Ended::by(Signal::SIGINT))) {
            // Ctrl-C has reached only the command, but is also meant for the script that runs
            // `exec`.
            let _ = killpg(getpgrp(), Signal::SIGINT);
        }
    }
}
