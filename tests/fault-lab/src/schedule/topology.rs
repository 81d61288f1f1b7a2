//! The changes of a cluster's topology in a schedule.
//!
//! They have fixed times and a fixed order, so that a run of 30 s has a scale-out, a scale-in and a
//! reused address.

use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use super::{Fault, LEAD_IN, Planned};

/// The changes repeat in cycles of this length.
const CYCLE: u64 = 60_000;
/// The times in a cycle at which the topology changes. None lies in a quiet period.
const TIMES: [u64; 5] = [5_000, 13_000, 25_000, 45_000, 53_000];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) paused: Paused,
    /// Selects the shard that inherits the slots, or whose primary is replaced.
    pub(crate) shard: u8,
    pub(crate) successor: Successor,
}

/// The workers whose callers send nothing during a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Paused {
    None,
    Half,
    All,
}

impl Paused {
    pub(crate) fn includes(self, process: u16) -> bool {
        self == Self::All || self == Self::Half && process.is_multiple_of(2)
    }
}

/// What takes the address of a primary that is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Successor {
    Nobody,
    Standalone,
    OtherCluster,
}

/// Topology changes are drawn last, so that a seed gives the same other faults with and without
/// them.
pub(super) fn add_changes(faults: &mut Vec<Planned>, last: u64, random: &mut ChaCha8Rng) {
    let cycles = (LEAD_IN..last).step_by(CYCLE as usize);
    let times = cycles.flat_map(|cycle| TIMES.map(|time| cycle + time)).filter(|at| *at < last);
    let mut successors =
        [Successor::OtherCluster, Successor::Standalone, Successor::Nobody].into_iter().cycle();

    for (number, at) in times.enumerate() {
        let paused = [Paused::None, Paused::Half, Paused::All].choose(random);
        let paused = *paused.expect("there are some");
        let shard = random.random();

        let mut removal =
            || Change { paused, shard, successor: successors.next().expect("it is a cycle") };
        let fault = match number % 3 {
            0 => Fault::ScaleOut(Change { paused, shard, successor: Successor::Nobody }),
            1 => Fault::ScaleIn(removal()),
            _ => Fault::ReplacePrimary(removal()),
        };

        // Another fault would excuse a first try that fails.
        faults.retain(|other| other.at != at);
        for other in faults.iter_mut().filter(|other| other.at < at) {
            other.lasts = other.lasts.min(at - other.at);
        }

        faults.push(Planned { at, lasts: 0, fault });
    }

    faults.sort_by_key(|planned| planned.at);
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use rand::SeedableRng;

    use super::{super::TAIL, *};

    fn with_changes(length: u64, mut faults: Vec<Planned>) -> Vec<Planned> {
        add_changes(&mut faults, length - TAIL, &mut ChaCha8Rng::seed_from_u64(1));
        faults
    }

    #[test]
    fn short_run_scales_out_and_in_and_reuses_an_address() {
        let faults: Vec<_> = with_changes(30_000, vec![]).iter().map(|one| one.fault).collect();
        let [Fault::ScaleOut(_), Fault::ScaleIn(change)] = faults[..] else { panic!("{faults:?}") };
        assert_ne!(change.successor, Successor::Nobody);
    }

    #[test]
    fn each_kind_of_removal_meets_each_successor() {
        let removals =
            with_changes(120_000, vec![]).into_iter().filter_map(|one| match one.fault {
                Fault::ScaleIn(change) => Some((true, change.successor as u8)),
                Fault::ReplacePrimary(change) => Some((false, change.successor as u8)),
                _ => None,
            });
        assert_eq!(removals.collect::<HashSet<_>>().len(), 6);
    }

    #[test]
    fn other_faults_end_before_a_change() {
        let faults =
            with_changes(30_000, vec![Planned { at: 6_000, lasts: 3_000, fault: Fault::Spin }]);
        assert_eq!((faults[0].fault, faults[0].end()), (Fault::Spin, faults[1].at));
    }
}
