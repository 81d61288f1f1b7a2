//! What a node says about its cluster.

use cache_lock::private::records::ServerHandle;

use super::{problem::Problem, report::Report};
use crate::command::client::{ask, command};

pub(super) async fn check(node: &ServerHandle, report: &mut Report) {
    match ask::<String>(node, command(&["CLUSTER", "INFO"])).await {
        Ok(info) if info.contains("cluster_state:ok") => {}
        Ok(_) => report.find(Problem::Cluster, "the node reports that the cluster is down"),
        Err(error) => report.miss("the cluster's state, by CLUSTER INFO", error),
    }
    match ask::<String>(node, command(&["CLUSTER", "NODES"])).await {
        Ok(nodes) => {
            // The fields are the ID, `host:port@bus`, and the flags.
            let failed = |line: &str| {
                let [_, address, flags, ..] = line.split(' ').collect::<Vec<_>>()[..] else {
                    return None;
                };
                flags
                    .split(',')
                    .any(|flag| flag == "fail")
                    .then(|| address.split('@').next().unwrap_or(address).to_owned())
            };
            let failed: Vec<_> = nodes.lines().filter_map(failed).collect();
            if !failed.is_empty() && !report.has(Problem::SilentNode) {
                report.find(
                    Problem::SilentNode,
                    format!("these nodes have failed: {}", failed.join(", ")),
                );
            }
            // A node lists its own open slots as `[42->-ID]` and `[42-<-ID]`.
            let own = nodes
                .lines()
                .filter(|line| line.contains("myself"))
                .flat_map(str::split_whitespace);
            let open: Vec<_> =
                own.filter_map(|word| Some(word.strip_prefix('[')?.split_once('-')?.0)).collect();
            if !open.is_empty() {
                let fact = format!(
                    "no lock can be acquired in slots that are migrating: {}",
                    open.join(", ")
                );
                report.find(Problem::OpenSlots, fact);
            }
        }
        Err(error) => report.miss("open slots, by CLUSTER NODES", error),
    }
}
