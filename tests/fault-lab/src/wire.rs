//! The messages between the judge and the workers, as length-prefixed JSON.
//!
//! In a mixed fleet, the workers of the last release exchange these messages too.

use std::{
    fmt,
    io::{self, Read, Write},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::key::Key;

/// The maximum length of a message.
const LONGEST: u32 = 64 * 1024;

/// The counters of the managers, summed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stats {
    pub(crate) acquired: u64,
    pub(crate) contended: u64,
    pub(crate) failed: u64,
    pub(crate) lost: u64,
    pub(crate) handed_over: u64,
    pub(crate) reused: u64,
    pub(crate) demanded: u64,
    pub(crate) batches: u64,
    pub(crate) batched: u64,
    pub(crate) went_local: u64,
}

impl Stats {
    pub(crate) fn add(&mut self, other: &Self) {
        self.acquired += other.acquired;
        self.contended += other.contended;
        self.failed += other.failed;
        self.lost += other.lost;
        self.handed_over += other.handed_over;
        self.reused += other.reused;
        self.demanded += other.demanded;
        self.batches += other.batches;
        self.batched += other.batched;
        self.went_local += other.went_local;
    }
}

/// The numbers of processes, callers and keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Work {
    pub(crate) processes: u16,
    /// Callers of each process.
    pub(crate) callers: u16,
    /// Processes that lock by `SET NX PX`.
    pub(crate) foreigners: u16,
    pub(crate) hot: u32,
    pub(crate) slow: u32,
    pub(crate) many: u32,
    pub(crate) long: u32,
    pub(crate) flights: u32,
    /// The kinds of the short sections; empty for all.
    #[serde(default)]
    pub(crate) sections: Vec<Kind>,
    #[serde(default)]
    pub(crate) setup: Setup,
}

/// How the fleet is deployed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) has_namespace: bool,
    pub(crate) has_labels: bool,
    /// On a store with replicas, every second process waits for one.
    pub(crate) uses_replicas: bool,
    pub(crate) has_parked_waiters: bool,
    pub(crate) has_fair_callers: bool,
    /// In milliseconds, on the stores that are reached through proxies.
    pub(crate) round_trip: u64,
}

impl Setup {
    /// What precedes each key on the server.
    pub(crate) const fn prefix(self) -> &'static str {
        if self.has_namespace { "lab:" } else { "" }
    }
}

/// The configuration of a worker process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) socket: String,
    pub(crate) process: u16,
    pub(crate) incarnation: u32,
    pub(crate) seed: u64,
    pub(crate) store: String,
    /// The URL of the store, unless the store is in memory.
    pub(crate) url: Option<String>,
    /// The environment variables of the process.
    pub(crate) variables: Vec<(String, String)>,
    pub(crate) work: Work,
}

/// From a process to the judge. Times are nanoseconds of CLOCK_MONOTONIC.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    Hello {
        process: u16,
        incarnation: u32,
        pid: u32,
    },
    /// A section has begun. The judge replies with the registers.
    Begin {
        section: u64,
        begun: Begun,
    },
    /// The validity of a section's lease has been extended.
    Claim {
        section: u64,
        valid_until: u64,
    },
    /// The section writes an update of the values that it has read. The judge acknowledges it.
    Write {
        section: u64,
        valid_until: u64,
        fenced: Option<u64>,
        unfenced: u64,
    },
    /// Sent before the lock is released.
    End {
        section: u64,
        at: u64,
        valid_until: u64,
        lost: bool,
    },
    /// A call that did not acquire the lock.
    Refused {
        key: Key,
        called: u64,
        returned: u64,
        bound: u64,
        reason: String,
    },
    /// A single flight that returned a value.
    Landed {
        key: Key,
        called: u64,
        value: Value,
    },
    Invalidated(Invalidation),
    Escaped(Escape),
    Abandoned(Abandoned),
    Combined(CombinedCall),
    FleetGroup(FleetGroup),
    FleetCall(FleetCall),
    /// The reply to the [`Order::Idle`] or [`Order::Try`] of this step.
    Done {
        step: u32,
        tries: Vec<FirstTry>,
    },
    /// The process was not scheduled.
    Lag {
        from: u64,
        until: u64,
    },
    /// All work has finished.
    Idle {
        stats: Stats,
        left: Vec<String>,
    },
}

