//! Checks the sentinels in the URL.

use std::collections::HashMap;

use cache_lock::LockManager;
use redis::FromRedisValue as _;

use super::{problem::Problem, report::Report};
use crate::shown;

/// Fewer sentinels cannot tolerate the failure of one.
const ENOUGH: usize = 3;

pub(super) async fn check(locks: &LockManager, report: &mut Report) {
    let mut known = None;
    for (sentinel, reply) in locks.ask_sentinels("MASTER").await {
        match reply.map(HashMap::<String, String>::from_redis_value) {
            Ok(Ok(fields)) => known = Some(fields),
            Ok(Err(error)) => report.miss("a sentinel", format!("{sentinel}: {error}")),
            Err(error) => report
                .find(Problem::SilentSentinel, format!("{sentinel} does not respond ({error})")),
        }
    }

    if let Some(known) = known {
        check_service(&known, report);
        check_quorum(locks, report).await;
    }
}

/// Checks the fields of a reply to `SENTINEL MASTER`.
fn check_service(known: &HashMap<String, String>, report: &mut Report) {
    if let Some(host) = known.get("ip")
        && let Some(port) = known.get("port")
    {
        report.figure("primary", shown::address(host, port));
    }

    let count = |field| known.get(field).and_then(|count| count.parse::<usize>().ok());
    if let Some(others) = count("num-other-sentinels") {
        let sentinels = others + 1;
        report.figure("sentinels", sentinels);
        if sentinels < ENOUGH {
            report.find(Problem::FewSentinels, format!("the service has {sentinels} sentinels"));
        }
    }

    if count("num-slaves") == Some(0) {
        report.find(Problem::NoReplica, "the sentinels do not know of any replica");
    }
}

async fn check_quorum(locks: &LockManager, report: &mut Report) {
    for (sentinel, reply) in locks.ask_sentinels("CKQUORUM").await {
        // A sentinel that does not respond has already been reported.
        if let Err(error) = reply
            && error.to_string().contains("NOQUORUM")
        {
            return report.find(Problem::SentinelQuorum, format!("{sentinel}: {error}"));
        }
    }
}
