//! The gauges of held locks. They are sampled, since a lock's age changes without an event. Sampling
//! also adds no work to an acquisition.
//!
//! If several managers of a process hold old locks of one prefix, the gauge of the oldest hold has the
//! latest sample of any of them, which may not be the greatest age.

use std::{collections::HashMap, mem, sync::Arc, time::Duration};

use super::{counts::Counts, metrics::Prefix};
use crate::{
    types::{lease::Lease, options::Role},
    util::clock::Instant,
};

/// Each sample visits all leases on the driver, so a shorter period takes more of its time. With a
/// longer one, the gauges lag further behind.
const PERIOD: Duration = Duration::from_secs(1);

/// Samples a manager's leases until the future is dropped, which resets the gauges.
pub(crate) async fn sample(counts: Arc<Counts>, leases: impl Fn() -> Vec<Arc<Lease>>) {
    let mut gauges = Gauges { counts, shown: HashMap::new() };
    loop {
        tokio::time::sleep(PERIOD).await;
        gauges.show(&leases());
    }
}

struct Gauges {
    counts: Arc<Counts>,
    shown: HashMap<Prefix, Held>,
}

#[derive(Clone, Copy, Default)]
struct Held {
    locks: f64,
    /// `None` if all are younger than [`PERIOD`], so that short sections do not hide a hung one of
    /// another manager.
    oldest: Option<Duration>,
}

impl Gauges {
    fn show(&mut self, leases: &[Arc<Lease>]) {
        let now = Instant::now();
        let metrics = &self.counts.metrics;
        let mut before = mem::take(&mut self.shown);

        for lease in leases {
            let held = self.shown.entry(metrics.prefix(&lease.key)).or_default();
            held.locks += 1.0;

            let age = now - lease.acquired();
            if age >= PERIOD && lease.settings.role != Role::Term {
                held.oldest = held.oldest.max(Some(age));
            }
        }

        let change = |prefix, before: Held, held: Held| {
            // An age that was reported before is reset once no lock is old enough.
            let oldest = held.oldest.or(before.oldest.map(|_| Duration::ZERO));
            metrics.holders(prefix, held.locks - before.locks, oldest);
        };

        for (prefix, held) in &self.shown {
            let before = before.remove(prefix).unwrap_or_default();
            change(*prefix, before, *held);
        }

        // The remaining prefixes have no held lock any more.
        for (prefix, before) in before {
            change(prefix, before, Held::default());
        }
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.show(&[]);
    }
}
