//! Checks each server of a quorum, and then the quorum as a whole.

use std::time::Duration;

use cache_lock::{LockManager, private::records::ServerHandle};
use redis::InfoDict;

use super::{clock, info, keys, problem::Problem, report::Report, settings, trial};
use crate::{
    command::client::{command, query},
    error::Error,
};

pub(super) async fn check(
    locks: &LockManager,
    restart_wait: Duration,
    prefix: &str,
    most_keys: u64,
    report: &mut Report,
) {
    // A server with replicas is an error of its own.
    report.ignore(&[Problem::MinReplicas]);
    check_restart_wait(restart_wait, report);

    let (servers, _) = locks.servers().await;
    let mut clocks = Vec::new();
    let mut reached = Vec::new();
    let mut ready = 0;
    let mut denying = Vec::new();
    for server in &servers {
        report.node = Some(server.name().to_owned());
        let Some(is_ready) = is_ready(server, restart_wait, report).await else { continue };
        ready += usize::from(is_ready);
        reached.push(server);

        info::check(server, report).await;
        settings::check(server, report).await;
        clocks.extend(clock::check(server, report).await);
        match trial::check_rights(locks, server, prefix, report).await {
            None => denying.push(server.name()),
            // The test lock would succeed without this server.
            Some((_, lacks)) => {
                if let Some((_, error)) = lacks.failures.first() {
                    report.find(
                        Problem::QuorumServer,
                        format!("the server cannot grant locks: {error}"),
                    );
                }
            }
        }
        keys::check(server, locks.namespace(), most_keys, report).await;
    }

    report.node = None;
    compare_clocks(clock::spread(&clocks), restart_wait, report);

    // If all servers deny the test keys, the user may simply be limited to other keys.
    let may_try = denying.len() < reached.len();
    if may_try && !denying.is_empty() {
        let denying = denying.join(", ");
        report.find(
            Problem::QuorumServer,
            format!("the user's ACL differs between the servers: the keys are denied on {denying}"),
        );
    }

    if ready <= servers.len() / 2 {
        let fact = format!("only {ready} of {} servers take part in locks now", servers.len());
        report.find(Problem::CannotLock, fact);
    } else if may_try {
        trial::check_quorum(locks, &reached, prefix, report).await;
    }
}

fn check_restart_wait(restart_wait: Duration, report: &mut Report) {
    if restart_wait.is_zero() {
        report.find(
            Problem::RestartWait,
            "`restart_wait` is 0, so a server that restarts without its data votes again at once",
        );
    } else {
        // The wait makes up for lost data.
        report.ignore(&[
            Problem::Persistence,
            Problem::Fsync,
            Problem::FsyncRewrite,
            Problem::FsyncDelay,
        ]);
    }
}

/// Whether the server takes part in locks. `None` if it cannot be checked.
async fn is_ready(
    server: &ServerHandle,
    restart_wait: Duration,
    report: &mut Report,
) -> Option<bool> {
    let info = match query::<InfoDict>(server, command(&["INFO"])).await {
        Ok(info) => info,
        Err(error) => {
            if matches!(&error, Error::Server(error) if !error.is_transient()) {
                info::check_policy_alone(server, report).await;
            }
            report.find(Problem::QuorumServer, error.to_string());
            return None;
        }
    };

    if let Some(replicas @ 1..) = info.get::<u64>("connected_slaves") {
        report.find(
            Problem::QuorumReplicas,
            format!("the server has replicas ({replicas}), but a quorum must not fail over"),
        );
    }
    if info.get::<String>("role").is_some_and(|role| role != "master") {
        report.find(
            Problem::QuorumReplicas,
            "the server is a replica; make it independent with `REPLICAOF NO ONE`",
        );
        return None;
    }

    // The uptime is negative if the server's clock was set back.
    let uptime: i64 = info.get("uptime_in_seconds").unwrap_or(0);
    let seconds_left = restart_wait.as_secs_f64() + 1.0 - uptime as f64;
    let remaining = Duration::from_secs_f64(seconds_left.max(0.0));
    let is_ready = restart_wait.is_zero() || remaining.is_zero();
    if !is_ready {
        let fact = format!(
            "the server has just started, and takes part in locks in {remaining:?} (`restart_wait`)"
        );
        report.find(Problem::QuorumServer, fact);
    }

    Some(is_ready)
}

/// `spread` is a lower bound on the skew between the servers' clocks, in seconds.
fn compare_clocks(spread: f64, restart_wait: Duration, report: &mut Report) {
    // Without a wait, a restart takes about this long.
    let allowed = restart_wait.max(Duration::from_millis(100));
    if spread >= allowed.as_secs_f64() {
        let fact = format!(
            "the servers' clocks differ by {spread:.1} s, and `restart_wait` is {restart_wait:?}"
        );
        report.find(Problem::QuorumClocks, fact);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_must_differ_by_less_than_restart_wait() {
        for (ahead, is_reported) in [(9.0, false), (11.0, true)] {
            let mut report = Report::new("", &[]);
            compare_clocks(
                clock::spread(&[(0.0, 0.01), (ahead, ahead + 0.01)]),
                Duration::from_secs(10),
                &mut report,
            );
            assert_eq!(report.has(Problem::QuorumClocks), is_reported);
        }
    }
}
