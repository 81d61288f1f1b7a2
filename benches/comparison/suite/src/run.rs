//! Runs the plans in rounds of worker processes, and collects the results.

mod sale;

use std::time::Duration;

use child_process::Child;
use indicatif::{ProgressBar, ProgressStyle};
use test_support::{Cluster, Proxy, RedisServer};

use crate::{
    Error,
    cli::Workload,
    clock,
    implementation::{FOREIGN_RELEASE_RUNS, Kind, Voter},
    outcome::Outcome,
    sale::Stock,
    section::{Interval, overlaps},
    server::{Counters, Spent},
    worker::{self, Job, Message},
    workload::{Case, Figure, Plan},
};

/// A case and its sample from each round.
#[derive(Debug)]
pub(crate) struct Measured {
    pub(crate) case: Case,
    pub(crate) samples: Vec<Sample>,
}

/// A workload's cases, in the plan's order.
#[derive(Debug)]
pub(crate) struct Results<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) cases: Vec<Measured>,
    /// The version of the sale's MongoDB.
    pub(crate) mongodb: Option<String>,
}

impl Results<'_> {
    pub(crate) fn find(&self, kind: Kind, variant: &str) -> Option<&Measured> {
        self.cases.iter().find(|found| found.case.kind == kind && found.case.variant == variant)
    }
}

/// One run of a case.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The time that is compared, in microseconds.
    pub(crate) figure_us: f64,
    pub(crate) wall_ms: f64,
    /// Sections that ran, locks that were held, or purchases.
    pub(crate) acquired: u64,
    /// Acquisitions that failed, sections that overlapped, and locks that were lost.
    pub(crate) errors: u64,
    pub(crate) first_error: Option<String>,
    /// The time from each request to its section, or of each hand-off, in microseconds.
    pub(crate) waits_us: Vec<f64>,
    pub(crate) spent: Spent,
    pub(crate) client_cpu_us: f64,
    /// The CPU time of all programs on the machine.
    pub(crate) machine_cpu: Duration,
    /// Only in the sale.
    pub(crate) mongodb_cpu: Duration,
    /// Only in the sale: the number of sections, each of which serves a group of buyers.
    pub(crate) groups: u64,
    /// Only in the sale and for [`Figure::Served`]: the total time of the bodies.
    pub(crate) in_bodies: Duration,
    /// Only for [`Figure::Fairness`].
    pub(crate) fairness: Option<Fairness>,
}

/// How a lock treated one busy process and several quiet ones in a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Fairness {
    /// The share of the busy process's calls that were refused, from 0 to 1.
    pub(crate) busy_refused: f64,
    /// The longest wait in a quiet process, whether it ended in a section or a refusal.
    pub(crate) quiet_max_wait_us: f64,
}

impl Fairness {
    fn new(outcomes: &[Outcome]) -> Option<Self> {
        let (busy, quiet) = outcomes.split_first()?;
        let calls = busy.sections.len() + busy.refusals.len();
        let waits = quiet.iter().flat_map(|outcome| outcome.waits.iter().chain(&outcome.refusals));
        Some(Self {
            busy_refused: busy.refusals.len() as f64 / calls as f64,
            quiet_max_wait_us: *waits.max()? as f64 / 1e3,
        })
    }
}

impl Sample {
    /// Divides a total by the acquisitions. Returns NaN if there were none, so that medians ignore
    /// the round.
    pub(crate) fn per_acquisition(&self, total: f64) -> f64 {
        if self.acquired == 0 { f64::NAN } else { total / self.acquired as f64 }
    }

    pub(crate) fn server_cpu_us_per_acquisition(&self) -> f64 {
        self.per_acquisition(self.spent.cpu.as_secs_f64() * 1e6)
    }

    fn failed(error: String) -> Self {
        Self {
            figure_us: f64::NAN,
            wall_ms: f64::NAN,
            acquired: 0,
            errors: 1,
            first_error: Some(error),
            waits_us: Vec::new(),
            spent: Spent { sent: 0, ran: 0, cpu: Duration::ZERO },
            client_cpu_us: 0.0,
            machine_cpu: Duration::ZERO,
            mongodb_cpu: Duration::ZERO,
            groups: 0,
            in_bodies: Duration::ZERO,
            fairness: None,
        }
    }
}

