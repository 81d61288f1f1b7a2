//! Whether a run has put each rule to the test.
//!
//! A sample is an event at which a faulty library would have violated the rule. A run without
//! violations says nothing about a rule that has no samples.

use serde::Serialize;

use super::{
    availability::{calm_refusals, calm_sections},
    fleet::{remote_results, spanning_groups},
    invalidation::calls_after_invalidations,
    liveness::shares,
    rule::Rule,
    safety::is_excused,
    topology::undisturbed_tries,
};
use crate::{
    clock::millis,
    history::{History, Section},
    key::Group,
    schedule::{FURTHEST_JUMP, Fault, LONG_LEASE, Schedule},
    wire::{Abandoned, Ending},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Coverage {
    pub(crate) rule: Rule,
    pub(crate) samples: usize,
    pub(crate) status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Status {
    Checked,
    /// There were no samples.
    NotChecked,
    /// No run with this store and these processes has a sample.
    NotApplicable,
}

/// The properties of a run that its history does not contain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run<'a> {
    pub(crate) schedule: &'a Schedule,
    /// The store is in the memory of the only worker.
    pub(crate) in_process: bool,
    /// The store supports topology changes.
    pub(crate) changes_topology: bool,
    /// No violation has ended the run early.
    pub(crate) is_complete: bool,
}

pub(crate) fn coverage(history: &History, run: Run<'_>) -> Vec<Coverage> {
    let successions = history.successions();
    let of_rule = |rule| {
        let samples = samples(rule, history, &successions, run);

        let is_void =
            history.is_quorum && matches!(rule, Rule::TicketLeft | Rule::InvalidatedValue);
        // In memory and on a quorum, the calls of a fleet form groups only within their process.
        let is_local = (history.is_quorum || run.in_process)
            && matches!(rule, Rule::ItemRanTwice | Rule::RefusedItemRan | Rule::WrongFleetResults);

        let status = if is_void || is_local {
            Status::NotApplicable
        } else if samples > 0 {
            Status::Checked
        } else if applies(rule, run) {
            Status::NotChecked
        } else {
            Status::NotApplicable
        };

        Coverage { rule, samples, status }
    };

    Rule::ALL.map(of_rule).to_vec()
}

fn applies(rule: Rule, run: Run<'_>) -> bool {
    match rule {
        // In memory, `into_ticket` completes in its first poll.
        Rule::TicketLeft => !run.in_process,
        Rule::Starved => run.schedule.beside.is_some(),
        Rule::RecordOnStranger | Rule::FirstTryFailed => run.changes_topology,
        _ => true,
    }
}

fn samples(rule: Rule, history: &History, successions: &[[&Section; 2]], run: Run<'_>) -> usize {
    let pairs = |is_sample: &dyn Fn(&Section, &Section) -> bool| {
        successions.iter().filter(|[earlier, next]| is_sample(earlier, next)).count()
    };
    let sections = |is_sample: &dyn Fn(&Section) -> bool| {
        history.sections.iter().filter(|section| is_sample(section)).count()
    };
    let counts = |section: &Section| {
        !history.losses.iter().any(|loss| is_excused(loss, section.begin, section.expire))
    };
    let have_tokens = |one: &Section, other: &Section| one.token.and(other.token).is_some();

    match rule {
        Rule::Overlap => pairs(&|earlier, next| has_waited(earlier, next) && counts(next)),
        Rule::EscapedBodyRan => history.escapes.len(),
        Rule::UnfencedUpdateLost => pairs(&|earlier, next| {
            let both_write = !earlier.kind.is_shared() && !next.kind.is_shared();
            both_write && has_waited(earlier, next) && counts(next)
        }),
        Rule::KeptLockTaken => pairs(&|earlier, next| {
            let ends_early = earlier.end.is_some_and(|end| end < earlier.kept_until);
            let is_wanted = next.called < earlier.kept_until;
            ends_early && is_wanted && !earlier.lost && history.is_quiet(earlier.called, next.begin)
        }),
        Rule::TokenTwice | Rule::FencedUpdateLost => pairs(&have_tokens),
        Rule::TokenFell => pairs(&|earlier, next| have_tokens(earlier, next) && counts(next)),
        Rule::CallerLate => {
            let refused = history.refused.iter().filter(|refused| refused.bound > 0);
            refused.count() + sections(&|section| section.bound > 0)
        }
        Rule::RefusedFreeLock => {
            let is_calm = |section: &Section| history.is_quiet(section.called, section.begin);
            calm_refusals(history).count()
                + sections(&|section| section.key.group.is_always_free() && is_calm(section))
        }
        Rule::LeaseLost => calm_sections(history).count(),
        Rule::InvalidatedValue => calls_after_invalidations(history).count(),
        Rule::ItemMishandled => history.combined.len(),
        Rule::ItemRanTwice => spanning_groups(history),
        Rule::RefusedItemRan => {
            let endings = history.fleet_calls.iter().map(|call| &call.ending);
            endings
                .filter(|ending| matches!(ending, Ending::Refused { had_timeout: true, .. }))
                .count()
        }
        Rule::WrongFleetResults => remote_results(history),
        Rule::RecordOnStranger => {
            history.strangers.iter().filter(|stranger| stranger.connections > 0).count()
        }
        Rule::FirstTryFailed => undisturbed_tries(history).count(),
        // A loss of data takes the earlier records with it.
        Rule::Left => {
            let since = history.last_loss();
            sections(&|section| section.called > since)
        }
        Rule::TicketLeft => {
            history.abandoned.iter().filter(|ticket| would_be_left(history, ticket)).count()
        }
        Rule::Stuck if run.in_process => 1,
        Rule::Stuck => usize::from(run.schedule.work.processes),
        Rule::NoRecovery => usize::from(run.is_complete && !history.faults.is_empty()),
        Rule::Starved if run.is_complete && run.schedule.beside.is_some() => {
            shares(history, run.schedule).iter().sum()
        }
        Rule::Starved => 0,
    }
}

/// Whether the next section was requested while the earlier one excluded it.
fn has_waited(earlier: &Section, next: &Section) -> bool {
    let may_overlap = earlier.kind == next.kind && next.kind.is_shared();
    !may_overlap && next.called < earlier.relies_until()
}

/// Whether the ticket's record, if it stayed, would be found at the end of the run with no excuse.
fn would_be_left(history: &History, ticket: &Abandoned) -> bool {
    let Abandoned { key, process, called } = *ticket;
    let mut kills = history.faults.iter().filter(|span| span.fault == Fault::Kill { process });

    key.group == Group::Long
        && called + millis(LONG_LEASE) > history.ended
        && called > history.last_loss() + millis(FURTHEST_JUMP.unsigned_abs() + 1_000)
        && kills.all(|kill| kill.until < called)
}
