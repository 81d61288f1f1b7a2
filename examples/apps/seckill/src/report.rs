//! The report of a run, as text and as JSON.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::audit::Audit;
use crate::buyers::{Outcome, Response, STALLED_BUYER};
use crate::cli::Mode;
use crate::latency::{Waits, human};
use crate::processes::{LockCounts, Process, share};

/// The outcome of the buyer that froze.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stall {
    /// Its late write was refused, for this reason.
    Refused(String),
    /// Its late write was accepted.
    Wrote,
    /// It ended before its write, for this reason.
    NeverWrote(String),
}

/// The maximum number of distinct errors that are listed. The rest are summarized.
const REASONS_SHOWN: usize = 5;

/// The observations of one mode's run, apart from the audit.
#[derive(Debug, Clone)]
pub struct Sale {
    /// The buyers' responses.
    pub responses: Vec<Response>,
    /// The time from the start of the sale to the last response.
    pub wall: Duration,
    /// The number of commands sent to Redis.
    pub commands: Option<u64>,
    /// The processes that sold.
    pub processes: Vec<Process>,
}

/// The results of one mode.
#[derive(Debug, Clone)]
pub struct ModeReport {
    /// The mode.
    pub mode: Mode,
    /// The number of buyers.
    pub buyers: u32,
    /// The audit of the stored items and orders.
    pub audit: Audit,
    /// Buyers that found their item sold out.
    pub turned_away: usize,
    /// Buyers that got an error or no response.
    pub errors: usize,
    /// The number of buyers for each error.
    pub reasons: BTreeMap<String, usize>,
    /// The time from the start of the sale to the last response.
    pub wall: Duration,
    /// Buyers served per second.
    pub throughput: f64,
    /// The buyers' wait times.
    pub waits: Waits,
    /// Commands sent to Redis, per buyer.
    pub redis_commands: Option<f64>,
    /// The results of each process, if several processes shared the locks.
    pub processes: Vec<Process>,
    /// The lock counts, summed over the processes that reported them.
    pub locks: LockCounts,
    /// The outcome of the buyer that froze, if there is one.
    pub stall: Option<Stall>,
}

impl ModeReport {
    /// Combines the responses of `buyers` buyers with the audit.
    #[must_use]
    pub fn new(mode: Mode, buyers: u32, stall: bool, sale: &Sale, audit: Audit) -> Self {
        let Sale { responses, wall, commands, processes } = sale;
        let (mut bought, mut turned_away) = (0, 0);
        let mut reasons = BTreeMap::new();
        for response in responses {
            match &response.outcome {
                Outcome::Bought => bought += 1,
                Outcome::SoldOut => turned_away += 1,
                Outcome::Refused(reason) | Outcome::Failed(reason) => {
                    *reasons.entry(reason.clone()).or_default() += 1;
                }
            }
        }
        let missing = buyers as usize - responses.len();
        if missing > 0 {
            reasons.insert("the buyer's process died".to_owned(), missing);
        }
        let frozen = responses.iter().find(|response| response.buyer == STALLED_BUYER);
        Self {
            mode,
            buyers,
            audit,
            turned_away,
            errors: buyers as usize - bought - turned_away,
            reasons,
            wall: *wall,
            throughput: responses.len() as f64 / wall.as_secs_f64().max(1e-6),
            waits: Waits::new(responses.iter().map(|response| response.wait_us)),
            redis_commands: commands.map(|commands| commands as f64 / f64::from(buyers)),
            processes: match processes.len() {
                2.. if mode.takes_lock() => processes.clone(),
                _ => Vec::new(),
            },
            locks: processes.iter().filter_map(|process| process.locks).sum(),
            stall: (stall && mode.takes_lock()).then(|| match frozen.map(|a| &a.outcome) {
                Some(Outcome::Refused(reason)) => Stall::Refused(reason.clone()),
                Some(Outcome::Bought) => Stall::Wrote,
                Some(Outcome::SoldOut) => Stall::NeverWrote("the item was sold out".to_owned()),
                Some(Outcome::Failed(reason)) => Stall::NeverWrote(reason.clone()),
                None => Stall::NeverWrote("its process died".to_owned()),
            }),
        }
    }

    fn is_sound(&self) -> bool {
        self.audit.oversold == 0 && self.audit.lost == 0
    }

