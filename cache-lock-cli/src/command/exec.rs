//! `cache-lock exec`.

use std::{process::ExitCode, time::Instant};

use cache_lock::{LockManager, LostReason, ReleaseOutcome, private::mark_unused};

pub(crate) use self::options::Options;
use self::{
    channel::Setup,
    ended::Ended,
    guard::Guard,
    job::{Finished, Job},
    signals::Signals,
};
use crate::{
    error::{CONTENDED, Error, Warning},
    server::Server,
};

mod channel;
mod deadline;
mod descendants;
mod ended;
mod guard;
mod job;
mod nested;
mod options;
mod signals;
mod terminal;
pub(crate) mod watchdog;
mod watchdog_handle;

pub(crate) async fn run(server: &Server, options: &Options) -> Result<ExitCode, Error> {
    options.check()?;
    server.check_outer_namespace()?;

    match connect_and_hold(server, options).await {
        Ok(ended) => Ok(ended.exit_code()),
        Err(error) if error.exit_code() == CONTENDED => {
            let exit_code = options.conflict_exit_code;
            // With -n, a held lock is an expected result, which only the exit code reports.
            if options.nonblock {
                return Ok(ExitCode::from(exit_code));
            }
            Ok(error.end_with(exit_code, server.json))
        }
        Err(error) => Err(error),
    }
}

async fn connect_and_hold(server: &Server, options: &Options) -> Result<Ended, Error> {
    let started = Instant::now();

    // The first process of a container would miss a signal for which it has no handler.
    let mut signals = Signals::new()?;
    signals.listen(signals::fatal())?;

    let locks = tokio::select! {
        biased;
        signal = signals.next() => return Ok(Ended::Signal(signal as u8)),
        locks = connect(server, options, started) => locks?,
    };

    let ended = hold(&locks, signals, server, options, started).await;
    locks.shutdown().await;

    if loss_replaces(&ended, &locks, options) {
        return Err(Error::SucceededButLost { key: options.key.clone() });
    }
    ended
}

/// Whether the command has succeeded, but the manager has counted the loss of its lock.
///
/// That includes a lease that has expired while `exec` was paused after the command's end. The
/// watchdog knows that the command has ended in time, but only the release could have shown that
/// the server still had the record.
fn loss_replaces(result: &Result<Ended, Error>, locks: &LockManager, options: &Options) -> bool {
    matches!(result, Ok(Ended::SUCCESS)) && options.needs_lock() && locks.stats().lost > 0
}

async fn connect(
    server: &Server,
    options: &Options,
    started: Instant,
) -> Result<LockManager, Error> {
    let builder = server.builder()?.label(options.label.as_deref().unwrap_or_default());
    let builder = builder.allow_eviction(options.allow_eviction);
    let url = server.url()?;

    let connected = builder.clone().connect(url).await;
    let has_time = options.wait_after(started.elapsed()).is_some_and(|left| !left.is_zero());
    let locks = match connected {
        // The acquisition retries until its timeout.
        Err(error) if error.is_retryable() && has_time => {
            let locks = builder.connect_lazy(url)?;
            if locks.restart_wait().is_none() {
                Warning::NoServer(error).report(server.json);
            }
            locks
        }
        connected => connected?,
    };

    if locks.restart_wait().is_some() {
        check_quorum(&locks, options, server.json).await?;
    }
    Ok(locks)
}

/// Acquires the lock, runs the command, and releases the lock.
async fn hold(
    locks: &LockManager,
    mut signals: Signals,
    server: &Server,
    options: &Options,
    started: Instant,
) -> Result<Ended, Error> {
    let lease = options.lease(locks.restart_wait());
    let lock_options = options.lock_options(lease, started.elapsed());
    let guard = tokio::select! {
        biased;
        signal = signals.next() => return Ok(Ended::Signal(signal as u8)),
        guard = Guard::acquire(locks, &options.key, &lock_options, options.kind()) => guard?,
        never = nested::warn_of_long_wait(server, options) => match never {},
    };
    let acquired = Instant::now();

    let setup = options.setup(lease, server.namespace());
    let Finished { result, has_reported_loss, is_unfinished } =
        run_job(setup, &guard, signals, server.json).await;

    // As after a crash, another machine may run a job that is still to be done.
    let mut kept_until = acquired;
    if is_unfinished {
        mark_unused(&guard);
    } else if result.is_ok() {
        kept_until += options.hold_at_least;
    }

    // A lost lock is released when its guard is dropped, which avoids a second message about the
    // same server.
    if !has_reported_loss
        && let Err(warning) = release(guard, options, kept_until).await
        && !loss_replaces(&result, locks, options)
    {
        warning.report(server.json);
    }

    result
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

async fn run_job(setup: Setup, guard: &Guard, signals: Signals, json: bool) -> Finished {
    match Job::prepare(setup, guard, signals, json) {
        Ok(job) => job.run().await,
        Err(error) => {
            Finished { result: Err(error.into()), has_reported_loss: false, is_unfinished: true }
        }
    }
}

/// `kept_until` is the end of `--hold-at-least`.
async fn release(guard: Guard, options: &Options, kept_until: Instant) -> Result<(), Warning> {
    let key = guard.key().to_string();
    let is_kept = || Instant::now() < kept_until;

    if guard.is_lost() {
        // The watchdog would have terminated a command that outlasted the lease.
        let has_ended_in_time = options.needs_lock() && guard.lost().await == LostReason::Expired;
        return match has_ended_in_time {
            false => Err(Warning::LostUnnoticed { key }),
            true if is_kept() => Err(Warning::NotKept(format!("lock `{key}` has expired"))),
            true => Ok(()),
        };
    }

    match guard.release().await {
        Ok(ReleaseOutcome::AlreadyExpired) => Err(Warning::LostUnnoticed { key }),
        Ok(ReleaseOutcome::Unknown) if is_kept() => {
            Err(Warning::NotKept(format!("the server no longer has lock `{key}`")))
        }
        Ok(ReleaseOutcome::Unknown) => Err(Warning::MaybeLost { key }),
        Ok(_) => Ok(()),
        Err(error) if is_kept() => Err(Warning::NotKept(error.to_string())),
        Err(error) => Err(Warning::NotReleased(error)),
    }
}
