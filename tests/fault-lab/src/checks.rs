//! What must hold in every history.

use std::{cmp::Reverse, collections::HashMap};

use serde::Serialize;

use crate::{
    clock::millis,
    history::{History, Loss, Section},
    key::{Group, Key},
    schedule::{FURTHEST_JUMP, LEAD_IN, LONG_LEASE, Schedule},
    wire::{Kind, PERMITS},
};

/// How much later than its bound a call may return on a busy machine, beside the time for which its process was
/// not scheduled.
const LATENESS: u64 = millis(1_500);
/// What a fault has left, such as the lease of a process that was killed, is over by then.
const AFTERMATH: u64 = millis(2_000);
/// Nine of ten waiters in other processes begin within this time after the end of a section. A waiter that is not
/// told asks again after up to a second.
const HAND_OVER: u64 = millis(150);
/// Of fewer hand-overs a few late ones are one in ten.
const HAND_OVERS: usize = 40;
/// The throughput after the faults is at least this part of the one before.
const RECOVERED: u64 = 10;
/// In a mixed fleet, each commit has at least this part of the other's sections on the hot keys.
const SHARE: usize = 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Violation {
    pub(crate) rule: Rule,
    pub(crate) at: u64,
    pub(crate) text: String,
    pub(crate) key: Option<Key>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
pub(crate) enum Rule {
    Overlap,
    KeptLockTaken,
    TokenTwice,
    TokenFell,
    FencedUpdateLost,
    UnfencedUpdateLost,
    CallerLate,
    FreeLockMissed,
    SlowHandOvers,
    WrongValue,
    Left,
    Stuck,
    NoRecovery,
    Starved,
}

impl Rule {
    pub(crate) const ALL: [Self; 14] = [
        Self::Overlap,
        Self::KeptLockTaken,
        Self::TokenTwice,
        Self::TokenFell,
        Self::FencedUpdateLost,
        Self::UnfencedUpdateLost,
        Self::CallerLate,
        Self::FreeLockMissed,
        Self::SlowHandOvers,
        Self::WrongValue,
        Self::Left,
        Self::Stuck,
        Self::NoRecovery,
        Self::Starved,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Overlap => "no overlap inside validity",
            Self::KeptLockTaken => "kept locks stay taken",
            Self::TokenTwice => "tokens are unique",
            Self::TokenFell => "tokens rise",
            Self::FencedUpdateLost => "no fenced update is lost",
            Self::UnfencedUpdateLost => "no update inside validity is lost",
            Self::CallerLate => "no caller past timeout + attempt",
            Self::FreeLockMissed => "no caller waits for a free lock",
            Self::SlowHandOvers => "released locks go to waiters at once",
            Self::WrongValue => "flights return kept values",
            Self::Left => "nothing is left",
            Self::Stuck => "every process ends",
            Self::NoRecovery => "throughput comes back",
            Self::Starved => "both commits make progress",
        }
    }
}

/// The rules about sections, calls and values.
pub(crate) fn check(history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    let sections: Vec<&Section> = history.sections.iter().collect();
    check_sections(history, &sections, &mut found);
    check_updates(history, &mut found);
    check_callers(history, &mut found);
    check_waits(history, &mut found);
    check_hand_overs(history, &mut found);
    check_flights(history, &mut found);
    for (rule, texts) in [(Rule::Left, &history.left), (Rule::Stuck, &history.stuck)] {
        let at = history.ended;
        found.extend(texts.iter().map(|text| Violation {
            rule,
            at,
            text: text.clone(),
            key: None,
        }));
    }
    found.sort_by_key(|violation| violation.at);
    found
}

/// The same for the sections since a time, while more are to come.
pub(crate) fn check_since(history: &History, since: u64) -> Vec<Violation> {
    let mut found = Vec::new();
    // They are about in the order of their begins.
    let sections = history.sections.iter().rev().take_while(|section| section.begin >= since);
    let sections: Vec<_> = sections.filter(|section| section.closed).collect();
    check_sections(history, &sections, &mut found);
    check_updates(history, &mut found);
    found
}