/// How a section acquires and holds its lock.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
pub(crate) enum Kind {
    Guard,
    Unfenced,
    /// With `run`, which cancels the body when the lease is lost.
    Body,
    Leader,
    /// With the blocking API, on a thread.
    Blocking,
    /// By adopting a ticket from the previous section.
    Adopted,
    /// In a set with another lock.
    Set,
    /// With `hold_at_least`.
    Kept,
    Flight,
    Read,
    /// With a permit.
    Permit,
    /// One of two calls at once inside a body that holds the key.
    Reentrant,
    /// A reentrant call that outlives the body that holds the key.
    Escaped,
    /// A group of calls with `combine`.
    Combined,
    /// A group of calls with `fleet`, which may come from several processes.
    Fleet,
    /// By another program.
    #[value(skip)]
    Foreign,
}

impl Kind {
    pub(crate) fn is_shared(self) -> bool {
        matches!(self, Self::Read | Self::Permit)
    }

    pub(crate) fn is_group(self) -> bool {
        matches!(self, Self::Combined | Self::Fleet)
    }

    pub(crate) fn works_on_quorum(self) -> bool {
        !matches!(self, Self::Read | Self::Permit | Self::Adopted | Self::Flight)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Begun {
    pub(crate) kind: Kind,
    pub(crate) key: Key,
    /// The fencing token, if the section writes to the fenced register.
    pub(crate) token: Option<i64>,
    pub(crate) called: u64,
    pub(crate) begin: u64,
    /// The time by which the call had to return; 0 if it has no bound.
    pub(crate) bound: u64,
    pub(crate) valid_until: u64,
    /// The end of `hold_at_least`, or 0 without that option.
    pub(crate) kept_until: u64,
    /// The length of the lease in nanoseconds.
    pub(crate) expire: u64,
    /// The lease is known to be renewed for as long as the section lasts.
    pub(crate) is_renewed: bool,
}

/// A reentrant call that ended after its outer body.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Escape {
    pub(crate) key: Key,
    pub(crate) at: u64,
    /// The call has `on_lost = "finish"`.
    pub(crate) finishes: bool,
    /// The body was polled after the outer call had ended. A body that `finishes` counts only if
    /// that was its first poll.
    pub(crate) ran_late: bool,
}

/// A call of `into_ticket` that failed or was cancelled. The server may have executed it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Abandoned {
    pub(crate) key: Key,
    pub(crate) process: u16,
    pub(crate) called: u64,
}

/// A call with `combine` that returned results or was refused.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct CombinedCall {
    pub(crate) key: Key,
    pub(crate) at: u64,
    pub(crate) mishandling: Option<Mishandling>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Mishandling {
    /// The results are not those of the call's items.
    WrongResults,
    /// The call was refused the lock, and a body got one of its items.
    RefusedButProcessed,
}

/// Identifies an item or a fleet group within a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Id {
    pub(crate) process: u16,
    pub(crate) incarnation: u32,
    pub(crate) number: u64,
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.process, self.incarnation, self.number)
    }
}

/// A body with `fleet` that has started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FleetGroup {
    pub(crate) id: Id,
    pub(crate) key: Key,
    pub(crate) at: u64,
    pub(crate) items: Vec<Id>,
}

/// A call with `fleet` that has returned.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FleetCall {
    pub(crate) key: Key,
    pub(crate) items: Vec<Id>,
    pub(crate) called: u64,
    pub(crate) returned: u64,
    pub(crate) ending: Ending,
}