    /// Whether the mode is expected to oversell or lose orders. Nothing is safe without mutual
    /// exclusion, and a lock without fencing is not safe once its lease has expired.
    fn damage_is_expected(&self) -> bool {
        self.mode == Mode::Naive || (self.mode == Mode::Lock && self.stall.is_some())
    }

    /// The buyers' errors with their counts, most frequent first. Omits the refusal that `--stall`
    /// provokes.
    fn unexpected_errors(&self) -> Vec<(&str, usize)> {
        let expected = |reason: &str| {
            usize::from(matches!(&self.stall, Some(Stall::Refused(refusal)) if refusal == reason))
        };
        let mut reasons: Vec<_> = self
            .reasons
            .iter()
            .map(|(reason, times)| (reason.as_str(), times - expected(reason)))
            .filter(|(_, times)| *times > 0)
            .collect();
        reasons.sort_by_key(|(_, times)| Reverse(*times));
        reasons
    }

    /// Describes how many buyers were not served, and the most frequent error.
    fn unserved_summary(&self) -> Option<String> {
        let reasons = self.unexpected_errors();
        let (reason, times) = *reasons.first()?;
        let all: usize = reasons.iter().map(|(_, times)| times).sum();
        let mostly = if times < all { format!("{times} of them: ") } else { String::new() };
        Some(format!(
            "{all} of {} buyers in {} were not served ({mostly}{reason})",
            self.buyers,
            self.mode.name()
        ))
    }

    /// The stall's outcome in the JSON output.
    fn stall_outcome(&self) -> Option<&'static str> {
        Some(match self.stall.as_ref()? {
            Stall::Refused(_) => "refused",
            Stall::Wrote if self.mode == Mode::Lock && !self.is_sound() => "damage",
            Stall::Wrote => "not refused",
            Stall::NeverWrote(_) => "not tried",
        })
    }

    /// Describes the guarantee that this mode broke, if any.
    fn failure(&self) -> Option<String> {
        let name = self.mode.name();
        if !self.is_sound() && !self.damage_is_expected() {
            let Audit { oversold, lost, .. } = self.audit;
            return Some(format!("{name} oversold {oversold} and lost {lost}"));
        }
        match &self.stall {
            Some(Stall::Wrote) if self.mode.is_fenced() => {
                Some(format!("{name} accepted the stale write"))
            }
            Some(Stall::NeverWrote(reason)) if self.mode.is_fenced() => {
                Some(format!("{name} was not tested: the frozen buyer wrote nothing ({reason})"))
            }
            _ => None,
        }
    }

    /// Short remarks on the cost of locking.
    #[must_use]
    pub fn remarks(&self) -> Vec<String> {
        if !self.mode.takes_lock() {
            return Vec::new();
        }
        let local = self.locks.local_share().map(|share| format!("local {}", percent(share)));
        let redis = self.redis_commands.map(|number| format!("Redis/buyer {number:.2}"));
        let group = self.locks.buyers_per_group().map(|size| format!("buyers/group {size:.0}"));
        redis.into_iter().chain(local).chain(group).collect()
    }

    fn note_on_groups(&self) -> Option<String> {
        let size = self.locks.buyers_per_group()?;
        Some(format!(
            "{}: the mean group size is {size:.1}; the think time is spent once per group, like a \
             database round trip",
            self.mode.name()
        ))
    }

    fn note(&self) -> Option<String> {
        let name = self.mode.name();
        let text = match (&self.stall, self.mode) {
            (Some(Stall::Wrote), Mode::Lock) if !self.is_sound() => format!(
                "{name}: one buyer paused until its lease had expired and then overwrote other \
                 sales; this damage is expected, because a lock alone cannot prevent it"
            ),
            (Some(Stall::NeverWrote(reason)), Mode::Lock) => format!(
                "{name}: the buyer that should outlive its lease wrote nothing \
                 ({reason}), so this run shows no damage"
            ),
            (Some(Stall::Refused(_)), _) => format!(
                "{name}: one buyer paused until its lease had expired, and its late write was \
                 refused"
            ),
            (_, Mode::Naive) if self.is_sound() => {
                format!(
                    "{name}: nothing was oversold this time, so this run proves little; raise --think"
                )
            }
            (_, Mode::Naive) => format!(
                "{name}: {} of {} orders did not reduce the stock; without a lock, buyers overwrite \
                 each other's updates",
                self.audit.oversold, self.audit.sold
            ),
            (_, Mode::Atomic) => format!(
                "{name}: a purchase that is one update of one document needs no lock; a purchase \
                 of several steps does"
            ),
            _ => return None,
        };
        Some(text)
    }
}