fn check_sections(history: &History, sections: &[&Section], found: &mut Vec<Violation>) {
    let mut by_key: HashMap<Key, Vec<&Section>> = HashMap::new();
    for section in sections {
        by_key.entry(section.key).or_default().push(section);
    }
    for of_key in by_key.values_mut() {
        of_key.sort_by_key(|section| section.begin);
        check_overlaps(history, of_key, found);
        check_tokens(history, of_key, found);
        check_kept(history, of_key, found);
    }
}

/// While no fault is there, no section begins in the time for which the lock is held at least.
fn check_kept(history: &History, of_key: &[&Section], found: &mut Vec<Violation>) {
    for pair in of_key.windows(2) {
        let [earlier, section] = pair else { continue };
        if earlier.kept_until <= section.begin || earlier.end.is_none() || earlier.lost {
            continue;
        }
        let disturbed = history
            .faults
            .iter()
            .any(|span| span.from < section.begin && earlier.called < span.until + AFTERMATH);
        if !disturbed {
            let text = format!(
                "{} us too early: {} and {}",
                (earlier.kept_until - section.begin) / 1_000,
                describe(history, earlier),
                describe(history, section)
            );
            let (rule, key) = (Rule::KeptLockTaken, Some(section.key));
            found.push(Violation { rule, at: section.begin, text, key });
        }
    }
}

fn check_overlaps(history: &History, of_key: &[&Section], found: &mut Vec<Violation>) {
    let mut active: Vec<&Section> = Vec::new();
    for section in of_key {
        if section.relies_until() <= section.begin {
            continue;
        }
        active.retain(|earlier| earlier.relies_until() > section.begin);
        // Readers may overlap, and so may the holders of the permits. Of these, the one that ends first is in excess.
        let (mut alike, mut others): (Vec<_>, Vec<_>) = active
            .iter()
            .copied()
            .partition(|earlier| section.kind.is_shared() && earlier.kind == section.kind);
        if section.kind == Kind::Permit {
            alike.sort_by_key(|earlier| Reverse(earlier.relies_until()));
            others.extend(alike.get(PERMITS - 1));
        }
        // Any of the holders may have the lease that was lost with the server's data.
        let longest = alike.iter().map(|earlier| earlier.expire).fold(section.expire, u64::max);
        for earlier in others {
            let until = earlier.relies_until().min(section.relies_until());
            let expire = earlier.expire.max(longest);
            if let Some(at) = not_excused(&history.losses, section.begin, until, expire) {
                let text = format!(
                    "{} us at once: {} and {}",
                    (until - at) / 1_000,
                    describe(history, earlier),
                    describe(history, section)
                );
                let key = Some(section.key);
                found.push(Violation { rule: Rule::Overlap, at, text, key });
            }
        }
        active.push(section);
    }
}

/// The first instant from `from` to `until` that lies in the lease of no lost grant. Leases that were granted
/// before a loss are over when a lease has passed since.
fn not_excused(losses: &[Loss], from: u64, until: u64, expire: u64) -> Option<u64> {
    let mut at = from;
    while let Some(loss) = losses.iter().find(|loss| is_excused(loss, at, expire)) {
        at = loss.until + expire + 1;
    }
    (at < until).then_some(at)
}

fn is_excused(loss: &Loss, at: u64, expire: u64) -> bool {
    loss.from <= at && at <= loss.until.saturating_add(expire)
}

