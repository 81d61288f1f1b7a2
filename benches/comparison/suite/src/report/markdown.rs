//! The pages `docs/benchmarks.md` and `docs/benchmarks/tables.md`.

use super::{
    figures,
    format::markdown,
    machine, row,
    table::{self, title},
    targets,
};
use crate::{
    cli::{Options, Workload},
    run::Results,
};

const INTRODUCTION: &str = "\
# Benchmarks

`cargo run --release -p lock-bench` generates this page, the [full tables](benchmarks/tables.md), the sale's page and the
figures in the README. With `--rounds 3` it takes about an hour. It starts its own servers.
`--quick` takes a few minutes, and `--json FILE` writes the rows for programs.
Key building, the attribute and hand-offs within a process have micro-benchmarks:
`cargo bench --manifest-path benches/comparison/suite/Cargo.toml`.

[The sale on MongoDB](benchmarks/sale.md), which measures `combine` and `fleet`, has a page of its own. So have
[the other features](benchmarks/features.md), from recorded values to build times.
";

const RATIOS: &str = "
Lower is better. Each time is the median of its rounds, and the *ratio* divides the two medians. *Rounds* is the range of
the ratio within single rounds. A round trip on a shared machine varies severalfold between runs, so compare only within a row.

Most sections are empty and measure only the lock, so the differences shrink when a section does real work. Readers hold their lock for
1 ms. On the quorum, rslock's retries saturate the cores, and its time varies widely between rounds.
";

const METHOD: &str = "\
## Method

- Every implementation runs once in each round, in rotating order, in fresh processes that have already connected and
  loaded their scripts. Every figure in the results, charts and tables is the median of its rounds. The rows with free locks
  have at least 15 short rounds, whatever `--rounds` is. The full tables state the rounds of each workload.
- Each manager of cache-lock has a namespace.
- Each critical section records its start and end on `CLOCK_MONOTONIC`. An overlap or a failed acquisition counts as an error.
- For *replies delayed by 0.5 ms*, a proxy on the same cores holds each chunk for at least 0.25 ms in each direction. Each caller
  takes its own key 200 times, or 150 times with 64 callers.
- *raw SET + EVALSHA* is the baseline: `SET NX PX` with a fixed pause between attempts, and a compare-and-delete script. It has
  no fencing token and no renewal. *raw, fenced* acquires with a script that also increments a counter. *raw, eight locks*
  acquires all or none with one script and releases with another.
- The baselines have `TCP_NODELAY`, except for *Nagle*, which keeps the default of redis-rs. For callers on separate keys, the
  results above use the faster of the two.
- *raw direct grant* is the baseline for a hand-off: the releasing script pushes a grant to the next process on a waiting list,
  which then extends the lease and takes a fencing token. The *unsafe* variant starts at the push. Neither survives a lost message.
- *cache-lock* is fenced and has default settings. *unfenced* uses `acquire_unfenced`, *retained* uses `retain(50 ms)`, and
  *background release* does not wait for the response to the release.
- The other crates run with their *defaults*, and with the given pause between attempts, a 10 s lease, a 60 s timeout and
  Nagle's algorithm off. The results above use the fastest setting without errors. rslock pauses for a random part of the
  time. redis-lock has a default lease of 10 ms and never extends it. distributed-lock does not wait on a single server, so
  the benchmark retries for it.
";

const TABLES: &str = "\
They are generated with [Benchmarks](../benchmarks.md), which describes the machine, the method and the implementations.
Every figure is computed for each round, and the tables show the median of the rounds. Only errors are totals.

| column | meaning |
|---|---|
| time, range | the median of the rounds, and the lowest and highest round |
| ratio | the time divided by that of the first row with the same conditions |
| commands sent | what clients sent per acquisition, from `INFO commandstats`; connecting is not counted |
| commands run | the same, including the commands that scripts called |
| p50, p99, max | the time from the request to the start of the section; in (c) and (h), the hand-off |
| client CPU, server CPU | per acquisition; the server's comes from `INFO cpu` |
";

