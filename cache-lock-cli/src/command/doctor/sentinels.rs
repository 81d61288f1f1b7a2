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
    let Some(known) = known else { return };
    if let (Some(host), Some(port)) = (known.get("ip"), known.get("port")) {
        report.figure("primary", shown::address(host, port));
    }
    let count = |field| known.get(field).and_then(|count| count.parse::<usize>().ok());
    if let Some(others) = count("num-other-sentinels") {
        report.figure("sentinels", others + 1);
        if others + 1 < ENOUGH {
            report.find(Problem::FewSentinels, format!("the service has {} sentinels", others + 1));
        }
    }
    if count("num-slaves") == Some(0) {
        report.find(Problem::NoReplica, "the sentinels do not know of any replica");
    }
    for (sentinel, reply) in locks.ask_sentinels("CKQUORUM").await {
        // A sentinel that does not respond has already been reported.
        if let Err(error) = reply
            && error.to_string().contains("NOQUORUM")
        {
            return report.find(Problem::SentinelQuorum, format!("{sentinel}: {error}"));
        }
    }
}
