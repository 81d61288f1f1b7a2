//! Finds the shortest schedule that still fails, by removing faults as long as it does (delta
//! debugging, A. Zeller).

use crate::schedule::{LEAD_IN, Schedule, TAIL};

/// `fails` runs a schedule, and `on_progress` receives each shorter schedule that still fails.
pub(crate) fn shrink(
    schedule: &Schedule,
    mut fails: impl FnMut(&Schedule) -> bool,
    mut on_progress: impl FnMut(&Schedule),
) -> Schedule {
    let mut shortest = schedule.clone();
    let mut parts = 2;

    while !shortest.faults.is_empty() {
        let size = shortest.faults.len().div_ceil(parts);
        match without_one_part(&shortest, size, &mut fails) {
            Some(smaller) => {
                shortest = smaller;
                on_progress(&shortest);
                parts = (parts - 1).max(2);
            }
            None if size == 1 => break,
            None => parts = (parts * 2).min(shortest.faults.len()),
        }
    }

    shortest
}

/// Removes each part of `size` faults in turn, and returns the first schedule that still fails.
fn without_one_part(
    schedule: &Schedule,
    size: usize,
    fails: &mut impl FnMut(&Schedule) -> bool,
) -> Option<Schedule> {
    let count = schedule.faults.len();
    for from in (0..count).step_by(size) {
        let mut candidate = schedule.clone();
        candidate.faults.drain(from..(from + size).min(count));
        cut(&mut candidate);

        if fails(&candidate) {
            return Some(candidate);
        }
    }
    None
}

/// Ends the run soon after its last fault.
fn cut(schedule: &mut Schedule) {
    let last = schedule.last_end().unwrap_or(LEAD_IN);
    schedule.length = schedule.length.min(last + TAIL);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        schedule::{Fault, Planned},
        wire::Work,
    };

    fn schedule(faults: u64) -> Schedule {
        let planned = |at| Planned { at: LEAD_IN + at, lasts: 1, fault: Fault::Spin };

        Schedule {
            beside: None,
            seed: 0,
            store: "redis".to_owned(),
            length: 60_000,
            work: Work {
                setup: Default::default(),
                processes: 1,
                callers: 1,
                foreigners: 0,
                hot: 1,
                slow: 1,
                many: 10,
                long: 1,
                flights: 1,
                sections: Vec::new(),
            },
            faults: (0..faults).map(planned).collect(),
        }
    }

    fn has(schedule: &Schedule, at: u64) -> bool {
        schedule.faults.iter().any(|planned| planned.at == LEAD_IN + at)
    }

    #[test]
    fn two_faults_that_fail_together_are_found() {
        let whole = schedule(100);
        let mut runs = 0;
        let fails = |candidate: &Schedule| {
            runs += 1;
            has(candidate, 17) && has(candidate, 83)
        };

        let shortest = shrink(&whole, fails, |_| {});

        assert_eq!(shortest.faults.len(), 2);
        assert!(has(&shortest, 17) && has(&shortest, 83));
        assert_eq!(shortest.length, LEAD_IN + 83 + 1 + TAIL);
        assert!(runs < 100, "{runs} runs");
    }

    #[test]
    fn failure_without_a_fault_leaves_none() {
        let shortest = shrink(&schedule(9), |_| true, |_| {});
        assert!(shortest.faults.is_empty());
        assert_eq!(shortest.length, LEAD_IN + TAIL);
    }

    #[test]
    fn failure_that_does_not_come_again_keeps_the_schedule() {
        assert_eq!(shrink(&schedule(5), |_| false, |_| {}), schedule(5));
    }
}
