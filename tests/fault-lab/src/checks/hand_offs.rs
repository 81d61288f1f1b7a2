//! The rule that a released lock goes to a waiter in another process at once.
//!
//! The usual hand-off is by a push. A timer makes up for a lost push, so a single hand-off shows
//! nothing, and the rule judges their 90th percentile.

use super::rule::{Rule, Violation};
use crate::{
    clock::millis,
    history::{History, Section},
    key::Group,
};

/// The limit on a machine that keeps up with the workers.
const LOWEST_LIMIT: u64 = millis(150);
/// On a slower machine, the limit is this many times the acquisition of a free permit. A hand-off is
/// two requests and a push, and each of them waits for a processor as that acquisition does.
const FACTOR: u64 = 3;
/// A higher limit could hide lost pushes, which raise the 90th percentile to about 900 ms.
const HIGHEST_USEFUL_LIMIT: u64 = millis(600);
/// The minimum number of hand-offs to judge. With fewer, a few late ones would already be one in
/// ten.
pub(super) const HAND_OFFS: usize = 40;

/// Hand-offs between processes without a fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HandOffs {
    pub(crate) group: Group,
    pub(crate) count: usize,
    /// The 90th percentile of their durations.
    pub(crate) most: u64,
}

pub(super) fn check_hand_offs(history: &History, found: &mut Vec<Violation>) {
    let limit = hand_off_limit(history);

    for HandOffs { group, count, most } in hand_offs(history) {
        if !history.is_quorum && count >= HAND_OFFS && most > limit {
            let text = format!(
                "one in ten of {count} hand-offs of the {} keys took {} ms or more, and the limit is {} ms",
                group.name(),
                most / 1_000_000,
                limit / 1_000_000
            );
            found.push(Violation { rule: Rule::SlowHandOvers, at: history.ended, text, key: None });
        }
    }
}

/// The number of samples for the rule. There are none if the limit could hide lost pushes.
pub(super) fn judged_hand_offs(history: &History) -> usize {
    if hand_off_limit(history) > HIGHEST_USEFUL_LIMIT {
        return 0;
    }

    let [slow, relay] = hand_offs(history);
    slow.count.max(relay.count)
}

/// The time within which nine of ten hand-offs must end.
///
/// The wide key always has a free permit, so its callers never wait for a push. Their times show how
/// slow the machine was during this run.
pub(crate) fn hand_off_limit(history: &History) -> u64 {
    let acquisitions = history
        .sections
        .iter()
        .filter(|section| section.key.group == Group::Wide)
        .filter(|section| history.is_quiet(section.called, section.begin))
        .map(|section| section.begin - section.called)
        .collect();

    LOWEST_LIMIT.max(FACTOR * ninetieth_percentile(acquisitions))
}

/// The groups are judged apart. Only the slow keys go through all kinds of sections, and the relay
/// keys would outnumber them.
pub(crate) fn hand_offs(history: &History) -> [HandOffs; 2] {
    let successions = history.successions();

    [Group::Slow, Group::Relay].map(|group| {
        let times: Vec<_> = successions
            .iter()
            .filter(|[earlier, _]| earlier.key.group == group)
            .filter_map(|[earlier, next]| hand_off(history, earlier, next))
            .collect();

        HandOffs { group, count: times.len(), most: ninetieth_percentile(times) }
    })
}

/// The time between two sections, if the first one freed the lock for a waiter in another process.
fn hand_off(history: &History, earlier: &Section, next: &Section) -> Option<u64> {
    let frees = !earlier.kind.is_shared() && earlier.kept_until == 0;
    let end = earlier.released().filter(|_| frees && earlier.process != next.process)?;
    let waited = next.called < end && end <= next.begin;

    (waited && history.is_quiet(end, next.begin)).then(|| next.begin - end)
}

/// Returns zero if there are no times.
fn ninetieth_percentile(mut times: Vec<u64>) -> u64 {
    times.sort_unstable();
    times.get(times.len() * 9 / 10).copied().unwrap_or(0)
}