/// Runs all plans.
pub(crate) async fn all(plans: &[Plan]) -> Result<Vec<Results<'_>>, Error> {
    let steps_of = |plan: &Plan| {
        let cases = |round| plan.cases.iter().filter(|case| plan.runs(case, round)).count() as u64;
        (0..plan.rounds).map(cases).sum::<u64>()
    };
    let steps = plans.iter().map(steps_of).sum();
    let style = ProgressStyle::with_template("{wide_bar} {pos}/{len} {elapsed} {msg:30!}")?;
    let bar = ProgressBar::new(steps).with_style(style);
    let mut results = Vec::new();
    let mut runs = 0;
    for plan in plans {
        let is_sale = plan.workload == Workload::Sale;
        let stock = if is_sale { Stock::start().await? } else { None };
        if is_sale && stock.is_none() {
            bar.suspend(|| {
                eprintln!("The sale is left out: it needs mongod; see scripts/set-up.sh.")
            });
            continue;
        }
        let servers: Vec<RedisServer> = plan.servers.iter().map(|&keys| server(keys)).collect();
        let is_on_cluster = |case: &Case| matches!(case.kind, Kind::OnCluster(_));
        let cluster = plan.cases.iter().any(is_on_cluster).then(Cluster::start);
        let mut cases: Vec<Measured> = plan
            .cases
            .iter()
            .map(|case| Measured { case: case.clone(), samples: Vec::new() })
            .collect();
        let number = cases.len();
        for round in 0..plan.rounds {
            // Each round starts with another case, so that no case gains from the order.
            for turn in 0..number {
                let measured = &mut cases[(round as usize * 7 + turn) % number];
                let case = &measured.case;
                if !plan.runs(case, round) {
                    continue;
                }
                bar.set_message(format!("{}: {}", plan.workload.name(), case.kind.name()));
                runs += 1;
                let nodes = match &cluster {
                    Some(cluster) if is_on_cluster(case) => cluster.nodes(),
                    _ if plan.workload == Workload::Quorum => &servers[..],
                    _ => &servers[case.server..=case.server],
                };
                if plan.servers[case.server] == 0 {
                    nodes.iter().for_each(|node| drop(node.cli(&["FLUSHALL"])));
                }
                let sample = match &stock {
                    Some(stock) => sale::run(case, nodes, stock, runs).await,
                    None => run(case, nodes, runs).await,
                };
                // A case that fails completely must not discard the results of the others.
                let sample = sample.unwrap_or_else(|error| {
                    let Case { kind, .. } = case;
                    let (name, workload) = (kind.name(), plan.workload.name());
                    bar.suspend(|| eprintln!("{workload}, {name}, {}: {error}", case.settings()));
                    Sample::failed(error.to_string())
                });
                measured.samples.push(sample);
                bar.inc(1);
            }
        }
        let mongodb = match &stock {
            Some(stock) => Some(stock.version().await?),
            None => None,
        };
        results.push(Results { plan, cases, mongodb });
    }
    bar.finish_and_clear();
    Ok(results)
}

/// Starts a server with this many unrelated keys, which expire long after the run.
fn server(keys: u32) -> RedisServer {
    let server = RedisServer::start();
    const FILL: &str = "for i = ARGV[1], ARGV[2] do \
                        redis.call('SET', 'idle:' .. i, 'somebody', 'PX', 86400000) end";
    const CHUNK: u32 = 50_000;
    for first in (0..keys).step_by(CHUNK as usize) {
        let last = (first + CHUNK).min(keys) - 1;
        server.cli(&["EVAL", FILL, "0", &first.to_string(), &last.to_string()]);
    }
    server
}