/// The results and the charts.
pub(super) fn summary(options: &Options, results: &[Results<'_>]) -> String {
    let mut text = format!(
        "{INTRODUCTION}\nAll figures are from one {}run{} on loopback: {}.\nThe other crates are {}.\n",
        if options.quick { "quick " } else { "" },
        options.rounds.map_or_default(|rounds| format!(" with `--rounds {rounds}`")),
        machine::description(),
        machine::versions(&["rslock", "redis-lock", "async-redis-lock", "distributed-lock-redis"])
            .join(", ")
    );
    if let Some(targets) = targets::table(results) {
        text += &format!("\n## Results\n\n{}{RATIOS}", markdown(&targets::published(targets)));
    }
    for (workload, title, more) in [
        (Workload::Fair, "The fair lock", "See [Fairness](kinds.md#fairness)."),
        (Workload::Overload, "An overload", "The goal for cache-lock is 0.85."),
    ] {
        if let Some(results) = results.iter().find(|results| results.plan.workload == workload) {
            let (about, table) = (about(workload), markdown(&table::of(results)));
            text += &format!("\n## {title}\n\n{about} {more}\n\n{table}");
        }
    }
    text += "\n## Charts\n";
    for results in results {
        if let Some(chart) = figures::of(results) {
            let name = results.plan.workload.name();
            text += &format!("\n![{}](benchmarks/{name}.svg)\n", chart.title);
        }
    }
    text + "\n" + METHOD
}

/// Every row of every workload.
pub(super) fn tables(results: &[Results<'_>]) -> String {
    let mut text =
        format!("# Benchmark tables\n\nThese tables measure {}.\n{TABLES}", *machine::COMMIT);
    for results in results {
        let (title, about) = (title(results.plan), about(results.plan.workload));
        let (rounds, table) = (results.plan.rounds, markdown(&table::of(results)));
        text += &format!("\n## {title}\n\n{about} Rounds: {rounds}.\n\n{table}");
        let errors = row::errors(results);
        if !errors.is_empty() {
            text += "\nThe first error of each row with errors:\n\n";
            text.extend(errors.iter().map(|error| format!("- {error}\n")));
        }
    }
    text
}

fn about(workload: Workload) -> &'static str {
    match workload {
        Workload::Uncontended => "One task acquires and releases sixteen locks in turn.",
        Workload::Seckill => {
            "Each task runs one section, in which it yields once. Half of the tasks use each key."
        }
        Workload::HandOff => {
            "Two processes take turns: as soon as one is in its section, the other requests the \
             lock. The length of a section is random, so that a release falls anywhere in a \
             waiter's pause; for crates at their defaults it is up to 200 ms. A hand-off lasts from \
             the start of the release to the start of the next section. With retained locks, the \
             request comes 1 to 20 ms after a section, and the time counts from the request. Rows \
             other than the first and those of cache-lock run in at most 7 rounds."
        }
        Workload::Processes => "Each task runs one section, in which it yields once.",
        Workload::Scaling => "All processes share one machine. Polling locks pause for 5 ms.",
        Workload::IdleKeys => "As (a), on one server for each number of unrelated keys.",
        Workload::Leases => {
            "One process acquires the locks and holds them. CPU is in percent of one core. \
             redis-lock does not extend leases, rslock does so only while it runs a function, and \
             distributed-lock cannot acquire this many."
        }
        Workload::ForeignHolder => {
            "A program that uses only `SET NX PX` and compare-and-delete holds the lock, so no \
             waiter is notified of the release. Sections are as in (c). Only the server's CPU \
             includes that program's cost."
        }
        Workload::Burst => {
            "Each task has its own key, so it waits only for the server. It yields once in each \
             section. rslock and redis-lock run with up to 50,000 callers, and the other crates only with 256. \
             The rows with 200,000 callers run in at most 7 rounds."
        }
        Workload::OwnKeys => {
            "As (a), on sixteen keys per process. The retained row with one process runs 20 times \
             as many cycles."
        }
        Workload::Sets => "As (a), with eight fenced locks at once.",
        Workload::Shared => {
            "1,000 readers in one process each run 20 sections of 1 ms. Four processes share eight \
             permits for 1,000 sections of 5 ms, or 4,000 of 1 ms. Overloaded, 5,000 callers have \
             sections of 50 ms and a timeout of 2 s: the time ends with the last section or \
             refusal, and only a refusal other than `Contended` is an error. The writer's time is its median wait while four \
             processes each have eight readers with sections of 5 ms; its commands and CPU include \
             theirs. tokio's timer adds about 1 ms to each section."
        }
        Workload::Quorum => {
            "Rows of (a) and (d). The commands and the CPU time are those of all three servers."
        }
        Workload::Fair => {
            "One busy process has 31 callers, and five quiet processes have one each. Every caller \
             requests the lock in a loop with a timeout of 2 s, for 10 s with sections of 20 ms and \
             for 2 s with empty sections. Calls that are waiting at the end still count. A refusal \
             is not an error."
        }
        Workload::Overload => {
            "Calls with sections of 20 ms arrive at random for 30 s, 100 per second, which is twice \
             what the key can serve. Each call is dropped after 1 s, even during its section. The \
             share served is the part of the time that the key spent in sections that ran to their \
             end. A dropped call is not an error."
        }
        Workload::Sale => unreachable!("it has a page of its own"),
        Workload::Cluster => {
            "Rows of (a), (b), (c) and (i). Those without `cluster` in their name run on one server."
        }
    }
}
