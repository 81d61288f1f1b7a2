//! `cache-lock exec`.

use std::{ffi::OsString, process::ExitCode, time::Duration};

use cache_lock::{LockManager, LockOptions, private::mark_unused};

use self::{
    channel::Setup,
    deadline::Timing,
    ended::Ended,
    guard::{Guard, Kind},
    job::Job,
    signals::Signals,
};
use crate::{
    duration::duration,
    error::{Error, Warning},
    server::Server,
};

mod channel;
mod deadline;
mod descendants;
mod ended;
mod guard;
mod job;
mod signals;
mod terminal;
pub(crate) mod watchdog;
mod watchdog_handle;

/// Runs a command while holding a lock, like flock(1) across machines
///
/// The command starts once the lock is acquired, and the lock is released when the command exits.
/// CACHE_LOCK_KEY contains the key. CACHE_LOCK_TOKEN contains a fencing token, which increases with
/// each holder, so that a database can reject the writes of a stale holder.
/// CACHE_LOCK_OUTER_NAMESPACE contains the namespace. A nested cache-lock does not use it, but
/// warns if its own namespace differs and does not come from --namespace.
///
/// Job control and all signals except KILL, STOP, PIPE and CHLD are forwarded to the command's
/// process group, including WINCH, ALRM and the real-time signals. TERM, INT, HUP and QUIT reach
/// all descendants, and the lock is then held until all of them have exited. While a job is stopped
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
    key: String,
    /// Takes a read lock: shared commands run at the same time, but never beside an exclusive one.
    /// CACHE_LOCK_TOKEN is unset
    #[arg(short, long, conflicts_with_all = ["permits", "hold_at_least"])]
    shared: bool,
    /// Takes one of this many permits, so that at most that many commands run at the same time.
    /// CACHE_LOCK_TOKEN is unset
    #[arg(long, value_name = "NUMBER", conflicts_with = "hold_at_least", value_parser = clap::value_parser!(u16).range(1..=1000))]
    permits: Option<u16>,
    /// Serves the waiting commands in the order of their arrival, also beside programs with many
    /// callers. Use it for all users of the key. It does not work on a quorum
    #[arg(long, conflicts_with_all = ["shared", "permits"])]
    fair: bool,
    /// A short text that `ls` and `show` report beside the holder, such as a job's name
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// Fails immediately, without a message, if the lock is held
    #[arg(short, long, conflicts_with = "wait")]
    nonblock: bool,
    /// How long to wait for the lock, such as 500ms, 10s, 5m or 1h [default: no limit]
    #[arg(short, long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,
    /// Exit code if the lock is held
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = crate::error::CONTENDED)]
    conflict_exit_code: u8,
    /// Lease length. A crashed machine blocks the lock for up to this long, and the lock survives a
    /// server outage of a little less than half of it (12s of 30s) [default: 30s, or a quorum's
    /// restart_wait if that is shorter]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    expire: Option<Duration>,
    /// Holds the lock for at least this long, even if the command exits sooner. Use it for cron
    /// jobs on machines whose clocks differ
    #[arg(long, value_name = "TIME", default_value = "0s", hide_default_value = true, value_parser = duration)]
    hold_at_least: Duration,
    /// Acquires the lock without a fencing token, and unsets CACHE_LOCK_TOKEN. Use it on servers
    /// whose scripts may not call TIME, such as ElastiCache Serverless
    #[arg(long)]
    no_token: bool,
    /// What happens to the command if the lock is lost
    #[arg(long, value_name = "ACTION", default_value = "kill")]
    on_lost: OnLost,
    /// The longest time between TERM and KILL when the command is terminated. KILL is never sent
    /// later than the end of the lease. If renewals fail, TERM precedes KILL by at most a sixth of
    /// --expire
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    grace: Duration,
    /// The command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Options {
    pub(crate) fn waits(&self) -> bool {
        !self.nonblock && self.wait != Some(Duration::ZERO)
    }

    /// The length of the lease. The default is at most a quorum's `restart_wait`.
    fn lease(&self, restart_wait: Option<Duration>) -> Duration {
        let longest = restart_wait.filter(|wait| !wait.is_zero()).unwrap_or(DEFAULT_EXPIRE);
        self.expire.unwrap_or(DEFAULT_EXPIRE.min(longest))
    }

    fn lock_options(&self, lease: Duration) -> LockOptions {
        let wait = if self.nonblock { Duration::ZERO } else { self.wait.unwrap_or(Duration::MAX) };

        LockOptions::new()
            .timeout(wait)
            .expire(lease)
            .hold_at_least(self.hold_at_least)
            .fair(self.fair)
    }

    fn kind(&self) -> Kind {
        match self.permits {
            Some(permits) => Kind::Permit(permits.into()),
            None if self.shared => Kind::Read,
            None if self.no_token => Kind::Unfenced,
            None => Kind::Fenced,
        }
    }

    fn setup(&self, lease: Duration, namespace: &str) -> Setup {
        Setup {
            program: self.command[0].clone(),
            arguments: self.command[1..].to_vec(),
            timing: Timing { lease, grace: self.grace },
            namespace: namespace.to_owned(),
            needs_lock: self.on_lost == OnLost::Kill,
        }
    }
}