async fn run(case: &Case, nodes: &[RedisServer], run: u64) -> Result<Sample, Error> {
    let server = &nodes[0];
    let link = (!case.latency.is_zero()).then(|| Proxy::with_latency(server.port(), case.latency));
    let url = link.as_ref().map_or_else(|| server.url(), |link| server.url_through(link.port()));
    let sentinel = (case.kind == Kind::BehindSentinel)
        .then(|| RedisServer::builder().sentinel_of(server, 1).start());
    let url = sentinel.as_ref().map_or(url.clone(), |sentinel| sentinel.sentinel_url(&url));
    let url = match case.kind {
        Kind::OnQuorum(_) => Vec::from_iter(nodes.iter().map(RedisServer::url)).join(" "),
        _ => url,
    };
    let mut workers = start_workers(case, &url, None, run).await?;
    let before = Counters::read(nodes);
    let machine_cpu_before = clock::machine_cpu();
    let stopped = (case.kind == Kind::OnQuorum(Voter::BesideStopped)).then(|| Stopped::new(server));
    let outcomes = signal_workers(&mut workers).await?;
    let machine_cpu = clock::machine_cpu().saturating_sub(machine_cpu_before);
    drop(stopped);
    let sends_set = case.kind.sends_set();
    let mut spent = Counters::read(nodes).since(&before, sends_set);
    for outcome in &outcomes {
        without_foreign(&mut spent, outcome, sends_set);
    }
    Ok(Sample { machine_cpu, ..sample(case.figure, outcomes, spent) })
}

async fn start_workers(
    case: &Case,
    url: &str,
    mongodb: Option<&str>,
    run: u64,
) -> Result<Vec<Child<Message>>, Error> {
    let mut workers = Vec::new();
    // Start a few at a time, because many processes that start together delay each other.
    for tasks in case.tasks.chunks(8) {
        let mut starting = Vec::new();
        for task in tasks {
            let job = Job {
                kind: case.kind,
                flavour: case.flavour,
                url: url.to_owned(),
                mongodb: mongodb.map(str::to_owned),
                run,
                task: task.clone(),
            };
            starting.push(tokio::spawn(async move { worker::start(&job).await }));
        }
        for starting in starting {
            workers.push(starting.await??);
        }
    }
    Ok(workers)
}

/// Starts the task of each worker, and waits for their outcomes.
async fn signal_workers(workers: &mut [Child<Message>]) -> Result<Vec<Outcome>, Error> {
    for worker in &*workers {
        worker.send(&())?;
    }

    let mut outcomes = Vec::new();
    for worker in workers {
        outcomes.push(worker::outcome(worker).await?);
    }
    Ok(outcomes)
}

/// Suspends a server with SIGSTOP, and resumes it on drop.
struct Stopped<'a>(&'a RedisServer);

impl<'a> Stopped<'a> {
    fn new(server: &'a RedisServer) -> Self {
        server.stop();
        Self(server)
    }
}

impl Drop for Stopped<'_> {
    fn drop(&mut self) {
        self.0.cont();
    }
}

/// Subtracts the commands that a foreign program has sent.
fn without_foreign(spent: &mut Spent, outcome: &Outcome, sends_set: bool) {
    let Some(sets) = outcome.foreign_sets.map(u64::from) else { return };
    let releases = outcome.sections.len() as u64;
    spent.sent -= releases + if sends_set { sets } else { 0 };
    spent.ran -= sets + releases * FOREIGN_RELEASE_RUNS;
}

