//! The rules about progress: no caller hangs, and throughput recovers.

use super::rule::{Rule, Violation};
use crate::{
    clock::millis,
    history::{History, Refused, Section},
    key::{Group, Key},
    schedule::{LEAD_IN, Schedule},
    wire::{Ending, FleetCall, Kind},
};

/// How late a call may return on a busy machine, in addition to the time for which its process was
/// not scheduled.
pub(super) const LATENESS: u64 = millis(1_500);
/// The throughput after the faults may be lower than before by at most this factor.
const RECOVERED: u64 = 10;
/// In a mixed fleet, the two commits' section counts on the hot keys must differ by less than this
/// factor.
const SHARE: usize = 20;

/// A call that has acquired its lock or was refused.
struct Call {
    process: u16,
    key: Key,
    called: u64,
    returned: u64,
    bound: u64,
    is_fleet: bool,
}

impl Call {
    fn granted(section: &Section) -> Self {
        Self {
            process: section.process,
            key: section.key,
            called: section.called,
            returned: section.begin,
            bound: section.bound,
            is_fleet: section.kind == Kind::Fleet,
        }
    }

    fn refused(refused: &Refused) -> Self {
        let Refused { process, key, called, returned, bound, .. } = *refused;
        Self { process, key, called, returned, bound, is_fleet: false }
    }

    fn refused_in_fleet(call: &FleetCall) -> Option<Self> {
        let Ending::Refused { bound, .. } = call.ending else { return None };
        let FleetCall { key, called, returned, .. } = *call;
        let process = call.items.first()?.process;
        Some(Self { process, key, called, returned, bound, is_fleet: true })
    }
}

pub(super) fn check_callers(history: &History, found: &mut Vec<Violation>) {
    let granted = history.sections.iter().map(Call::granted);
    let refused = history.refused.iter().map(Call::refused);
    let refused_in_fleet = history.fleet_calls.iter().filter_map(Call::refused_in_fleet);
    let calls = granted.chain(refused).chain(refused_in_fleet);

    for Call { process, key, called, returned, bound, is_fleet } in calls {
        // A call that was posted to a group waits for its leader, which any fault may delay.
        if bound == 0
            || returned <= bound + LATENESS
            || is_fleet && !history.is_quiet(called, returned)
        {
            continue;
        }

        let lags = history.lags.iter().filter(|(other, _)| is_fleet || **other == process);
        let lag = lag(lags.flat_map(|(_, lags)| lags), called, returned);

        if returned > bound + LATENESS + lag {
            let text = format!(
                "process {process}: a call for {key} should have returned within {} ms, but took {} ms",
                (bound - called) / 1_000_000,
                (returned - called) / 1_000_000
            );
            found.push(Violation { rule: Rule::CallerLate, at: returned, text, key: Some(key) });
        }
    }
}

/// How long a process was not scheduled between `from` and `until`.
pub(super) fn lag<'a>(lags: impl Iterator<Item = &'a (u64, u64)>, from: u64, until: u64) -> u64 {
    lags.map(|(begin, end)| (*end).min(until).saturating_sub((*begin).max(from))).sum()
}

/// Checks that throughput has recovered, measured from one second after the last fault.
pub(crate) fn check_recovery(history: &History, lockers: u16) -> Vec<Violation> {
    let Some(last) = history.faults.iter().map(|span| span.until).max() else { return Vec::new() };

    let begun = |from: u64, until: u64, process: Option<u16>| {
        let begun = history.sections.iter().filter(|section| {
            // The steady callers would hide that all others are stuck.
            !section.key.group.is_steady()
                && (from..until).contains(&section.begin)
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

/// Counts the sections on the hot keys: first those of the current workers, then those of the other
/// commit.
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