fn check_tokens(history: &History, of_key: &[&Section], found: &mut Vec<Violation>) {
    let mut violation = |rule, earlier: &Section, section: &Section| {
        let text = format!("{} before {}", describe(history, earlier), describe(history, section));
        found.push(Violation { rule, at: section.begin, text, key: Some(section.key) });
    };
    let mut greatest: Option<(i64, &Section)> = None;
    for section in of_key {
        let Some(token) = section.token else { continue };
        // A process that was stopped before it could begin may come with an old token.
        if section.valid_until <= section.begin {
            continue;
        }
        if let Some((last, earlier)) = greatest
            && token < last
        {
            let expire = earlier.expire.max(section.expire);
            let excused = history.losses.iter().any(|loss| {
                is_excused(loss, section.begin, expire)
                    || clock_is_behind(history, loss, earlier, section)
            });
            if !excused {
                violation(Rule::TokenFell, earlier, section);
            }
        }
        if greatest.is_none_or(|(last, _)| last < token) {
            greatest = Some((token, section));
        }
    }
    let mut with_tokens: Vec<_> = of_key.iter().filter(|section| section.token.is_some()).collect();
    with_tokens.sort_by_key(|section| section.token);
    for pair in with_tokens.windows(2) {
        let [earlier, section] = pair else { continue };
        let behind =
            history.losses.iter().any(|loss| clock_is_behind(history, loss, earlier, section));
        if earlier.token == section.token && !behind {
            violation(Rule::TokenTwice, earlier, section);
        }
    }
}

/// After a loss of data the numbers go on from the server's wall clock, which may have been set back.
fn clock_is_behind(history: &History, loss: &Loss, earlier: &Section, section: &Section) -> bool {
    let wall = i64::try_from(section.begin / 1_000).unwrap_or(i64::MAX) + history.wall;
    let between = earlier.called <= loss.until && loss.from <= section.begin;
    between && earlier.token.is_some_and(|token| token > wall - FURTHEST_JUMP * 1_000)
}

fn check_updates(history: &History, found: &mut Vec<Violation>) {
    for lost in &history.lost_updates {
        let (writer, other) = (&history.sections[lost.writer], &history.sections[lost.overwritten]);
        if !(writer.closed && other.closed) {
            continue;
        }
        // A write that was on its way when its section was cancelled may be as late as the next section.
        let apart = other.end.is_some_and(|end| end <= writer.begin)
            || writer.end.is_some_and(|end| end <= other.begin);
        let expire = writer.expire.max(other.expire);
        // The later section may go on for long, and write then: what counts is when it began.
        let both = writer.begin.max(other.begin);
        let excused = apart || history.losses.iter().any(|loss| is_excused(loss, both, expire));
        if !lost.fenced && excused {
            continue;
        }
        let rule = if lost.fenced { Rule::FencedUpdateLost } else { Rule::UnfencedUpdateLost };
        let text = format!("{} overwrote {}", describe(history, writer), describe(history, other));
        found.push(Violation { rule, at: lost.at, text, key: Some(writer.key) });
    }
}

fn check_callers(history: &History, found: &mut Vec<Violation>) {
    let granted = history.sections.iter().map(|section| {
        (section.process, section.key, section.called, section.begin, section.bound)
    });
    let refused = history.refused.iter().map(|refused| {
        (refused.process, refused.key, refused.called, refused.returned, refused.bound)
    });
    for (process, key, called, returned, bound) in granted.chain(refused) {
        if bound == 0 || returned <= bound + LATENESS {
            continue;
        }
        let lag = lag(history.lags.get(&process).into_iter().flatten(), called, returned);
        if returned > bound + LATENESS + lag {
            let text = format!(
                "process {process}: a call for {key} was to return within {} ms, and took {} ms",
                (bound - called) / 1_000_000,
                (returned - called) / 1_000_000
            );
            let (rule, key) = (Rule::CallerLate, Some(key));
            found.push(Violation { rule, at: returned, text, key });
        }
    }
}

/// For how long a process was not scheduled in this time.
fn lag<'a>(lags: impl Iterator<Item = &'a (u64, u64)>, from: u64, until: u64) -> u64 {
    lags.map(|(begin, end)| (*end).min(until).saturating_sub((*begin).max(from))).sum()
}

