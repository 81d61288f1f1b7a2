//! `cache-lock doctor`.

mod clock;
mod cluster;
mod info;
mod keys;
mod problem;
mod quorum;
mod report;
mod rights;
mod sentinels;
mod settings;
mod trial;

use cache_lock::{LockManager, private::records::allows_eviction};

use self::{
    problem::{Problem, Severity},
    report::Report,
};
use super::{
    client::{command, connect},
    text::json,
};
use crate::{
    error::{Error, Warning},
    log,
    login::WithoutLogin,
    output::{Output, SUCCESS},
    server::Server,
};

const AFTER_HELP: &str = "\
It acquires and releases a test lock, and leaves nothing behind. On a cluster or a quorum it checks each server. A check that \
the server or the user's ACL does not allow is listed as \"not checked\", and does not change the exit code. However, it reports an error \
if the user may not read the eviction policy, and warns if it cannot confirm that enough sentinels are running for a failover.

Exit codes:
  0   no error was found (with --strict, no warning either)
  1   an error was found (with --strict, an error or a warning)
  64  an argument is wrong
  69  the server cannot be reached
  74  the output cannot be written";

/// The exit code for an error, or for a warning with `--strict`.
const UNSOUND: u8 = 1;

/// Checks the server for problems that make locks unsafe or slow.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Options {
    /// Also fails on warnings.
    #[arg(long)]
    strict: bool,
    /// Accepts a server that evicts, or whose policy the user may not read. Pass it if your program
    /// calls `allow_eviction` on its builder.
    #[arg(long)]
    allow_eviction: bool,
    /// Known problems to leave out of the report.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PROBLEM")]
    ignore: Vec<Problem>,
    /// The prefix of the test lock. Use one of your own prefixes if the user's ACL allows no
    /// others.
    #[arg(long, default_value = "cache-lock", value_parser = WithoutLogin)]
    prefix: String,
    /// How many keys to scan for locks without an expiry, and to estimate the memory of fences
    /// from.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(..=1_000_000_000))]
    keys: u64,
}

pub(crate) async fn run(server: &Server, options: &Options) -> Result<Output, Error> {
    let warnings = log::collect();
    let locks = match connect(server).await {
        Ok(locks) => locks,
        Err(error) => {
            for text in warnings() {
                Warning::Logged(text).report(server.json);
            }
            return Err(error);
        }
    };

    let mut report = Report::new(locks.server().unwrap_or_default(), &options.ignore);
    if options.allow_eviction || allows_eviction(server.url()?) {
        report.ignore(&[Problem::Eviction, Problem::UnknownEviction]);
    }

    match locks.restart_wait() {
        Some(restart_wait) => {
            quorum::check(&locks, restart_wait, &options.prefix, options.keys, &mut report).await
        }
        None => check_nodes(&locks, options, &mut report).await,
    }
    for text in warnings() {
        report.find(Problem::Input, text);
    }

    let text = if server.json { json(&report) } else { report.text() };
    let counts = if options.strict { Severity::Warning } else { Severity::Error };
    let is_sound = report.worst().is_none_or(|worst| worst > counts);
    let exit_code = if is_sound { SUCCESS } else { UNSOUND };
    Ok(Output::new(text, exit_code))
}

/// Checks the only server, or each node of a cluster.
async fn check_nodes(locks: &LockManager, options: &Options, report: &mut Report) {
    let (nodes, unknown) = locks.servers().await;
    if let Some(error) = unknown {
        report.find(Problem::Cluster, format!("not all nodes are checked: {error}"));
        cluster::check_redirects(locks, &options.prefix, report).await;
    }

    let mut clocks = Vec::new();
    for node in &nodes {
        report.node = (nodes.len() > 1).then(|| node.name().to_owned());
        if node.is_node()
            && let Err(error) = node.command(command(&["TIME"])).await
            && error.is_transient()
        {
            let problem =
                if node.is_replica { Problem::SilentNode } else { Problem::UnreachablePrimary };
            report.find(problem, error.to_string());
            continue;
        }

        info::check(node, report).await;
        settings::check(node, report).await;
        clocks.extend(clock::check(node, report).await);
        if node.is_replica {
            continue;
        }

        if node.is_node() {
            cluster::check(node, report).await;
        }
        trial::check(locks, node, &options.prefix, report).await;
        keys::check(node, locks.namespace(), options.keys, report).await;
    }

    report.node = None;
    clock::compare(&clocks, report);
    sentinels::check(locks, report).await;
}
