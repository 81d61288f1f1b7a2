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
            totals.add(&verdict);

            if !verdict.findings.violations.is_empty() {
                print_failure(seed, &verdict)?;
                if self.fail_fast {
                    break;
                }
            }
        }

        totals.print()?;
        Ok(totals.failed == 0)
    }
}

fn print_failure(seed: u64, verdict: &Verdict) -> io::Result<()> {
    let mut out = stdout();
    for (rule, detail) in &verdict.findings.violations {
        writeln!(out, "VIOLATION in seed {seed}: {rule}\n  {detail}")?;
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
    calls: usize,
    samples: BTreeMap<Rule, usize>,
    hash: DefaultHasher,
}

impl Totals {
    fn add(&mut self, verdict: &Verdict) {
        self.seeds += 1;
        self.failed += usize::from(!verdict.findings.violations.is_empty());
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

        writeln!(out, "\nseeds {}, failed {}, calls {}", self.seeds, self.failed, self.calls)?;
        writeln!(out, "history {:016x}", self.hash.finish())
    }
}
