//! The targets, and what this run has to say to each.

use super::{
    Row,
    table::{Table, digits, time},
};
use crate::{
    cli::Workload,
    implementation::Kind,
    run::{Measured, Results, Sample, median},
    worker::Flavour,
    workload::MANY,
};

/// What was aimed at.
#[derive(Debug)]
pub(super) struct Target {
    workload: Workload,
    what: String,
    limit: f64,
    measured: f64,
    /// The interval in which the median lies with a probability of 95 %, if it is one of rounds.
    between: Option<(f64, f64)>,
    /// What the ratio is one of.
    of: String,
}

impl Target {
    /// The median decides. Where its interval includes the limit, another run may decide otherwise.
    fn verdict(&self) -> &'static str {
        let is_close =
            self.between.is_some_and(|(least, most)| (least..most).contains(&self.limit));
        match (self.measured <= self.limit, is_close) {
            (true, false) => "met",
            (true, true) => "met, within noise",
            (false, true) => "**not met**, within noise",
            (false, false) => "**not met**",
        }
    }
}

const AWAITED: Kind = Kind::CacheLock { background: false };
const BACKGROUND: Kind = Kind::CacheLock { background: true };

/// Those whose workloads were run.
pub(super) fn all(results: &[Results<'_>]) -> Vec<Target> {
    let mut targets = Vec::new();
    for results in results {
        match results.plan.workload {
            Workload::Uncontended => uncontended(results, &mut targets),
            Workload::Seckill => contended(results, 20.0, 0.05, &mut targets),
            Workload::Processes => contended(results, 10.0, 0.1, &mut targets),
            Workload::HandOff => hand_off(results, &mut targets),
            Workload::IdleKeys => idle_keys(results, &mut targets),
            Workload::Burst => burst(results, &mut targets),
            Workload::OwnKeys => own_keys(results, &mut targets),
            Workload::Sets => sets(results, &mut targets),
            Workload::Scaling | Workload::Leases | Workload::ForeignHolder => {}
        }
    }
    targets
}

pub(super) fn table(targets: &[Target]) -> Table {
    let heads = ["workload", "what", "target", "measured", "95 %", "", "of"];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    for target in targets {
        let between = target
            .between
            .map(|(least, greatest)| format!("{} .. {}", digits(least), digits(greatest)));
        table.push(vec![
            target.workload.name().to_owned(),
            target.what.clone(),
            format!("<= {}", digits(target.limit)),
            digits(target.measured),
            between.unwrap_or_default(),
            target.verdict().to_owned(),
            target.of.clone(),
        ]);
    }
    table
}

fn uncontended(results: &Results<'_>, targets: &mut Vec<Target>) {
    for flavour in [Flavour::CurrentThread, Flavour::MultiThread] {
        let of = |wanted: fn(&Kind) -> bool| {
            find(results, |case| wanted(&case.case.kind) && case.case.flavour == flavour)
        };
        let raw = of(|kind| matches!(kind, Kind::Raw { .. }));
        let unfenced = of(|kind| *kind == Kind::Unfenced);
        let peer = best_peer(results, |case| case.case.flavour == flavour);
        let fastest = peer.map(|peer| format!("without number / {}", peer.case.kind.name()));
        let pairs = [
            (unfenced, raw, 1.05, "without number / raw".to_owned()),
            (
                of(|kind| *kind == AWAITED),
                of(|kind| *kind == Kind::Numbered),
                1.1,
                "with number / raw with a number".to_owned(),
            ),
            (of(|kind| *kind == BACKGROUND), raw, 0.6, "background release / raw".to_owned()),
            (
                of(|kind| *kind == Kind::BehindSentinel),
                of(|kind| *kind == AWAITED),
                1.03,
                "behind a sentinel / without".to_owned(),
            ),
            (unfenced, peer, 1.03, fastest.unwrap_or_default()),
        ];
        for (ours, other, limit, what) in pairs {
            let what = format!("{what}, {}", flavour.name());
            push_ratio(results, targets, what, limit, elapsed, ours, other);
        }
        let what = format!("without number / raw, CPU of the server, {}", flavour.name());
        push_ratio(results, targets, what, 1.1, server_cpu, unfenced, raw);
    }
}

fn contended(results: &Results<'_>, times: f64, commands: f64, targets: &mut Vec<Target>) {
    let workload = results.plan.workload;
    let Some(ours) = find(results, |case| case.case.kind == AWAITED) else { return };
    let peer = best_peer(results, |_| true);
    let name = peer.map(|peer| {
        format!(
            "cache-lock / {}, {}, the fastest peer",
            peer.case.kind.name(),
            peer.case.settings()
        )
    });
    let name = name.unwrap_or_default();
    push_ratio(results, targets, name, 1.0 / times, elapsed, Some(ours), peer);
    let row = Row::new(workload.name(), ours);
    let mut push = |what: &str, limit, measured| {
        let of = String::new();
        let (what, between) = (what.to_owned(), None);
        targets.push(Target { workload, what, limit, measured, between, of });
    };
    push("cache-lock: commands sent for each acquisition", commands, row.commands_per_acquisition);
    push("cache-lock: errors", 0.0, row.errors as f64);
}

fn hand_off(results: &Results<'_>, targets: &mut Vec<Target>) {
    let ours = find(results, |case| case.case.kind == AWAITED);
    let floor = find(results, |case| case.case.kind == Kind::DirectGrant { raise: true });
    let what = "cache-lock / direct grant by hand".to_owned();
    push_ratio(results, targets, what, 1.3, elapsed, ours, floor);
    let demanded = find(results, |case| case.case.kind == Kind::Retained);
    let what = "retained, from the request to the section / hand-off".to_owned();
    push_ratio(results, targets, what, 1.2, elapsed, demanded, ours);
}

fn own_keys(results: &Results<'_>, targets: &mut Vec<Target>) {
    let alone = |wanted: fn(&Kind) -> bool| {
        find(results, |case| wanted(&case.case.kind) && case.case.tasks.len() == 1)
    };
    let raw = alone(|kind| matches!(kind, Kind::Raw { .. }));
    let retained = alone(|kind| *kind == Kind::Retained);
    push_ratio(results, targets, "retained / raw".to_owned(), 0.03, elapsed, retained, raw);
}

fn sets(results: &Results<'_>, targets: &mut Vec<Target>) {
    let of = |kind| find(results, |case| case.case.kind == kind);
    let what = "eight locks / the same by two scripts".to_owned();
    push_ratio(results, targets, what, 1.2, elapsed, of(Kind::Set), of(Kind::RawSet));
}

fn idle_keys(results: &Results<'_>, targets: &mut Vec<Target>) {
    let on = |server| find(results, |case| case.case.kind == AWAITED && case.case.server == server);
    for (server, keys) in results.plan.servers.iter().enumerate().skip(1) {
        let what = format!("cache-lock with {keys} idle keys / without");
        push_ratio(results, targets, what, 1.05, elapsed, on(server), on(0));
    }
}

fn burst(results: &Results<'_>, targets: &mut Vec<Target>) {
    for raw in results.cases.iter().filter(|case| matches!(case.case.kind, Kind::Raw { .. })) {
        let variant = &raw.case.variant;
        for (kind, what) in [(AWAITED, "cache-lock"), (Kind::Unfenced, "without number")] {
            let ours =
                find(results, |case| case.case.kind == kind && case.case.variant == *variant);
            let what = format!("{what} / raw, {variant}");
            // A few callers are to be as fast as by hand, and a burst is not to collapse.
            let is_few = raw.case.callers() <= MANY;
            let limit = if is_few { 1.0 / 0.9 } else { 3.0 };
            push_ratio(results, targets, what.clone(), limit, elapsed, ours, Some(raw));
            if is_few {
                let what = format!("{what}, CPU of the client");
                push_ratio(results, targets, what, 1.15, client_cpu, ours, Some(raw));
            }
        }
    }
}

/// The fastest setting of a peer that made no error.
fn best_peer<'a>(
    results: &'a Results<'_>,
    wanted: impl Fn(&Measured) -> bool,
) -> Option<&'a Measured> {
    let figure = |measured: &Measured| {
        median(&measured.samples.iter().map(|sample| sample.figure_us).collect::<Vec<_>>())
    };
    results
        .cases
        .iter()
        .filter(|measured| measured.case.kind.is_peer() && wanted(measured))
        .filter(|measured| measured.samples.iter().all(|sample| sample.errors == 0))
        .min_by(|left, right| figure(left).total_cmp(&figure(right)))
}

