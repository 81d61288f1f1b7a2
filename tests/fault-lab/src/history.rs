//! The history of a run, as the judge recorded it.

use std::{collections::HashMap, ops::Deref};

use serde::Serialize;

use crate::{
    clock::millis,
    key::Key,
    schedule::Fault,
    wire::{Abandoned, Begun, CombinedCall, Escape, FirstTry, FleetCall, FleetGroup, Stats, Value},
};

/// The effects of a fault, such as the lease of a killed process, end within this time.
const AFTERMATH: u64 = millis(2_000);

/// Times are nanoseconds of CLOCK_MONOTONIC.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct History {
    /// The store has no tickets and no recorded flights, and its waiters poll.
    pub(crate) is_quorum: bool,
    pub(crate) began: u64,
    pub(crate) ended: u64,
    /// The offset from these times to the wall clock, in microseconds.
    pub(crate) wall: i64,
    pub(crate) sections: Vec<Section>,
    pub(crate) refused: Vec<Refused>,
    #[serde(skip)]
    pub(crate) landed: Vec<Landed>,
    #[serde(skip)]
    pub(crate) invalidations: Vec<crate::wire::Invalidation>,
    pub(crate) escapes: Vec<Escape>,
    pub(crate) abandoned: Vec<Abandoned>,
    #[serde(skip)]
    pub(crate) combined: Vec<CombinedCall>,
    #[serde(skip)]
    pub(crate) fleet_groups: Vec<FleetGroup>,
    #[serde(skip)]
    pub(crate) fleet_calls: Vec<FleetCall>,
    pub(crate) first_tries: Vec<FirstTry>,
    pub(crate) strangers: Vec<Stranger>,
    pub(crate) faults: Vec<Span>,
    pub(crate) losses: Vec<Loss>,
    /// The periods in which each process was not scheduled.
    #[serde(skip)]
    pub(crate) lags: HashMap<u16, Vec<(u64, u64)>>,
    pub(crate) registers: RegisterCounts,
    /// The lost updates, each with the section that overwrote it.
    pub(crate) lost_updates: Vec<LostUpdate>,
    pub(crate) stats: Stats,
    /// What was left behind at the end of the run.
    pub(crate) left: Vec<String>,
    /// The processes that did not finish.
    pub(crate) stuck: Vec<String>,
}

impl History {
    /// Whether no fault, and no aftermath of one, lies in this time.
    pub(crate) fn is_quiet(&self, from: u64, until: u64) -> bool {
        !self.faults.iter().any(|span| span.disturbs(from, until))
    }

    /// When the store last lost data; 0 if it never did.
    pub(crate) fn last_loss(&self) -> u64 {
        self.losses.iter().map(|loss| loss.until).max().unwrap_or(0)
    }

    /// Each section with the next one of its key.
    pub(crate) fn successions(&self) -> Vec<[&Section; 2]> {
        let mut sections: Vec<_> = self.sections.iter().collect();
        sections.sort_by_key(|section| (section.key, section.begin));

        let pairs = sections.windows(2).map(|pair| [pair[0], pair[1]]);
        pairs.filter(|[earlier, next]| earlier.key == next.key).collect()
    }
}

/// A section: what its process reported at the start, and how it ended.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Section {
    pub(crate) process: u16,
    pub(crate) incarnation: u32,
    #[serde(flatten)]
    pub(crate) begun: Begun,
    pub(crate) end: Option<u64>,
    pub(crate) lost: bool,
    /// No more reports about this section will arrive.
    pub(crate) closed: bool,
}

impl Deref for Section {
    type Target = Begun;

    fn deref(&self) -> &Begun {
        &self.begun
    }
}

impl Section {
    /// Records that the process may rely on its lock until a later time.
    pub(crate) fn claim(&mut self, valid_until: u64) {
        self.begun.valid_until = self.begun.valid_until.max(valid_until);
    }

    /// The end of the time in which the section may rely on its lock. A killed or stopped process
    /// relies on the lock until its validity ends.
    pub(crate) fn relies_until(&self) -> u64 {
        self.end.unwrap_or(u64::MAX).min(self.valid_until)
    }
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Refused {
    pub(crate) process: u16,
    pub(crate) key: Key,
    pub(crate) called: u64,
    pub(crate) returned: u64,
    pub(crate) bound: u64,
    pub(crate) reason: String,
}

#[derive(Clone, Debug)]
pub(crate) struct Landed {
    pub(crate) process: u16,
    pub(crate) key: Key,
    pub(crate) called: u64,
    pub(crate) value: Value,
}

/// A server at the address of a removed node, which does not belong to the cluster.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Stranger {
    pub(crate) port: u16,
    pub(crate) is_cluster: bool,
    pub(crate) started: u64,
    /// How many connections the managers have opened to it for their requests.
    pub(crate) connections: u64,
    /// How often its data has changed. This also counts records that were deleted again.
    pub(crate) writes: u64,
}

/// A fault as it happened.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Span {
    pub(crate) fault: Fault,
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl Span {
    /// Whether the fault or its aftermath lies in this time.
    fn disturbs(&self, from: u64, until: u64) -> bool {
        self.from < until && from < self.until + AFTERMATH
    }
}

/// A period in which the store lost data, or its clock expired leases early. Leases granted before
/// it no longer exclude anyone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Loss {
    pub(crate) from: u64,
    pub(crate) until: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct RegisterCounts {
    pub(crate) fenced_writes: u64,
    pub(crate) fenced_refusals: u64,
    pub(crate) unfenced_writes: u64,
    /// Writes by holders whose lease had expired, which no lock can prevent.
    pub(crate) late_writes: u64,
    /// Updates that were lost to such writes, or with the store's data.
    pub(crate) excused: u64,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct LostUpdate {
    pub(crate) fenced: bool,
    /// Indices into the sections: the one that wrote, and the one whose update it overwrote.
    pub(crate) writer: usize,
    pub(crate) overwritten: usize,
    pub(crate) at: u64,
}