/// While no fault is there, a caller waits for sections alone: no wake-up may be lost.
fn check_waits(history: &History, found: &mut Vec<Violation>) {
    let mut of_keys: HashMap<Key, Vec<&Section>> = HashMap::new();
    for section in &history.sections {
        of_keys.entry(section.key).or_default().push(section);
    }
    of_keys.values_mut().for_each(|of_key| of_key.sort_by_key(|section| section.begin));
    let granted = history.sections.iter().filter(|section| section.bound > 0);
    let granted =
        granted.map(|section| (section.process, section.key, section.called, section.begin));
    let refused = history.refused.iter().filter(|refused| refused.reason == "contended");
    let refused =
        refused.map(|refused| (refused.process, refused.key, refused.called, refused.returned));
    for (process, key, called, returned) in granted.chain(refused) {
        // A process that was killed may have left a lease of a minute, of which nothing is known here. One lock of a
        // pair is taken while its caller waits for the other.
        if returned <= called + LATENESS || matches!(key.group, Group::Long | Group::Pair) {
            continue;
        }
        let of_key = of_keys.get(&key).map_or(&[][..], Vec::as_slice);
        // No lease is longer.
        let first = of_key.partition_point(|section| section.begin + millis(LONG_LEASE) < called);
        let sections = of_key[first..].iter().map(|section| (section.begin, section.gone_by()));
        let mut free = called;
        for (until, gone_by) in
            sections.take_while(|(begin, _)| *begin < returned).chain([(returned, 0)])
        {
            if is_missed(history, free, until) {
                let text = format!(
                    "process {process}: a call for {key} waited {} ms, and {} ms of them for a free lock",
                    (returned - called) / 1_000_000,
                    (until - free) / 1_000_000
                );
                found.push(Violation {
                    rule: Rule::FreeLockMissed,
                    at: until,
                    text,
                    key: Some(key),
                });
                break;
            }
            free = free.max(gone_by);
        }
    }
}

/// Whether a caller waited from `free` to `until` for no reason.
fn is_missed(history: &History, free: u64, until: u64) -> bool {
    if until <= free + LATENESS {
        return false;
    }
    let faults = history.faults.iter().filter(|span| span.from < until);
    let calm = faults.map(|span| span.until + AFTERMATH).max().unwrap_or(0).max(free);
    until > calm + LATENESS + lag(history.lags.values().flatten(), calm, until)
}

/// The usual hand-over is by a push. Timers mend one that is lost, so a single hand-over shows nothing.
fn check_hand_overs(history: &History, found: &mut Vec<Violation>) {
    let HandOvers { count, most } = hand_overs(history);
    if count >= HAND_OVERS && most > HAND_OVER {
        let text = format!(
            "one in ten of {count} hand-overs between processes took {} ms or more",
            most / 1_000_000
        );
        found.push(Violation { rule: Rule::SlowHandOvers, at: history.ended, text, key: None });
    }
}

/// Hand-overs between processes without a fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HandOvers {
    pub(crate) count: usize,
    /// Nine of ten take no longer.
    pub(crate) most: u64,
}

pub(crate) fn hand_overs(history: &History) -> HandOvers {
    let mut last: HashMap<Key, &Section> = HashMap::new();
    let mut sections: Vec<_> =
        history.sections.iter().filter(|section| section.key.group == Group::Slow).collect();
    sections.sort_by_key(|section| section.begin);
    let mut times = Vec::new();
    for section in sections {
        let Some(earlier) = last.insert(section.key, section) else { continue };
        let Some(end) = earlier.end.filter(|_| !earlier.lost && !earlier.kind.is_shared()) else {
            continue;
        };
        let waited = section.called < end && end <= section.begin;
        let disturbed = history
            .faults
            .iter()
            .any(|span| span.from < section.begin && end < span.until + AFTERMATH);
        if waited && !disturbed && earlier.process != section.process {
            times.push(section.begin - end);
        }
    }
    times.sort_unstable();
    HandOvers { count: times.len(), most: times.get(times.len() * 9 / 10).copied().unwrap_or(0) }
}

