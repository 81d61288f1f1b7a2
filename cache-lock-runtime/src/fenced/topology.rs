//! Finds out whether a MongoDB client is in load-balanced mode.
//!
//! The driver reveals its topology only in the client's `Debug` output. That output is scanned up
//! to one field and never stored, since it also describes the client's options. In mongodb 3.11
//! the output is empty, but that of a session shows whether its transaction has pinned a connection.
//!
//! A request to the server cannot replace the scan, since every connection of the pool may be pinned.

use std::fmt::{self, Write as _};

use mongodb::ClientSession;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Topology {
    /// The driver pins one connection to each transaction.
    LoadBalanced,
    /// The session has no pinned connection.
    Direct,
    /// Neither output has a known value.
    Unknown,
}

impl Topology {
    /// Some drivers show a load balancer only once the transaction has sent a request.
    pub(super) fn of_session(session: &ClientSession) -> Self {
        match Self::scan(&session.client(), "topology_type") {
            Self::Unknown => Self::scan(session, "pinned"),
            known => known,
        }
    }

    fn scan(value: &dyn fmt::Debug, field: &'static str) -> Self {
        let mut scanner = Scanner { field, is_at_field: false, topology: Self::Unknown };

        // The scanner returns an error to skip the rest of the output.
        let _ = write!(scanner, "{value:?}");
        scanner.topology
    }
}

struct Scanner {
    field: &'static str,
    is_at_field: bool,
    topology: Topology,
}

impl fmt::Write for Scanner {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if !self.is_at_field {
            self.is_at_field = text == self.field;
            return Ok(());
        }

        self.topology = match text {
            ": " | "Some" | "(" => return Ok(()),
            "LoadBalanced" | "Connection" => Topology::LoadBalanced,
            "Single" | "Sharded" | "ReplicaSetWithPrimary" | "ReplicaSetNoPrimary" => {
                Topology::Direct
            }
            // What a transaction has pinned without a load balancer.
            "Mongos" | "None" => Topology::Direct,
            _ => Topology::Unknown,
        };
        Err(fmt::Error)
    }
}
