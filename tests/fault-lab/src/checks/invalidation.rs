//! The promise of `invalidate`: once it has returned, no new call gets the value of an earlier
//! computation.

use std::collections::HashMap;

use super::rule::{Rule, Violation};
use crate::{
    clock::millis,
    history::{History, Landed},
    wire::Invalidation,
};

/// A loss of data this near to a call may have undone the invalidation, or brought a record back.
const NEAR: u64 = millis(5_000);

pub(super) fn check_invalidations(history: &History, found: &mut Vec<Violation>) {
    for (landed, invalidation) in calls_after_invalidations(history) {
        if landed.value.computed < invalidation.called {
            let text = format!(
                "process {}: a flight returned {:?} after {invalidation:?}",
                landed.process, landed.value
            );
            let (at, key) = (landed.called, Some(landed.key));
            found.push(Violation { rule: Rule::InvalidatedValue, at, text, key });
        }
    }
}

/// The calls that are judged, each with the latest invalidation that had returned before it.
pub(super) fn calls_after_invalidations(
    history: &History,
) -> impl Iterator<Item = (&Landed, &Invalidation)> {
    let mut by_key = HashMap::<_, Vec<_>>::new();
    for invalidation in &history.invalidations {
        by_key.entry(invalidation.key).or_default().push(invalidation);
    }

    history.landed.iter().filter(|landed| is_judged(history, landed)).filter_map(move |landed| {
        let earlier = by_key.get(&landed.key)?.iter().filter(|it| it.returned < landed.called);
        Some((landed, *earlier.max_by_key(|it| it.called)?))
    })
}

fn is_judged(history: &History, landed: &Landed) -> bool {
    let Landed { process, called, value, .. } = *landed;
    let is_near_loss =
        history.losses.iter().any(|loss| loss.from < called + NEAR && called < loss.until + NEAR);

    // A process that fails to write its value still gives it to its own callers.
    let may_be_unwritten =
        process == value.process && !history.is_quiet(value.computed, called + NEAR);

    !is_near_loss && !may_be_unwritten
}
