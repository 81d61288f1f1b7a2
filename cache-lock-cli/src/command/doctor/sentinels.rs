//! Checks the sentinels in the URL.

use std::collections::HashMap;

use cache_lock::LockManager;
use redis::FromRedisValue as _;

use super::{problem::Problem, report::Report};
use crate::shown;

/// Fewer sentinels cannot tolerate the failure of one.
const ENOUGH: usize = 3;

/// A sentinel's reply to `SENTINEL MASTER`.
struct View {
    sentinel: String,
    fields: HashMap<String, String>,
}

impl View {
    fn count(&self, field: &str) -> Option<usize> {
        self.fields.get(field)?.parse().ok()
    }

    fn primary(&self) -> Option<String> {
        Some(shown::address(self.fields.get("ip")?, self.fields.get("port")?))
    }

    /// One server may have several addresses.
    fn agrees_with(&self, other: &Self) -> bool {
        let run_id = self.fields.get("runid").filter(|id| !id.is_empty());
        let is_same_server = run_id.is_some() && run_id == other.fields.get("runid");

        is_same_server || self.primary() == other.primary()
    }

    fn sentinels(&self) -> Option<usize> {
        Some(self.count("num-other-sentinels")? + 1)
    }

    /// How many sentinels a failover needs.
    fn needed(&self) -> Option<usize> {
        let majority = self.sentinels()? / 2 + 1;
        Some(majority.max(self.count("quorum")?))
    }
}

pub(super) async fn check(locks: &LockManager, report: &mut Report) {
    let replies = locks.ask_sentinels("MASTER").await;
    let in_url = replies.len();

    let mut views = Vec::new();
    for (sentinel, reply) in replies {
        match reply.map(HashMap::from_redis_value) {
            Ok(Ok(fields)) => views.push(View { sentinel, fields }),
            Ok(Err(error)) => report.miss("a sentinel", format!("{sentinel}: {error}")),
            Err(error) => report
                .find(Problem::SilentSentinel, format!("{sentinel} does not respond ({error})")),
        }
    }

    if let Some(view) = views.last() {
        check_service(view, report);
        check_agreement(&views, in_url, report);
        check_quorum(locks, &views, report).await;
        check_priorities(locks, &views, report).await;
    }
}

fn check_service(view: &View, report: &mut Report) {
    const NOT_REPORTED: &str = "SENTINEL MASTER does not report it";

    match view.primary() {
        Some(primary) => report.figure("primary", primary),
        None => report.miss("the sentinels' primary", NOT_REPORTED),
    }

    match view.sentinels() {
        Some(sentinels) => {
            report.figure("sentinels", sentinels);
            if sentinels < ENOUGH {
                report
                    .find(Problem::FewSentinels, format!("the service has {sentinels} sentinels"));
            }
        }
        None => report.miss("the number of sentinels", NOT_REPORTED),
    }

    // The sentinels keep counting a replica that is dead.
    if view.count("num-slaves") == Some(0) {
        report.find(Problem::NoReplica, "the sentinels do not know of any replica");
    } else if report.is_zero("replicas") {
        report.find(Problem::NoReplica, "no replica is connected to the primary");
    }
}

fn check_agreement(views: &[View], in_url: usize, report: &mut Report) {
    let known = views.iter().filter_map(View::sentinels).max().unwrap_or(0);
    if in_url < known {
        let why = format!("the URL names only {in_url} of {known} sentinels");
        report.miss("whether all sentinels name the same primary", why);
    }

    if views.iter().all(|view| view.agrees_with(&views[0])) {
        return;
    }

    let claim =
        |view: &View| format!("{} names {}", view.sentinel, view.primary().unwrap_or_default());
    let claims = Vec::from_iter(views.iter().map(claim)).join(", ");
    report.find(
        Problem::SentinelsDisagree,
        format!("the sentinels name different primaries: {claims}"),
    );
}

async fn check_quorum(locks: &LockManager, views: &[View], report: &mut Report) {
    let mut is_confirmed = false;
    for (sentinel, reply) in locks.ask_sentinels("CKQUORUM").await {
        match reply.map_err(|error| format!("{sentinel}: {error}")) {
            Ok(_) => is_confirmed = true,
            Err(error) if error.contains("NOQUORUM") => {
                return report.find(Problem::SentinelQuorum, error);
            }
            // A sentinel that does not respond has already been reported.
            Err(_) if views.iter().all(|view| view.sentinel != sentinel) => {}
            Err(error) => report.miss("the sentinels' quorum, by SENTINEL CKQUORUM", error),
        }
    }

    let running = views.len();
    let needed = views.iter().filter_map(View::needed).max().unwrap_or(0);
    if !is_confirmed && running < needed {
        let fact =
            format!("a failover needs {needed} sentinels, but only {running} could be checked");
        report.find(Problem::UnconfirmedSentinels, fact);
    }
}

/// Sentinel never promotes a replica with the priority 0.
async fn check_priorities(locks: &LockManager, views: &[View], report: &mut Report) {
    const WHAT: &str = "the replicas' priorities, by SENTINEL REPLICAS";

    let mut priorities = Vec::new();
    for (sentinel, reply) in locks.ask_sentinels("REPLICAS").await {
        match reply.map(Vec::<HashMap<String, String>>::from_redis_value) {
            Ok(Ok(replicas)) => {
                priorities.extend(replicas.iter().filter(|replica| is_up(replica)).map(priority))
            }
            Ok(Err(error)) => report.miss(WHAT, format!("{sentinel}: {error}")),
            // A sentinel that does not respond has already been reported.
            Err(_) if views.iter().all(|view| view.sentinel != sentinel) => {}
            Err(error) => report.miss(WHAT, format!("{sentinel}: {error}")),
        }
    }

    if priorities.contains(&None) {
        report.miss(WHAT, "its reply lacks them");
    } else if !priorities.is_empty() && priorities.iter().all(|priority| *priority == Some(0)) {
        report.find(
            Problem::NoReplica,
            "each running replica has `replica-priority 0`, which forbids its promotion",
        );
    }
}

fn is_up(replica: &HashMap<String, String>) -> bool {
    replica.get("flags").is_none_or(|flags| !flags.contains("s_down"))
}

fn priority(replica: &HashMap<String, String>) -> Option<u32> {
    replica.get("slave-priority")?.parse().ok()
}
