//! The figures of one row.

use std::collections::BTreeMap;
use std::time::Duration;

use cache_lock::LockError;
use tokio::time::Instant;

#[derive(PartialEq, Eq)]
pub(super) enum Fate {
    Lives,
    Dies,
}

/// Managers are known by their numbers.
#[derive(Default)]
pub(super) struct Tally {
    sections: u64,
    clients: u64,
    /// The successful calls of each manager.
    calls: BTreeMap<usize, u64>,
    errors: BTreeMap<String, u64>,
    longest: Duration,
    resumed: Option<Duration>,
    fault_ended: Option<Instant>,
    next_holder_dies: bool,
    dead: Option<usize>,
    has_had_slow_section: bool,
    has_ended: bool,
}

impl Tally {
    pub(super) fn doom_next_holder(&mut self) {
        self.next_holder_dies = true;
    }

    pub(super) fn is_dead(&self, manager: usize) -> bool {
        self.dead == Some(manager)
    }

    pub(super) fn end_fault(&mut self) {
        self.fault_ended = Some(Instant::now());
    }

    /// Later calls only count as errors, or as the longest.
    pub(super) fn stop_counting(&mut self) {
        self.has_ended = true;
    }

    pub(super) fn is_counting(&self) -> bool {
        !self.has_ended
    }

    /// Returns true only once. A section that is dropped does not count, so its number is used again.
    pub(super) fn take_slow_section(&mut self) -> bool {
        !std::mem::replace(&mut self.has_had_slow_section, true)
    }

    pub(super) fn count_client(&mut self) {
        self.clients += 1;
    }

    /// The successful calls as a share of the clients, or of `capacity` if that is less.
    pub(super) fn served(&self, capacity: f64) -> Option<f64> {
        let calls: u64 = self.calls.values().sum();
        (self.clients > 0).then(|| calls as f64 / capacity.min(self.clients as f64))
    }

    pub(super) fn sections(&self) -> u64 {
        self.sections
    }

    pub(super) fn begin_section(&mut self, manager: usize) -> Fate {
        if self.next_holder_dies && self.dead.is_none() {
            self.dead = Some(manager);
            self.end_fault();
        }
        if self.is_dead(manager) {
            return Fate::Dies;
        }

        if self.resumed.is_none() {
            self.resumed = self.fault_ended.map(|end| end.elapsed());
        }
        Fate::Lives
    }

    pub(super) fn end_section(&mut self, manager: usize) {
        if self.is_counting() && !self.is_dead(manager) {
            self.sections += 1;
        }
    }

    pub(super) fn record_call(
        &mut self,
        manager: usize,
        time: Duration,
        result: &Result<(), LockError>,
    ) {
        self.longest = self.longest.max(time);

        match result {
            Ok(()) if self.is_counting() => *self.calls.entry(manager).or_default() += 1,
            Ok(()) => {}
            Err(error) => *self.errors.entry(variant(error)).or_default() += 1,
        }
    }

    pub(super) fn figures(&self, managers: usize, requests: u64) -> String {
        let sections = self.sections;
        let calls: u64 = self.calls.values().sum();
        let requests = requests as f64 / sections.max(1) as f64;
        let longest = self.longest.as_millis();

        let living = (0..managers).filter(|&manager| !self.is_dead(manager));
        let fewest = living.map(|manager| self.calls.get(&manager).map_or(0, |&calls| calls)).min();
        let share = 100 * fewest.unwrap_or(0) / calls.max(1);

        let resumed = match (self.fault_ended, self.resumed) {
            (None, _) => "-".to_owned(),
            (Some(_), None) => "never".to_owned(),
            (Some(_), Some(time)) => time.as_millis().to_string(),
        };
        let errors: String = self.errors.iter().map(|(kind, n)| format!(" {kind}={n}")).collect();

        format!("{sections:8} {calls:5} {requests:8.2} {longest:7} {share:5} {resumed:>7}{errors}")
    }
}

fn variant(error: &LockError) -> String {
    format!("{error:?}").chars().take_while(|c| c.is_alphabetic()).collect()
}