/// What a call with `fleet` has returned.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Ending {
    Results(Vec<Receipt>),
    /// An error for which `may_have_taken_effect` is false. A call without a timeout is never
    /// posted to a group.
    Refused {
        bound: u64,
        had_timeout: bool,
    },
    /// Any other error, so the items may have run.
    Failed(String),
}

/// The result of an item, which names the group that has run it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub(crate) item: Id,
    pub(crate) group: Id,
}

/// What a manager does while the topology changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Idler {
    /// It has used the slot before, and sends nothing.
    Used,
    /// It has loaded the slot map, and has never requested a lock.
    Unused,
    /// It keeps locking a key on another shard.
    BusyElsewhere,
    /// It does not exist yet, and then connects lazily.
    New,
}

/// A manager's first `try_acquire` after a topology change, for an uncontended key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FirstTry {
    pub(crate) process: u16,
    pub(crate) idler: Idler,
    pub(crate) called: u64,
    pub(crate) returned: u64,
    /// Why the lock was not acquired.
    pub(crate) failure: Option<String>,
}

/// Hash tags of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tags {
    /// A tag whose slot moves to another primary.
    pub(crate) moving: String,
    /// A tag whose slot stays on another shard.
    pub(crate) staying: String,
}

/// A call of `invalidate` that has returned `Ok`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Invalidation {
    pub(crate) key: Key,
    pub(crate) called: u64,
    pub(crate) returned: u64,
}

/// The value of a single flight, which identifies its computation. In a mixed fleet, each version
/// reads the values that the other has recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Value {
    pub(crate) key: Key,
    pub(crate) process: u16,
    pub(crate) incarnation: u32,
    pub(crate) section: u64,
    pub(crate) computed: u64,
    /// How long the value stays recorded, in nanoseconds. The last release requires the field.
    pub(crate) ttl: u64,
}

/// From the judge to a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// The values that a section reads. There is no fenced value if its fencing token is rejected.
    Registers {
        section: u64,
        fenced: Option<u64>,
        unfenced: u64,
    },
    Written {
        section: u64,
    },
    /// Block the threads of the runtime.
    Block {
        millis: u64,
    },
    /// The topology is about to change: prepare the idle managers.
    Idle {
        step: u32,
        tags: Tags,
        pauses_callers: bool,
    },
    /// The change has finished: make the first tries, and resume the callers. Only after
    /// [`Order::Idle`].
    Try {
        step: u32,
    },
    /// Start no new calls, and cancel all waits.
    Finish,
    /// Exit the process.
    Exit,
}

/// Sends a message in one write, so that a killed process leaves no partial message.
pub(crate) fn send(mut to: impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut bytes = vec![0; 4];
    serde_json::to_writer(&mut bytes, message)?;

    let length = u32::try_from(bytes.len() - 4).ok().filter(|length| *length <= LONGEST);
    let length = length.ok_or(io::ErrorKind::InvalidInput)?;
    bytes[..4].copy_from_slice(&length.to_le_bytes());

    to.write_all(&bytes)
}

pub(crate) fn receive<M: DeserializeOwned>(mut from: impl Read) -> io::Result<M> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > LONGEST {
        return Err(io::ErrorKind::InvalidData.into());
    }

    let mut bytes = vec![0; length as usize];
    from.read_exact(&mut bytes)?;
    Ok(serde_json::from_slice(&bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_come_out_as_they_went_in_and_are_bounded() {
        let order = Order::Registers { section: 3, fenced: None, unfenced: 7 };
        let mut bytes = Vec::new();
        send(&mut bytes, &order).expect("it is short");

        assert_eq!(receive::<Order>(&bytes[..]).expect("it is whole"), order);
        assert!(receive::<Order>(&bytes[..bytes.len() - 1]).is_err(), "a part is no message");
        assert!(receive::<Order>(&u32::MAX.to_le_bytes()[..]).is_err());
        assert!(send(io::sink(), &"x".repeat(LONGEST as usize)).is_err());
    }
}