fn find<'a>(results: &'a Results<'_>, wanted: impl Fn(&Measured) -> bool) -> Option<&'a Measured> {
    results.cases.iter().find(|measured| wanted(measured))
}

fn elapsed(sample: &Sample) -> f64 {
    sample.figure_us
}

fn client_cpu(sample: &Sample) -> f64 {
    sample.client_cpu_us / sample.acquired.max(1) as f64
}

fn server_cpu(sample: &Sample) -> f64 {
    sample.spent.cpu.as_secs_f64() * 1e6 / sample.acquired.max(1) as f64
}

/// The ratio is the median of those of the rounds: what was noisy in a round was so for both.
fn push_ratio(
    results: &Results<'_>,
    targets: &mut Vec<Target>,
    what: String,
    limit: f64,
    measure: fn(&Sample) -> f64,
    ours: Option<&Measured>,
    other: Option<&Measured>,
) {
    let (Some(ours), Some(other)) = (ours, other) else { return };
    let values = [ours, other].map(|case| case.samples.iter().map(measure).collect::<Vec<_>>());
    let [ours, other] = &values;
    let ratios: Vec<f64> = ours.iter().zip(other).map(|(ours, other)| ours / other).collect();
    targets.push(Target {
        workload: results.plan.workload,
        what,
        limit,
        measured: median(&ratios),
        between: interval(ratios),
        of: format!("{} / {}", time(median(ours)), time(median(other))),
    });
}

/// In which the median of what was drawn from lies with a probability of at least 95 %, by order
/// statistics; `None` for less than six values, which are too few to tell.
fn interval(mut values: Vec<f64>) -> Option<(f64, f64)> {
    values.retain(|value| !value.is_nan());
    values.sort_by(f64::total_cmp);
    let number = values.len();
    // How likely it is that so few lie below the median: the binomial distribution at 1/2.
    let (mut exactly, mut at_most, mut cut) = (0.5_f64.powi(number as i32), 0.0, 0);
    while at_most + exactly <= 0.025 {
        at_most += exactly;
        exactly *= (number - cut) as f64 / (cut + 1) as f64;
        cut += 1;
    }
    (cut > 0).then(|| (values[cut - 1], values[number - cut]))
}

#[cfg(test)]
mod tests {
    use super::interval;

    #[test]
    fn intervals_are_those_of_the_tables() {
        let of = |number: u32| interval((1..=number).map(f64::from).collect());
        assert_eq!(of(5), None);
        assert_eq!(of(6), Some((1.0, 6.0)));
        assert_eq!(of(9), Some((2.0, 8.0)));
        assert_eq!(of(15), Some((4.0, 12.0)));
    }
}
