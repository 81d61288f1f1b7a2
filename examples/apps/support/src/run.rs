//! The steps that the examples' runs share: running workers concurrently, stopping on a signal, and
//! cleaning up.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::time::Duration;

use tokio::task::JoinSet;

use crate::signals::{Signal, hangup, shutdown_signal};

/// The timeout for dropping the database, so that a failed run does not hang on the server.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Spawns all `tasks`, and returns their results in the same order.
///
/// # Errors
/// The first error or panic of a task, which aborts the other tasks.
pub async fn try_join_all<T: Send + 'static, E: From<io::Error> + Send + 'static>(
    tasks: impl IntoIterator<Item = impl Future<Output = Result<T, E>> + Send + 'static>,
) -> Result<Vec<T>, E> {
    let mut running: JoinSet<_> =
        (0_usize..).zip(tasks).map(|(index, task)| async move { (index, task.await) }).collect();
    let mut results = BTreeMap::new();
    while let Some(finished) = running.join_next().await {
        let (index, result) = finished.map_err(io::Error::from)?;
        results.insert(index, result?);
    }
    Ok(results.into_values().collect())
}

/// Runs `work`, and cancels it on Ctrl-C, SIGTERM or SIGHUP.
///
/// # Errors
/// The error of `work`, or the signal.
pub async fn until_signal<T, E: From<Signal>>(
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    tokio::select! {
        result = work => result,
        signal = shutdown_signal() => Err(signal.into()),
        () = hangup() => Err(Signal::Terminate.into()),
    }
}

/// Runs `cleanup` for at most ten seconds. A failure is only a warning, so that the run keeps its
/// report.
pub async fn clean_up_or_warn(
    database: &str,
    cleanup: impl Future<Output = Result<(), impl Display>>,
) {
    let reason = match tokio::time::timeout(CLEANUP_TIMEOUT, cleanup).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {CLEANUP_TIMEOUT:?}"),
    };

    let _ = writeln!(
        io::stderr(),
        "warning: the database {database} is left; drop it yourself ({reason})"
    );
}
