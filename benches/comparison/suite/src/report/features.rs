//! The page `docs/benchmarks/features.md`.

use std::fs;

use super::{
    format::{Table, digits, for_terminal, markdown, time},
    machine,
};
use crate::{
    Error,
    cli::Options,
    features::{CacheRow, Results, Row, Stampede, Times},
};

const INTRODUCTION: &str = "\
# Each feature

`cargo run --release -p lock-bench -- --each-feature` generates this page in about ten minutes. It times the features that
[the other benchmarks](../benchmarks.md) leave out, each beside what a user would write by hand.
";

const RATIO: &str = "
Lower is better. A time is that of the whole run, divided by its calls. The *ratio* divides the time of cache-lock by that of the baseline.
";

const CACHE: &str = "
## A cache

The cache has 500 keys, whose values have from 200 B to 50 KB, in a log-uniform distribution. A load takes 5 ms, and 5 % of the views are followed by an
invalidation of their key. cache-lock uses a repeatable flight. The baseline uses `GET`, `SET` and `DEL`, so its miss takes two round trips instead of five.
Each round takes 1 s. Higher is better.
";

const STAMPEDE: &str = "
In a *stampede*, 1,000 callers in four processes miss one key of that cache at once. Its load takes 100 ms, and the server is 1 ms away. Lower is better.
";

const METHOD: &str = "
## Method

- Each manager has a namespace.
- The two sides of a row take turns on one private server. Each time is the median of its rounds, after a round of warm-up.
- Each caller has keys of its own, and repeats its call for 100 ms in each round. All locks are free, and all sections are empty.
- For *1 ms away*, a proxy on the same cores holds each chunk for at least 0.5 ms in each direction.
- The baselines use one multiplexed connection of redis-rs with `TCP_NODELAY`. They renew no lease.

| case | baseline |
|---|---|
| a hit | `GET` and serde_json, for a list of small structs |
| a miss | `GET`, a lock, `GET` again, `SET` and a release |
| a lock, also a blocking one | `SET NX PX`, and a compare-and-delete script |
| a read lock or a permit | one script that prunes, counts and joins a sorted set, and `ZREM` |
| a set | one script that takes all locks and a counter for each, and one that releases them |
| a ticket, issued and adopted | four scripts, which take a lock and a fencing token, replace its owner with a ticket, replace that and take another token, and release the lock |
| `exec` | a shell that runs `true` between two calls of `redis-cli` |
| `ls 'room:*'` | `SCAN` with `MATCH` and `COUNT 1000`, and a pipeline of `GET` and `PTTL` for each step; unlike the command, it starts no process and prints nothing |
| a debug build | the same functions with `LockManager::acquire` and a guard; only their crate is built, without incremental compilation |
";

pub(crate) fn write(options: &Options, results: &Results) -> Result<(), Error> {
    let tables = [
        table(&results.rows),
        cache_table(&results.cache),
        stampede_table(results.stampede.as_ref()),
    ];
    for table in tables.iter().filter(|table| table.len() > 1) {
        println!("{}", for_terminal(table));
    }

    let Some(docs) = options.docs() else { return Ok(()) };
    let folder = docs.join("benchmarks");
    fs::create_dir_all(&folder)?;

    let run = format!(
        "All figures are from one run of {} rounds: {}.",
        options.rounds(),
        machine::description()
    );
    let file = folder.join("features.md");
    let [rows, cache, stampede] = tables.each_ref().map(markdown);
    let text = format!(
        "{INTRODUCTION}\n{run}\n\n{rows}{RATIO}{CACHE}\n{cache}{STAMPEDE}\n{stampede}{METHOD}"
    );
    fs::write(&file, text)?;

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

fn cache_table(rows: &[CacheRow]) -> Table {
    let heads = ["views a second", "round trip", "cache-lock", "baseline", "ratio"];

    let mut table = vec![heads.map(str::to_owned).to_vec()];
    for &CacheRow { callers, round_trip, ours, baseline } in rows {
        table.push(vec![
            if callers == 1 { "1 caller".to_owned() } else { format!("{callers} callers") },
            format!("{} ms", round_trip.as_millis()),
            digits(ours),
            digits(baseline),
            digits(ours / baseline),
        ]);
    }
    table
}

fn stampede_table(stampede: Option<&Stampede>) -> Table {
    let heads = ["a stampede", "cache-lock", "baseline", "ratio"];
    let row = |name: &str, &Times { ours, baseline }: &Times, show: fn(f64) -> String| {
        vec![name.to_owned(), show(ours), show(baseline), digits(ours / baseline)]
    };

    let mut table = vec![heads.map(str::to_owned).to_vec()];
    if let Some(stampede) = stampede {
        table.push(row("loads", &stampede.loads, |loads| format!("{loads:.0}")));
        table.push(row("time", &stampede.time, time));
    }
    table
}
