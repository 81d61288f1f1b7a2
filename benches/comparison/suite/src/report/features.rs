//! The page `docs/benchmarks/features.md`.

use std::fs;

use super::{
    format::{Table, digits, for_terminal, markdown, time},
    machine,
};
use crate::{
    Error,
    cli::Options,
    features::{Row, Times},
};

const INTRODUCTION: &str = "\
# Each feature

`cargo run --release -p lock-bench -- --each-feature` generates this page in about five minutes. It times the features that
[the other benchmarks](../benchmarks.md) leave out, each beside what a user would write by hand.
";

const METHOD: &str = "
Lower is better. A time is that of the whole run, divided by its calls. The *ratio* divides the time of cache-lock by that of the baseline.

## Method

- The two sides of a row take turns on one private server. Each time is the median of its rounds, after a round of warm-up.
- Each caller has keys of its own, and repeats its call for 100 ms in each round. All locks are free, and all sections are empty.
- For *1 ms away*, a proxy on the same cores holds each chunk for at least 0.5 ms in each direction.
- The baselines use one multiplexed connection of redis-rs with `TCP_NODELAY`. They renew no lease.

| case | baseline |
|---|---|
| a hit | `GET` and serde_json, for a list of small structs |
| a lock, also a blocking one | `SET NX PX`, and a compare-and-delete script |
| a read lock or a permit | one script that prunes, counts and joins a sorted set, and `ZREM` |
| a set | one script that takes all locks and a counter for each, and one that releases them |
| a ticket, issued and adopted | the lock's commands, with a script between them that replaces the owner |
| `exec` | a shell that runs `true` between two calls of `redis-cli` |
| `ls 'room:*'` | `SCAN` with `MATCH` and `COUNT 1000`, and a pipeline of `GET` and `PTTL` for each step; unlike the command, it starts no process and prints nothing |
| a debug build | the same functions with `LockManager::acquire` and a guard; only their crate is built, without incremental compilation |
";

pub(crate) fn write(options: &Options, rows: &[Row]) -> Result<(), Error> {
    let table = table(rows);
    println!("{}", for_terminal(&table));

    let Some(docs) = options.docs() else { return Ok(()) };
    let folder = docs.join("benchmarks");
    fs::create_dir_all(&folder)?;

    let run = format!(
        "All figures are from one run of {} rounds: {}.",
        options.rounds(),
        machine::description()
    );
    let file = folder.join("features.md");
    fs::write(&file, format!("{INTRODUCTION}\n{run}\n\n{}{METHOD}", markdown(&table)))?;

    println!("{} is written.", file.display());
    Ok(())
}

fn table(rows: &[Row]) -> Table {
    let heads = ["case", "through", "cache-lock", "baseline", "ratio", "ratio, 1 ms away"];
    let ratio = |times: &Times| digits(times.ours / times.baseline);

    let mut table = vec![heads.map(str::to_owned).to_vec()];
    for Row { case, interface, near, away } in rows {
        table.push(vec![
            case.clone(),
            (*interface).to_owned(),
            time(near.ours),
            time(near.baseline),
            ratio(near),
            away.as_ref().map_or_default(ratio),
        ]);
    }
    table
}