const DEFAULT_EXPIRE: Duration = Duration::from_secs(30);

const EXIT_CODES: &str = "\
Exit codes:
  the command's exit code, or 128 + N if signal N terminated it
  64   the command line is wrong
  69   the server cannot be reached, or refuses the lock
  71   a signal handler or the watchdog could not be set up
  75   the lock is held
  76   the lock was lost, and the command was terminated
  126  the command cannot be executed
  127  the command was not found";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum OnLost {
    /// Terminates the command and its descendants with TERM, then KILL after --grace
    Kill,
    /// Writes a warning to standard error
    Warn,
}

pub(crate) async fn run(server: &Server, options: &Options) -> Result<ExitCode, Error> {
    match connect_and_hold(server, options).await {
        Ok(ended) => Ok(ended.exit_code()),
        Err(Error::Lock(error)) if error.is_contended() => {
            let exit_code = options.conflict_exit_code;
            // With -n, a held lock is an expected result, which only the exit code reports.
            if options.nonblock {
                return Ok(ExitCode::from(exit_code));
            }
            Ok(Error::Lock(error).end_with(exit_code, server.json))
        }
        Err(error) => Err(error),
    }
}

async fn connect_and_hold(server: &Server, options: &Options) -> Result<Ended, Error> {
    let signals = Signals::new()?;
    let locks = server
        .builder()?
        .label(options.label.as_deref().unwrap_or_default())
        .connect(server.url()?)
        .await?;

    let ended = hold(&locks, signals, server, options).await;
    locks.shutdown().await;
    ended
}

/// Acquires the lock, runs the command, and releases the lock.
async fn hold(
    locks: &LockManager,
    mut signals: Signals,
    server: &Server,
    options: &Options,
) -> Result<Ended, Error> {
    if locks.restart_wait().is_some() {
        check_quorum(locks, options, server.json).await?;
    }

    // From here on a signal must not leave a lock behind.
    signals.listen(signals::fatal())?;

    let lease = options.lease(locks.restart_wait());
    let lock_options = options.lock_options(lease);
    let guard = tokio::select! {
        guard = Guard::acquire(locks, &options.key, &lock_options, options.kind()) => guard?,
        signal = signals.next() => return Ok(Ended::Signal(signal as u8)),
    };

    let setup = options.setup(lease, server.namespace());
    let ended = run_job(setup, &guard, signals, server.json).await;

    release(guard, &ended, server.json).await;
    ended
}

/// Rejects the options that a quorum does not support, and warns if the command must wait for it.
async fn check_quorum(locks: &LockManager, options: &Options, json: bool) -> Result<(), Error> {
    if options.shared || options.permits.is_some() {
        return Err(Error::Usage("a quorum supports neither --shared nor --permits".to_owned()));
    }

    // The error says how long fresh servers of a quorum still need.
    if !options.nonblock
        && let Err(error) = locks.ping().await
    {
        if !error.is_retryable() {
            return Err(error.into());
        }
        Warning::NoQuorum(error).report(json);
    }

    Ok(())
}

async fn run_job(
    setup: Setup,
    guard: &Guard,
    signals: Signals,
    json: bool,
) -> Result<Ended, Error> {
    match Job::prepare(setup, guard, signals, json) {
        Ok(job) => job.run().await,
        Err(error) => {
            mark_unused(guard);
            Err(error.into())
        }
    }
}

async fn release(guard: Guard, ended: &Result<Ended, Error>, json: bool) {
    // A lost lock is released when its guard is dropped, which avoids a second message about the
    // same server.
    let is_lost = guard.is_lost() || matches!(ended, Err(Error::Lost { .. }));
    if !is_lost && let Err(error) = guard.release().await {
        Warning::NotReleased(error).report(json);
    }
}
