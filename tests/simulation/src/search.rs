//! Runs seeds on several threads, and reports them in their order.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{self, Write as _, stdout};
use std::ops::RangeInclusive;
use std::sync::{Mutex, mpsc};
use std::thread;

use crate::plan::Plan;
use crate::rules::Rule;
use crate::seed::{self, Mode, Verdict};

pub(crate) struct Search {
    pub(crate) seeds: RangeInclusive<u64>,
    pub(crate) threads: usize,
    pub(crate) mode: Mode,
    pub(crate) fail_fast: bool,
    pub(crate) failing: Failing,
}

/// The rules whose violation fails a seed. Those of the others are only listed.
#[derive(Clone, Copy)]
pub(crate) enum Failing {
    All,
    AllButEstimates,
    Only(Rule),
}

impl Failing {
    fn includes(self, rule: Rule) -> bool {
        match self {
            Self::All => true,
            Self::AllButEstimates => !rule.is_estimate(),
            Self::Only(only) => rule == only,
        }
    }
}

impl Search {
    /// Returns whether all seeds have passed.
    pub(crate) fn run(&self) -> io::Result<bool> {
        let unstarted = Mutex::new(self.seeds.clone());
        let next_seed = || unstarted.lock().expect("no panic").next();

        thread::scope(|scope| {
            let (sender, verdicts) = mpsc::channel();
            for sender in vec![sender; self.threads] {
                scope.spawn(move || {
                    while let Some(seed) = next_seed() {
                        if sender.send((seed, seed::run(seed, self.mode))).is_err() {
                            break;
                        }
                    }
                });
            }

            self.report(&verdicts)
        })
    }

    fn report(&self, verdicts: &mpsc::Receiver<(u64, Verdict)>) -> io::Result<bool> {
        let mut totals = Totals::default();
        let mut arrived = BTreeMap::new();

        for seed in self.seeds.clone() {
            let verdict = loop {
                match arrived.remove(&seed) {
                    Some(verdict) => break verdict,
                    None => arrived.extend([verdicts.recv().expect("each seed has a verdict")]),
                }
            };
            totals.add(&verdict, self.failing);

            if !verdict.findings.violations.is_empty() {
                print_violations(seed, &verdict, self.failing)?;
            }
            if self.fail_fast && totals.failed > 0 {
                break;
            }
        }

        totals.print()?;
        Ok(totals.failed == 0)
    }
}

fn print_violations(seed: u64, verdict: &Verdict, failing: Failing) -> io::Result<()> {
    let mut out = stdout();
    for (rule, detail) in &verdict.findings.violations {
        let label = if failing.includes(*rule) { "VIOLATION" } else { "LISTED" };
        writeln!(out, "{label} in seed {seed}: {rule}\n  {detail}")?;
    }

    let plan = Plan::new(seed);
    writeln!(out, "  set-up: {}", plan.setup)?;
    for fault in &plan.faults {
        writeln!(out, "  {fault:?}")?;
    }

    writeln!(out, "  replay: cargo run -p simulation -- --replay {seed}\n")
}

#[derive(Default)]
struct Totals {
    seeds: usize,
    failed: usize,
    /// The seeds whose violations are all only listed.
    listed: usize,
    calls: usize,
    samples: BTreeMap<Rule, usize>,
    hash: DefaultHasher,
}

impl Totals {
    fn add(&mut self, verdict: &Verdict, failing: Failing) {
        let violations = &verdict.findings.violations;
        if violations.keys().any(|&rule| failing.includes(rule)) {
            self.failed += 1;
        } else if !violations.is_empty() {
            self.listed += 1;
        }

        self.seeds += 1;
        self.calls += verdict.calls;
        self.hash.write_u64(verdict.hash);

        for (&rule, samples) in &verdict.findings.samples {
            *self.samples.entry(rule).or_default() += samples;
        }
    }

    fn print(&self) -> io::Result<()> {
        let mut out = stdout();
        writeln!(out, "  samples  rule")?;
        for rule in Rule::ALL {
            writeln!(out, "{:>9}  {rule}", self.samples.get(&rule).unwrap_or(&0))?;
        }

        let Self { seeds, failed, listed, calls, .. } = self;
        writeln!(out, "\nseeds {seeds}, failed {failed}, listed {listed}, calls {calls}")?;
        writeln!(out, "history {:016x}", self.hash.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::{Failing, Rule, Totals, Verdict};

    /// The numbers of failed and of listed seeds, after one seed that violates `rules`.
    fn judged(rules: &[Rule], failing: Failing) -> (usize, usize) {
        let mut verdict = Verdict::default();
        for &rule in rules {
            verdict.findings.check(rule, false, String::new);
        }

        let mut totals = Totals::default();
        totals.add(&verdict, failing);
        (totals.failed, totals.listed)
    }

    #[test]
    fn every_rule_fails_a_fixed_seed() {
        for rule in Rule::ALL {
            assert_eq!(judged(&[rule], Failing::All), (1, 0), "{rule}");
        }
    }

    #[test]
    fn only_estimates_are_listed_on_a_fresh_seed() {
        let fresh = |rules: &[Rule]| judged(rules, Failing::AllButEstimates);

        assert_eq!(fresh(&[]), (0, 0));
        assert_eq!(fresh(&[Rule::Turns]), (0, 1));
        assert_eq!(fresh(&[Rule::Turns, Rule::Exclusion]), (1, 0));
        assert_eq!(Rule::ALL.into_iter().filter(|&rule| fresh(&[rule]) == (0, 1)).count(), 10);
    }

    #[test]
    fn each_rule_has_a_deliberate_bug() {
        for rule in Rule::ALL {
            assert!(include_str!("../README.md").contains(&format!("` | {rule} |")), "{rule}");
        }
    }
}