fn check_flights(history: &History, found: &mut Vec<Violation>) {
    // A record ends by the server's clock, which may jump to and fro.
    let allowance = millis(2 * FURTHEST_JUMP.unsigned_abs() + 2_000);
    for landed in &history.landed {
        let value = landed.value;
        let known = crate::wire::Value { computed: 0, ttl: 0, ..value };
        let problem = if value.key != landed.key {
            "the value of another key"
        } else if !history.computed.contains(&known) {
            "a value that was not computed"
        } else if landed.called > value.computed + value.ttl + allowance {
            "a value whose time was over"
        } else {
            continue;
        };
        let text =
            format!("process {} got for {} {problem}: {value:?}", landed.process, landed.key);
        let (rule, key) = (Rule::WrongValue, Some(landed.key));
        found.push(Violation { rule, at: landed.called, text, key });
    }
}

/// Whether the sections come as fast as before the faults, from a second after the last one on.
pub(crate) fn check_recovery(history: &History, lockers: u16) -> Vec<Violation> {
    let Some(last) = history.faults.iter().map(|span| span.until).max() else { return Vec::new() };
    let begun = |from: u64, until: u64, process: Option<u16>| {
        let begun = history.sections.iter().filter(|section| {
            (from..until).contains(&section.begin)
                && process.is_none_or(|process| process == section.process)
        });
        begun.count() as u64
    };
    let second = millis(1_000);
    let lead_in = history.began + millis(LEAD_IN);
    let before = begun(lead_in - second, lead_in, None);
    let after = begun(last + second, last + 4 * second, None) / 3;
    let mut found = Vec::new();
    let mut violation = |text| {
        found.push(Violation { rule: Rule::NoRecovery, at: last + second, text, key: None });
    };
    if before == 0 || after * RECOVERED < before {
        violation(format!("{before} sections a second before the faults, {after} after them"));
    }
    for process in 0..lockers {
        if begun(last + second, last + 4 * second, Some(process)) == 0 {
            violation(format!("process {process} began no section after the faults"));
        }
    }
    found
}

/// The sections on the hot keys of today's workers, and of those of the other commit.
pub(crate) fn shares(history: &History, schedule: &Schedule) -> [usize; 2] {
    let mut shares = [0; 2];
    for section in &history.sections {
        if section.key.group == Group::Hot && section.process < schedule.work.processes {
            shares[usize::from(schedule.runs_other_commit(section.process))] += 1;
        }
    }
    shares
}

/// Whether the workers of both commits get the locks that all of them want.
pub(crate) fn check_shares(history: &History, schedule: &Schedule) -> Option<Violation> {
    let commit = schedule.beside.as_ref()?;
    let [today, other] = shares(history, schedule);
    let text = format!(
        "on the hot keys, today's workers had {today} sections, and those of {commit} had {other}"
    );
    let is_starved = today.min(other) * SHARE <= today.max(other);
    is_starved.then_some(Violation { rule: Rule::Starved, at: history.ended, text, key: None })
}

pub(crate) fn describe(history: &History, section: &Section) -> String {
    let ms = |time: u64| time.saturating_sub(history.began) as f64 / 1e6;
    let token = section.token.map_or("no token".to_owned(), |token| format!("token {token}"));
    let end = section.end.map_or("no end".to_owned(), |end| format!("ended {:.3}", ms(end)));
    format!(
        "[{} {:?} process {}.{}, {token}: called {:.3}, began {:.3}, valid until {:.3}, {end}{}]",
        section.key,
        section.kind,
        section.process,
        section.incarnation,
        ms(section.called),
        ms(section.begin),
        ms(section.valid_until),
        if section.lost { ", lost" } else { "" },
    )
}

#[cfg(test)]
mod tests;