/// The results of all modes.
#[derive(Debug, Clone)]
pub struct Report {
    /// In the order in which they ran.
    pub modes: Vec<ModeReport>,
}

/// A mode in the JSON output.
#[derive(Serialize)]
struct JsonMode<'a> {
    mode: Mode,
    sold: i64,
    left: i64,
    oversold: i64,
    turned_away: usize,
    errors: usize,
    wall_ms: f64,
    throughput: f64,
    p50_ms: f64,
    p95_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    redis_commands_per_purchase: Option<f64>,
    lost: i64,
    stall: Option<&'static str>,
    reasons: &'a BTreeMap<String, usize>,
    local_hand_over_share: Option<f64>,
    processes: Option<Vec<JsonProcess>>,
    buyers_per_group: Option<f64>,
}

/// One of the processes in the JSON output.
#[derive(Serialize)]
struct JsonProcess {
    buyers: u32,
    bought: u64,
    acquired: Option<u64>,
    handed_over: Option<u64>,
}

impl From<&Process> for JsonProcess {
    fn from(process: &Process) -> Self {
        let Process { buyers, bought, locks } = *process;
        let (acquired, handed_over) =
            (locks.map(|locks| locks.acquired), locks.map(|locks| locks.handed_over));
        Self { buyers, bought, acquired, handed_over }
    }
}

#[derive(Serialize)]
struct JsonReport<'a> {
    modes: Vec<JsonMode<'a>>,
    ok: bool,
}

