//! The rules about what must never happen: overlaps, wrong tokens, lost updates and wrong results.

use std::{cmp::Reverse, collections::HashMap};

use super::rule::{Rule, Violation, describe};
use crate::{
    history::{History, Loss, Section},
    key::Key,
    schedule::FURTHEST_JUMP,
    wire::{CombinedCall, Escape, Kind, Mishandling},
};

pub(super) fn check_sections(history: &History, sections: &[&Section], found: &mut Vec<Violation>) {
    let mut by_key: HashMap<Key, Vec<&Section>> = HashMap::new();
    for section in sections {
        by_key.entry(section.key).or_default().push(section);
    }

    for of_key in by_key.values_mut() {
        of_key.sort_by_key(|section| section.begin);
        check_overlaps(history, of_key, found);
        check_tokens_rise(history, of_key, found);
        check_tokens_unique(history, of_key, found);
        check_kept(history, of_key, found);
    }
}

/// Checks that, without a fault, no section begins during an earlier section's `hold_at_least`.
fn check_kept(history: &History, of_key: &[&Section], found: &mut Vec<Violation>) {
    for pair in of_key.windows(2) {
        let [earlier, section] = pair else { continue };
        if earlier.kept_until <= section.begin || earlier.end.is_none() || earlier.lost {
            continue;
        }

        if history.is_quiet(earlier.called, section.begin) {
            let text = format!(
                "a kept lock was acquired {} us too early: {} and {}",
                (earlier.kept_until - section.begin) / 1_000,
                describe(history, earlier),
                describe(history, section)
            );
            let key = Some(section.key);
            found.push(Violation { rule: Rule::KeptLockTaken, at: section.begin, text, key });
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

        // Readers may overlap, and so may the holders of the permits. Of these, the one that ends
        // first is in excess.
        let (mut alike, mut others): (Vec<_>, Vec<_>) = active
            .iter()
            .copied()
            .partition(|earlier| section.kind.is_shared() && earlier.kind == section.kind);
        if section.kind == Kind::Permit {
            alike.sort_by_key(|earlier| Reverse(earlier.relies_until()));
            others.extend(alike.get(section.key.group.permits() - 1));
        }

        // Any of the holders may have the lease that was lost with the server's data.
        let longest = alike.iter().map(|earlier| earlier.expire).fold(section.expire, u64::max);
        for earlier in others {
            let until = earlier.relies_until().min(section.relies_until());
            let expire = earlier.expire.max(longest);
            if let Some(at) = not_excused(&history.losses, section.begin, until, expire) {
                let text = format!(
                    "sections overlapped for {} us: {} and {}",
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

/// The first instant from `from` to `until` that no data loss excuses. Leases granted before a loss
/// have expired one lease length after it.
fn not_excused(losses: &[Loss], from: u64, until: u64, expire: u64) -> Option<u64> {
    let mut at = from;
    while let Some(loss) = losses.iter().find(|loss| is_excused(loss, at, expire)) {
        at = loss.until + expire + 1;
    }
    (at < until).then_some(at)
}

pub(super) fn is_excused(loss: &Loss, at: u64, expire: u64) -> bool {
    loss.from <= at && at <= loss.until.saturating_add(expire)
}

fn check_tokens_rise(history: &History, of_key: &[&Section], found: &mut Vec<Violation>) {
    let mut greatest: Option<(i64, &Section)> = None;
    for section in of_key {
        let Some(token) = section.token else { continue };
        // A process that was stopped before its section began may have an old fencing token.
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
                found.push(token_violation(history, Rule::TokenFell, earlier, section));
            }
        }

        if greatest.is_none_or(|(last, _)| last < token) {
            greatest = Some((token, section));
        }
    }
}

fn check_tokens_unique(history: &History, of_key: &[&Section], found: &mut Vec<Violation>) {
    let mut with_tokens: Vec<_> = of_key.iter().filter(|section| section.token.is_some()).collect();
    with_tokens.sort_by_key(|section| section.token);

    for pair in with_tokens.windows(2) {
        let [earlier, section] = pair else { continue };
        let behind =
            history.losses.iter().any(|loss| clock_is_behind(history, loss, earlier, section));

        if earlier.token == section.token && !behind {
            found.push(token_violation(history, Rule::TokenTwice, earlier, section));
        }
    }
}

fn token_violation(
    history: &History,
    rule: Rule,
    earlier: &Section,
    section: &Section,
) -> Violation {
    let text = format!("{} before {}", describe(history, earlier), describe(history, section));
    Violation { rule, at: section.begin, text, key: Some(section.key) }
}

/// After a data loss, fencing tokens continue from the server's wall clock, which may have been set
/// back.
fn clock_is_behind(history: &History, loss: &Loss, earlier: &Section, section: &Section) -> bool {
    let wall = i64::try_from(section.begin / 1_000).unwrap_or(i64::MAX) + history.wall;
    let between = earlier.called <= loss.until && loss.from <= section.begin;
    between && earlier.token.is_some_and(|token| token > wall - FURTHEST_JUMP * 1_000)
}

pub(super) fn check_updates(history: &History, found: &mut Vec<Violation>) {
    for lost in &history.lost_updates {
        let writer = &history.sections[lost.writer];
        let other = &history.sections[lost.overwritten];
        if !(writer.closed && other.closed) {
            continue;
        }

        // A write that was in flight when its section was cancelled may arrive during the next
        // section.
        let apart = other.end.is_some_and(|end| end <= writer.begin)
            || writer.end.is_some_and(|end| end <= other.begin);
        let expire = writer.expire.max(other.expire);
        // The later section may run for a long time before it writes, so its start time is what
        // counts.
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

pub(super) fn check_combined_calls(history: &History, found: &mut Vec<Violation>) {
    for &CombinedCall { key, at, mishandling } in &history.combined {
        let text = match mishandling {
            None => continue,
            Some(Mishandling::WrongResults) => {
                format!("{key}: a call got the results of other items")
            }
            Some(Mishandling::RefusedButProcessed) => {
                format!("{key}: a body processed an item of a call that was refused")
            }
        };
        found.push(Violation { rule: Rule::ItemMishandled, at, text, key: Some(key) });
    }
}

pub(super) fn check_escapes(history: &History, found: &mut Vec<Violation>) {
    let late = history.escapes.iter().filter(|escape| escape.ran_late);
    for Escape { key, at, finishes, .. } in late {
        let what = if *finishes { "\"finish\" started" } else { "\"cancel\" was polled" };
        let text = format!("{key}: an inner body with on_lost = {what} after the outer call ended");
        found.push(Violation { rule: Rule::EscapedBodyRan, at: *at, text, key: Some(*key) });
    }
}
