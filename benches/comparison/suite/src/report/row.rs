//! Reduces the rounds of a case to one row of figures.

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::run::{Fairness, Measured, Results, Sample, median};

/// An implementation's results in a workload. Every time and every figure per acquisition is
/// computed for each round, and the row holds the median of the rounds.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) workload: &'static str,
    pub(crate) implementation: &'static str,
    pub(crate) settings: String,
    pub(crate) rounds: usize,
    /// The median of the rounds.
    pub(crate) acquisitions: u64,
    pub(crate) wall_ms: f64,
    pub(crate) wall_ms_min: f64,
    pub(crate) wall_ms_max: f64,
    /// The time that is compared: of a cycle, of the whole run, or of a hand-off.
    pub(crate) figure_us: f64,
    pub(crate) figure_us_min: f64,
    pub(crate) figure_us_max: f64,
    /// The total of all rounds.
    pub(crate) errors: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_error: Option<String>,
    /// The commands that clients sent.
    pub(crate) commands_per_acquisition: f64,
    /// The commands that the server executed, including those that scripts called.
    pub(crate) info_commands_per_acquisition: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) max_us: f64,
    pub(crate) client_cpu_us_per_acquisition: f64,
    pub(crate) server_cpu_us_per_acquisition: f64,
    /// Only in the workload `fair`: see [`Fairness`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) busy_refused: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) quiet_max_wait_us: Option<f64>,
}

impl Row {
    pub(crate) fn all(results: &Results<'_>) -> Vec<Self> {
        results
            .cases
            .iter()
            .map(|measured| Self::new(results.plan.workload.name(), measured))
            .collect()
    }

    pub(super) fn new(workload: &'static str, measured: &Measured) -> Self {
        let samples = &measured.samples;
        let rounds = samples.len();
        let [wall_ms, wall_ms_min, wall_ms_max] =
            spread(samples.iter().map(|sample| sample.wall_ms));
        let [figure_us, figure_us_min, figure_us_max] =
            spread(samples.iter().map(|sample| sample.figure_us));
        let median_of =
            |value: fn(&Sample) -> f64| median(&Vec::from_iter(samples.iter().map(value)));
        let waits: Vec<_> =
            samples.iter().filter_map(|sample| Waits::new(&sample.waits_us)).collect();
        let median_wait =
            |value: fn(&Waits) -> f64| median(&Vec::from_iter(waits.iter().map(value)));
        let median_fairness = |value: fn(Fairness) -> f64| {
            let values: Vec<_> =
                samples.iter().filter_map(|sample| sample.fairness.map(value)).collect();
            (!values.is_empty()).then(|| median(&values))
        };
        Self {
            workload,
            implementation: measured.case.kind.name(),
            settings: measured.case.settings(),
            rounds,
            acquisitions: median_of(|sample| sample.acquired as f64) as u64,
            wall_ms,
            wall_ms_min,
            wall_ms_max,
            figure_us,
            figure_us_min,
            figure_us_max,
            errors: samples.iter().map(|sample| sample.errors).sum(),
            first_error: samples.iter().find_map(|sample| sample.first_error.clone()),
            commands_per_acquisition: median_of(|sample| {
                sample.per_acquisition(sample.spent.sent as f64)
            }),
            info_commands_per_acquisition: median_of(|sample| {
                sample.per_acquisition(sample.spent.ran as f64)
            }),
            p50_us: median_wait(|waits| waits.quantile(0.5)),
            p99_us: median_wait(|waits| waits.quantile(0.99)),
            max_us: median_wait(|waits| waits.max),
            client_cpu_us_per_acquisition: median_of(|sample| {
                sample.per_acquisition(sample.client_cpu_us)
            }),
            server_cpu_us_per_acquisition: median_of(Sample::server_cpu_us_per_acquisition),
            busy_refused: median_fairness(|fairness| fairness.busy_refused),
            quiet_max_wait_us: median_fairness(|fairness| fairness.quiet_max_wait_us),
        }
    }
}

/// Returns one line for each implementation that had errors.
pub(super) fn errors(results: &Results<'_>) -> Vec<String> {
    let rows = Row::all(results).into_iter().filter(|row| row.errors > 0);
    rows.map(|row| {
        let error = row.first_error.as_deref().unwrap_or("sections overlapped, or locks were lost");
        format!("{}, {}: {error}", row.implementation, row.settings)
    })
    .collect()
}

/// Returns the median, the minimum and the maximum.
pub(super) fn spread(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let values: Vec<f64> = values.collect();
    let least = values.iter().copied().fold(f64::INFINITY, f64::min);
    let greatest = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    [median(&values), least, greatest]
}

struct Waits {
    /// In nanoseconds.
    histogram: Histogram<u64>,
    /// In microseconds. Stored separately, because the histogram keeps only three digits.
    max: f64,
}

impl Waits {
    /// Returns `None` for a round without waits, such as a failed one.
    fn new(waits_us: &[f64]) -> Option<Self> {
        let mut histogram =
            Histogram::new(3).expect("three significant digits are a valid precision");
        let mut max: f64 = 0.0;
        for &wait in waits_us {
            histogram += (wait * 1e3) as u64;
            max = max.max(wait);
        }
        (!waits_us.is_empty()).then_some(Self { histogram, max })
    }

    fn quantile(&self, quantile: f64) -> f64 {
        (self.histogram.value_at_quantile(quantile) as f64 / 1e3).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::{Waits, spread};

    #[test]
    fn quantiles_are_those_of_the_waits() {
        let waits = Waits::new(&Vec::from_iter((1..=100).map(f64::from))).expect("there are waits");
        assert!((waits.quantile(0.5) - 50.0).abs() < 0.1);
        assert!((waits.quantile(0.99) - 99.0).abs() < 0.1);
        assert_eq!(waits.quantile(1.0), 100.0);
    }

    #[test]
    fn spread_is_median_minimum_and_maximum() {
        assert_eq!(spread([2.0, 9.0, 1.0].into_iter()), [2.0, 1.0, 9.0]);
    }
}