impl Report {
    /// Whether every mode kept its guarantees.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.modes.iter().all(|mode| mode.failure().is_none())
    }

    /// Formats the report as one JSON object.
    ///
    /// # Errors
    /// None in practice. The result is that of serde_json.
    pub fn json(&self) -> serde_json::Result<String> {
        let modes = self.modes.iter().map(|mode| JsonMode {
            mode: mode.mode,
            sold: mode.audit.sold,
            left: mode.audit.left,
            oversold: mode.audit.oversold,
            turned_away: mode.turned_away,
            errors: mode.errors,
            wall_ms: rounded(mode.wall.as_secs_f64() * 1e3),
            throughput: rounded(mode.throughput),
            p50_ms: ms(mode.waits.quantile_us(0.50)),
            p95_ms: ms(mode.waits.quantile_us(0.95)),
            p99_ms: ms(mode.waits.quantile_us(0.99)),
            max_ms: ms(mode.waits.max_us()),
            redis_commands_per_purchase: mode.redis_commands.map(rounded),
            lost: mode.audit.lost,
            stall: mode.stall_outcome(),
            reasons: &mode.reasons,
            local_hand_over_share: mode.locks.local_share().map(rounded),
            processes: (!mode.processes.is_empty())
                .then(|| mode.processes.iter().map(JsonProcess::from).collect()),
            buyers_per_group: mode.locks.buyers_per_group().map(rounded),
        });
        serde_json::to_string(&JsonReport { modes: modes.collect(), ok: self.is_ok() })
    }

    /// A histogram of the waits for each mode.
    #[must_use]
    pub fn histograms(&self) -> String {
        let modes = self.modes.iter().filter(|mode| !mode.waits.is_empty());
        modes
            .map(|mode| format!("\nWaits of {}\n{}", mode.mode.name(), mode.waits.bars()))
            .collect()
    }

    /// The table, remarks and verdict.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = self.table() + &self.shares() + "\n";
        for mode in &self.modes {
            for note in mode.note().into_iter().chain(mode.note_on_groups()) {
                text += &format!("{note}.\n");
            }
            let (name, reasons) = (mode.mode.name(), mode.unexpected_errors());
            let (shown, others) = reasons.split_at(reasons.len().min(REASONS_SHOWN));
            for (reason, times) in shown {
                text += &format!("{name}: {times} x {reason}.\n");
            }
            if !others.is_empty() {
                let buyers: usize = others.iter().map(|(_, times)| times).sum();
                text +=
                    &format!("{name}: and {buyers} others, for {} more reasons.\n", others.len());
            }
        }
        text + &self.verdict() + "\n"
    }

    fn table(&self) -> String {
        let head = [
            "mode",
            "sold",
            "left",
            "oversold",
            "lost",
            "turned away",
            "errors",
            "wall",
            "buyers/s",
            "p50",
            "p99",
            "Redis/buyer",
            "local",
        ];
        let mut rows = vec![head.map(str::to_owned)];
        rows.extend(self.modes.iter().map(|mode| {
            let mark = if mode.damage_is_expected() && !mode.is_sound() { " *" } else { "" };
            let quantile = |quantile| human(mode.waits.quantile_us(quantile));
            [
                format!("{}{mark}", mode.mode.name()),
                mode.audit.sold.to_string(),
                mode.audit.left.to_string(),
                mode.audit.oversold.to_string(),
                mode.audit.lost.to_string(),
                mode.turned_away.to_string(),
                mode.errors.to_string(),
                human(mode.wall.as_micros().try_into().unwrap_or(u64::MAX)),
                format!("{:.0}", mode.throughput),
                quantile(0.50),
                quantile(0.99),
                or_dash(mode.redis_commands.map(|number| format!("{number:.2}"))),
                or_dash(mode.locks.local_share().map(percent)),
            ]
        }));
        let mut text = aligned(&rows);
        if self.modes.iter().any(|mode| mode.damage_is_expected() && !mode.is_sound()) {
            text += "* expected: nothing in this mode prevents it\n";
        }
        text
    }

    /// The table of each process's share of the sales and of the lock acquisitions.
    fn shares(&self) -> String {
        let head =
            ["mode", "process", "buyers", "bought", "share", "locks", "handed over", "local"];
        let mut rows = vec![head.map(str::to_owned)];
        for mode in &self.modes {
            let bought = mode.processes.iter().map(|process| process.bought).sum();
            rows.extend(mode.processes.iter().zip(1..).map(|(process, number)| {
                let locks = process.locks;
                [
                    mode.mode.name().to_owned(),
                    number.to_string(),
                    process.buyers.to_string(),
                    process.bought.to_string(),
                    or_dash(share(process.bought, bought).map(percent)),
                    or_dash(locks.map(|locks| locks.acquired.to_string())),
                    or_dash(locks.map(|locks| locks.handed_over.to_string())),
                    or_dash(locks.and_then(LockCounts::local_share).map(percent)),
                ]
            }));
        }
        if rows.len() == 1 { String::new() } else { format!("\n{}", aligned(&rows)) }
    }

    fn verdict(&self) -> String {
        let failures: Vec<_> = self.modes.iter().filter_map(ModeReport::failure).collect();
        let unserved: Vec<_> = self.modes.iter().filter_map(ModeReport::unserved_summary).collect();
        if !failures.is_empty() {
            return format!("FAILED: {}.", [failures, unserved].concat().join("; "));
        }
        if !unserved.is_empty() {
            return format!("INCOMPLETE: {}; {}.", unserved.join("; "), self.findings());
        }
        format!("OK: {}.", self.findings())
    }

    /// Summarizes the audits of a run in which no mode failed.
    fn findings(&self) -> String {
        let names = |sound: bool| {
            let names: Vec<_> = self
                .modes
                .iter()
                .filter(|mode| mode.is_sound() == sound)
                .map(|mode| mode.mode.name())
                .collect();
            names.join(", ")
        };
        let (sound, unsound) = (names(true), names(false));
        match (sound.is_empty(), unsound.is_empty()) {
            (false, true) => format!("an order for every unit sold in {sound}"),
            (true, _) => format!("orders and stock disagree in {unsound}, as expected"),
            (false, false) => format!(
                "an order for every unit sold in {sound}; orders and stock disagree in {unsound}, \
                 as expected"
            ),
        }
    }
}

/// Formats a table with columns as wide as their widest cell. Names are aligned left, and numbers
/// right.
fn aligned<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| {
        rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default()
    };
    let widths: [usize; N] = std::array::from_fn(width);
    let mut text = String::new();
    for row in rows {
        let cells: Vec<_> = row
            .iter()
            .zip(widths)
            .enumerate()
            .map(|(column, (cell, width))| match column {
                0 => format!("{cell:<width$}"),
                _ => format!("{cell:>width$}"),
            })
            .collect();
        text += &format!("{}\n", cells.join("  "));
    }
    text
}

fn or_dash(cell: Option<String>) -> String {
    cell.unwrap_or_else(|| "-".to_owned())
}

/// A share as a percentage.
fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

fn ms(us: u64) -> f64 {
    us as f64 / 1e3
}

/// Rounds to three decimals.
fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}
