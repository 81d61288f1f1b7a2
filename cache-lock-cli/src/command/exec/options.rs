//! The command line of `cache-lock exec`.

use std::{env, ffi::OsString, time::Duration};

use cache_lock::LockOptions;
use nix::unistd::Pid;

use super::{channel::Setup, deadline::Timing, guard::Kind, terminal};
use crate::{
    duration::{duration, seconds_or_duration},
    error::Error,
    login::WithoutLogin,
};

/// Runs a command while holding a lock, like flock(1) across machines
///
/// The command starts once the lock is acquired, and the lock is released when the command exits.
/// CACHE_LOCK_KEY contains the key. CACHE_LOCK_TOKEN contains a fencing token, which increases with
/// each holder, so that a database can reject the writes of a stale holder.
/// CACHE_LOCK_OUTER_NAMESPACE contains the namespace. A nested exec does not inherit it, and needs
/// a --namespace of its own, which may be empty.
///
/// Job control and all signals except KILL, STOP, PIPE and CHLD are forwarded to the command's
/// process group, including WINCH, ALRM and the real-time signals. TERM, INT, HUP and QUIT reach
/// all descendants, and the lock is then held until all of them have exited. It is also held for
/// them if the command dies of a signal or times out under timeout(1). While a job is stopped
/// (Ctrl-Z), its lease is not renewed, and --on-lost applies.
///
/// If the lease cannot be renewed, or this program is killed or frozen, the command and its
/// descendants are killed before the lease expires. After a forced release, or if the server loses
/// its data, they may run at the same time as the next holder until the next renewal detects the
/// loss and --grace has passed.
#[derive(Debug, clap::Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct Options {
    /// The key of the lock. Commands with the same key take turns across all machines
    #[arg(value_parser = WithoutLogin)]
    pub(super) key: String,
    /// Takes a read lock: shared commands run at the same time, but never beside an exclusive one.
    /// Unlike under flock(1), a waiting exclusive command keeps new shared ones out, so do not nest
    /// them on one key. CACHE_LOCK_TOKEN is unset
    #[arg(short, long, conflicts_with_all = ["permits", "hold_at_least"])]
    pub(super) shared: bool,
    /// Takes the lock alone, which is the default
    #[arg(short = 'x', long, overrides_with = "shared", conflicts_with = "permits")]
    exclusive: bool,
    /// Takes one of this many permits, so that at most that many commands run at the same time.
    /// CACHE_LOCK_TOKEN is unset
    #[arg(long, value_name = "NUMBER", conflicts_with = "hold_at_least", value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(super) permits: Option<u16>,
    /// Serves the waiting commands in the order of their arrival, also beside programs with many
    /// callers. Use it for all users of the key. It does not keep the order of a queue, and does not
    /// work on a quorum
    #[arg(long, conflicts_with_all = ["shared", "permits"])]
    fair: bool,
    /// A short text that `ls` and `show` report beside the holder, such as a job's name
    #[arg(long, value_name = "TEXT", value_parser = WithoutLogin)]
    pub(super) label: Option<String>,
    /// Fails immediately, without a message, if the lock is held
    #[arg(short, long, aliases = ["nb", "nonblocking"], conflicts_with = "wait")]
    pub(super) nonblock: bool,
    /// How long to wait for the lock, such as 500ms, 10s, 5m or 1h. A bare number counts seconds. It includes waiting for a
    /// server that is unreachable at the start, although the first connection attempt may take 5s
    /// [default: no limit, once connected]
    #[arg(short, long, visible_alias = "timeout", value_name = "TIME", value_parser = seconds_or_duration)]
    wait: Option<Duration>,
    /// Exit code if the lock is held
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = crate::error::CONTENDED)]
    pub(super) conflict_exit_code: u8,
    /// Lease length. A crashed machine blocks the lock for up to this long, and the lock survives a
    /// server outage of a little less than half of it (12s of 30s) [default: 30s, or a quorum's
    /// restart_wait if that is shorter]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    expire: Option<Duration>,
    /// Holds the lock for at least this long, even if the command exits sooner. Use it for cron
    /// jobs on machines whose clocks differ. It needs -n or -w, and does not apply to a command that
    /// fails after Ctrl-C, or after this program has received TERM, INT, HUP or QUIT
    #[arg(long, value_name = "TIME", default_value = "0s", hide_default_value = true, value_parser = duration)]
    pub(super) hold_at_least: Duration,
    /// Acquires the lock without a fencing token, and unsets CACHE_LOCK_TOKEN. Use it on servers
    /// whose scripts may not call TIME, such as ElastiCache Serverless
    #[arg(long)]
    no_token: bool,
    /// Accepts a server that evicts held locks when it is full, so that two commands may then run at
    /// the same time. Use it if the server never fills. It also accepts a user who may not read the
    /// eviction policy
    #[arg(long)]
    pub(super) allow_eviction: bool,
    /// What happens to the command if the lock is lost
    #[arg(long, value_name = "ACTION", default_value = "kill")]
    on_lost: OnLost,
    /// The longest time between TERM and KILL when the lock is lost. KILL is never sent later than the
    /// end of the lease. If renewals fail, TERM precedes KILL by at most a sixth of --expire. No KILL
    /// follows a TERM that this program only forwards; for that, run the command under `timeout -k 5s 0`
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    grace: Duration,
    /// A command line for $SHELL, or else for /bin/sh, in place of COMMAND
    #[arg(
        short = 'c',
        long = "command",
        value_name = "LINE",
        conflicts_with = "command",
        allow_hyphen_values = true
    )]
    line: Option<OsString>,
    /// The command and its arguments
    #[arg(required_unless_present = "line", trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Options {
    pub(super) fn check(&self) -> Result<(), Error> {
        let has_limit = self.nonblock || self.wait.is_some();
        if self.hold_at_least.is_zero() || has_limit { Ok(()) } else { Err(Error::UnlimitedWait) }
    }

    pub(crate) fn waits(&self) -> bool {
        !self.nonblock && self.wait != Some(Duration::ZERO)
    }

    /// The length of the lease. The default is at most a quorum's `restart_wait`.
    pub(super) fn lease(&self, restart_wait: Option<Duration>) -> Duration {
        let longest = restart_wait.filter(|wait| !wait.is_zero()).unwrap_or(DEFAULT_EXPIRE);
        self.expire.unwrap_or(DEFAULT_EXPIRE.min(longest))
    }

    /// What is left of `--wait`, if that option is set.
    pub(super) fn wait_after(&self, elapsed: Duration) -> Option<Duration> {
        self.wait.map(|wait| wait.saturating_sub(elapsed))
    }

    pub(super) fn lock_options(&self, lease: Duration, elapsed: Duration) -> LockOptions {
        let unset = if self.nonblock { Duration::ZERO } else { Duration::MAX };
        let wait = self.wait_after(elapsed).unwrap_or(unset);

        LockOptions::new()
            .timeout(wait)
            .expire(lease)
            .hold_at_least(self.hold_at_least)
            .fair(self.fair)
    }

    pub(super) fn needs_lock(&self) -> bool {
        self.on_lost == OnLost::Kill
    }

    pub(super) fn kind(&self) -> Kind {
        match self.permits {
            Some(permits) => Kind::Permit(permits.into()),
            None if self.shared => Kind::Read,
            None if self.no_token => Kind::Unfenced,
            None => Kind::Fenced,
        }
    }

    pub(super) fn setup(&self, lease: Duration, namespace: &str) -> Setup {
        let (program, arguments) = match &self.line {
            Some(line) => {
                let shell = env::var_os("SHELL").filter(|shell| !shell.is_empty());
                (shell.unwrap_or_else(|| "/bin/sh".into()), vec!["-c".into(), line.clone()])
            }
            None => (self.command[0].clone(), self.command[1..].to_vec()),
        };

        Setup {
            program,
            arguments,
            timing: Timing { lease, grace: self.grace },
            namespace: namespace.to_owned(),
            needs_lock: self.needs_lock(),
            shared_group: terminal::group_to_share().map(Pid::as_raw),
        }
    }
}

/// A longer lease blocks the key for longer after a crash, and with a shorter one, a shorter outage
/// of Redis ends the command.
const DEFAULT_EXPIRE: Duration = Duration::from_secs(30);

const EXIT_CODES: &str = "\
Exit codes:
  the command's exit code, or 128 + N if signal N terminated it
  64   the command line is wrong, or the server may evict held locks
  69   the server cannot be reached, or refuses the lock, or the key holds other data
  71   a signal handler or the watchdog could not be set up
  75   the lock is held
  76   the lock was lost, and the command was terminated or had exited with 0
  126  the command cannot be executed
  127  the command was not found";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum OnLost {
    /// Terminates the command and its descendants with TERM, then KILL after --grace
    Kill,
    /// Writes a warning to standard error
    Warn,
}
