//! The command and its descendants, as the watchdog signals and reaps them.

use std::collections::HashSet;

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::{Pid, getpgid, getpgrp, getppid, setpgid},
};
use rustix::process::{WaitOptions, wait};

use crate::command::exec::{
    descendants,
    ended::Ended,
    signals::{send_to_group, send_to_process},
};

/// The command starts in the watchdog's process group, unless it shares that of `exec`.
#[derive(Debug)]
pub(super) struct Family {
    command: Pid,
    /// It has other members, so the family's processes there are signalled one by one.
    shared_group: Option<Pid>,
    ended: Option<Ended>,
    has_children: bool,
}

impl Family {
    pub(super) fn new(command: Pid, shared_group: Option<Pid>) -> Self {
        Self { command, shared_group, ended: None, has_children: true }
    }

    /// How the command itself has ended, as of the last [`reap`](Self::reap).
    pub(super) fn ended(&self) -> Option<Ended> {
        self.ended
    }

    /// Whether all processes are gone, as of the last [`reap`](Self::reap).
    pub(super) fn is_gone(&self) -> bool {
        // Only a subreaper has a child for as long as it has any descendant.
        !self.has_children && (cfg!(target_os = "linux") || is_alone_in_group())
    }

    /// Reaps the children that have exited. Returns the signal that has stopped the command, if one
    /// has.
    pub(super) fn reap(&mut self) -> Option<i32> {
        let mut stopped = None;
        loop {
            // nix would drop the status of a process that a real-time signal has ended.
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((child, status))) => {
                    if self.ended.is_none() && child.as_raw_pid() == self.command.as_raw() {
                        stopped = status.stopping_signal();
                        let code = status.exit_status().map(|code| Ended::Code(code as u8));
                        let signal = status.terminating_signal();
                        self.ended = code.or(signal.map(|signal| Ended::Signal(signal as u8)));
                    }
                }
                result => {
                    self.has_children = result.is_ok();
                    return stopped;
                }
            }
        }
    }

    /// Sends a signal once to each process and to the watchdog. Then it continues them, as a
    /// stopped process would not act on the signal.
    pub(super) fn signal_all(&self, signal: Signal) {
        let processes = descendants::all();
        let own_group = getpgrp();
        let mut reached: HashSet<_> = processes.iter().copied().chain([own_group]).collect();

        // The terminal has already sent these to the shared group.
        if matches!(signal, Signal::SIGINT | Signal::SIGQUIT) {
            reached.extend(self.shared_group);
        }

        for signal in [signal, Signal::SIGCONT] {
            // Signal whole groups where possible, since that also reaches a child that is just
            // being forked.
            let _ = killpg(own_group, signal);
            for &process in &processes {
                let _ = killpg(process, signal);
                if getpgid(Some(process)).is_ok_and(|group| !reached.contains(&group)) {
                    let _ = kill(process, signal);
                }
            }
        }
    }

    /// Passes a signal on to a command that has moved to a process group of its own, as timeout(1)
    /// does, and to the processes in a shared group.
    pub(super) fn relay(&self, signal: i32) {
        if self.ended.is_none() {
            send_to_group(self.command, signal);
        }

        if let Some(group) = self.shared_group {
            for process in descendants::all() {
                if getpgid(Some(process)) == Ok(group) {
                    send_to_process(process, signal);
                }
            }
        }
    }

    /// Sends KILL to all processes. The caller repeats this until they are gone.
    pub(super) fn kill_all(&self) {
        if descendants::are_visible() {
            descendants::kill_trees(descendants::children());
        } else {
            self.relay(Signal::SIGKILL as i32);
            // This kills the watchdog, too.
            let _ = killpg(getpgrp(), Signal::SIGKILL);
        }
    }
}

/// A process has to leave its group for a moment to see whether the group has other members. That
/// may fail once `exec` is dead.
fn is_alone_in_group() -> bool {
    let this = Pid::from_raw(0);
    let group = getpgrp();

    let has_left = match getpgid(Some(getppid())) {
        Ok(parent_group) => setpgid(this, parent_group).is_ok(),
        Err(_) => false,
    };
    let is_alone = has_left && killpg(group, None).is_err();

    let _ = setpgid(this, group);
    is_alone
}