fn sample(figure: Figure, outcomes: Vec<Outcome>, spent: Spent) -> Sample {
    let started = outcomes.iter().map(|outcome| outcome.started).min().unwrap_or_default();
    let ended = outcomes.iter().map(|outcome| outcome.ended).max().unwrap_or_default();
    let wall_us = (ended - started) as f64 / 1e3;
    let mut sample = Sample {
        figure_us: wall_us,
        wall_ms: wall_us / 1e3,
        acquired: 0,
        errors: 0,
        first_error: None,
        waits_us: Vec::new(),
        spent,
        client_cpu_us: 0.0,
        machine_cpu: Duration::ZERO,
        mongodb_cpu: Duration::ZERO,
        groups: outcomes.iter().map(|outcome| outcome.groups).sum(),
        in_bodies: outcomes.iter().map(|outcome| outcome.in_bodies).sum(),
        fairness: if figure == Figure::Fairness { Fairness::new(&outcomes) } else { None },
    };
    let mut sections = Vec::new();
    let mut turns = Vec::new();
    for (process, outcome) in outcomes.into_iter().enumerate() {
        let ours = outcome.foreign_sets.is_none();
        if ours {
            sample.acquired +=
                outcome.sections.len() as u64 + u64::from(outcome.held) + outcome.purchases;
            sample.client_cpu_us += outcome.cpu.as_secs_f64() * 1e6;
        }
        sample.errors += u64::from(outcome.failed) + u64::from(outcome.lost);
        sample.first_error = sample.first_error.or(outcome.first_error);
        sample.waits_us.extend(outcome.waits.iter().map(|&wait| wait as f64 / 1e3));
        turns.extend(outcome.sections.iter().map(|(_, interval)| (process, *interval)));
        sections.extend(outcome.sections);
    }
    if figure == Figure::Served {
        let lengths = sections.iter().map(|(_, interval)| interval.end - interval.start);
        sample.in_bodies = Duration::from_nanos(lengths.sum());
    }
    sample.errors += u64::from(overlaps(sections));
    match figure {
        Figure::Cycle | Figure::Fairness | Figure::Served => {
            sample.figure_us = sample.per_acquisition(wall_us)
        }
        Figure::Wall | Figure::Held => {}
        Figure::Wait => sample.figure_us = median(&sample.waits_us),
        Figure::HandOff | Figure::HandOffToSecond => {
            sample.waits_us = hand_offs(turns, figure == Figure::HandOffToSecond);
            sample.figure_us = median(&sample.waits_us);
        }
    }
    sample
}

/// Returns the microseconds from the end of one process's section, when it starts to release, to
/// the start of the other process's section.
fn hand_offs(mut turns: Vec<(usize, Interval)>, to_second_only: bool) -> Vec<f64> {
    turns.sort_by_key(|(_, interval)| interval.start);
    turns
        .windows(2)
        .filter(|pair| pair[0].0 != pair[1].0 && (!to_second_only || pair[1].0 == 1))
        // Overlapping sections are not a hand-off.
        .filter_map(|pair| pair[1].1.start.checked_sub(pair[0].1.end))
        .map(|time| time as f64 / 1e3)
        .collect()
}

/// Returns the median, which for an even count is the mean of the two middle values. Ignores NaN,
/// which marks a failed run.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut sorted: Vec<f64> = values.iter().copied().filter(|value| !value.is_nan()).collect();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        length if length % 2 == 1 => sorted[length / 2],
        length => f64::midpoint(sorted[length / 2 - 1], sorted[length / 2]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Refused;

    #[test]
    fn hand_offs_go_from_one_process_to_the_other() {
        let turn = |process, start, end| (process, Interval { start, end });
        let turns = vec![
            turn(1, 9_000, 9_500),
            turn(0, 1_000, 5_000),
            turn(0, 10_500, 13_000),
            turn(1, 12_000, 13_000),
        ];
        assert_eq!(hand_offs(turns.clone(), false), [4.0, 1.0]);
        assert_eq!(hand_offs(turns, true), [4.0]);
    }

    #[test]
    fn refusals_count_as_calls_and_waits_but_not_as_errors() {
        let outcome = |served_at: &[u64], refused_at| {
            let mut outcome = Outcome::default();
            for &start in served_at {
                outcome.section(0, 0, Ok(Interval { start, end: start }));
            }
            outcome.section(0, 0, Err(Refused { at: refused_at }.into()));
            assert_eq!(outcome.failed, 0);
            outcome
        };
        let outcomes = [outcome(&[1_000, 2_000, 9_000], 8_000), outcome(&[3_000], 5_000)];
        let expected = Fairness { busy_refused: 0.25, quiet_max_wait_us: 5.0 };
        assert_eq!(Fairness::new(&outcomes), Some(expected));
    }

    #[test]
    fn medians() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(median(&[3.0, f64::NAN, 1.0, 2.0]), 2.0);
        assert!(median(&[]).is_nan());
    }
}
