//! Checks the state of a cluster.

use cache_lock::{LockManager, private::records::ServerHandle};
use redis::Value;

use super::{problem::Problem, report::Report};
use crate::{
    command::client::{command, query},
    error::Error,
};

/// A sample of this size is likely to include a key of each shard, even among 50 shards.
const SAMPLED: u32 = 256;

/// Without a complete slot map, only redirects show whether the other primaries can be reached.
pub(super) async fn check_redirects(locks: &LockManager, prefix: &str, report: &mut Report) {
    let prefix = [locks.namespace().prefix(), prefix].concat();
    for number in 0..SAMPLED {
        let key = format!("{prefix}:doctor-{number}");
        match query::<Value>(locks, command(&["PTTL", &key])).await {
            Ok(_) => {}
            Err(Error::Server(error)) if error.is_transient() => {
                return report.find(Problem::UnreachablePrimary, error.to_string());
            }
            Err(error) => return report.miss("the other primaries, by redirects", error),
        }
    }
}

pub(super) async fn check(node: &ServerHandle, report: &mut Report) {
    match query::<String>(node, command(&["CLUSTER", "INFO"])).await {
        Ok(info) if info.contains("cluster_state:ok") => {}
        Ok(_) => report.find(Problem::Cluster, "the node reports that the cluster is down"),
        Err(error) => report.miss("the cluster's state, by CLUSTER INFO", error),
    }

    match query::<String>(node, command(&["CLUSTER", "NODES"])).await {
        Ok(nodes) => {
            check_failed_nodes(&nodes, report);
            check_open_slots(&nodes, report);
        }
        Err(error) => report.miss("open slots, by CLUSTER NODES", error),
    }
}

fn check_failed_nodes(nodes: &str, report: &mut Report) {
    let failed: Vec<_> = nodes.lines().filter_map(failed_address).collect();
    if !failed.is_empty() && !report.has(Problem::SilentNode) {
        report.find(Problem::SilentNode, format!("these nodes have failed: {}", failed.join(", ")));
    }
}

/// The address in a line of `CLUSTER NODES`, if that node has failed.
fn failed_address(line: &str) -> Option<&str> {
    // The fields are the ID, `host:port@bus`, and the flags.
    let [_, address, flags, ..] = line.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };

    let has_failed = flags.split(',').any(|flag| flag == "fail");
    let host_and_port = address.split('@').next().unwrap_or(address);
    has_failed.then_some(host_and_port)
}

fn check_open_slots(nodes: &str, report: &mut Report) {
    // A node lists its own open slots as `[42->-ID]` and `[42-<-ID]`.
    let own = nodes.lines().filter(|line| line.contains("myself")).flat_map(str::split_whitespace);
    let open: Vec<_> =
        own.filter_map(|word| Some(word.strip_prefix('[')?.split_once('-')?.0)).collect();

    if !open.is_empty() {
        let fact =
            format!("no lock can be acquired in slots that are migrating: {}", open.join(", "));
        report.find(Problem::OpenSlots, fact);
    }
}
