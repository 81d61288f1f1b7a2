//! The results that a worker process reports.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{Error, section::Interval};

/// The results of a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// Nanoseconds of the clock that all processes share.
    pub(crate) started: u64,
    pub(crate) ended: u64,
    /// From the request to the section's start, or to the end of a purchase, in nanoseconds.
    pub(crate) waits: Vec<u64>,
    /// The sections, by key.
    pub(crate) sections: Vec<(u32, Interval)>,
    /// From the request to each [`Refused`], in nanoseconds.
    pub(crate) refusals: Vec<u64>,
    pub(crate) failed: u32,
    pub(crate) first_error: Option<String>,
    pub(crate) cpu: Duration,
    /// How many `SET` commands were sent, if this is the foreign program.
    pub(crate) foreign_sets: Option<u32>,
    /// The number of locks that were held.
    pub(crate) held: u32,
    pub(crate) lost: u32,
    pub(crate) purchases: u64,
    /// How many updates of the stock this process has made. Each serves one group of buyers.
    pub(crate) groups: u64,
    /// The total time of those groups' bodies.
    pub(crate) in_bodies: Duration,
}

impl Outcome {
    /// Records a section or its error. Returns whether the section ran.
    pub(crate) fn section(
        &mut self,
        key: u32,
        requested_at: u64,
        outcome: Result<Interval, Error>,
    ) -> bool {
        match outcome {
            Ok(interval) => {
                self.waits.push(interval.start - requested_at);
                self.sections.push((key, interval));
                true
            }
            Err(error) => {
                if let Some(refused) = error.downcast_ref::<Refused>() {
                    self.refusals.push(refused.at - requested_at);
                } else {
                    self.failed += 1;
                    self.first_error.get_or_insert_with(|| error.to_string());
                }
                false
            }
        }
    }
}

/// A timeout that the workload measures, and that therefore does not count as an error.
#[derive(Debug)]
pub(crate) struct Refused {
    /// Nanoseconds of the clock that all processes share.
    pub(crate) at: u64,
}

impl fmt::Display for Refused {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the lock was not acquired before the timeout")
    }
}

impl std::error::Error for Refused {}
