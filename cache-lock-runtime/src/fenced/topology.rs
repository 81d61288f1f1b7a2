//! Finds out whether a MongoDB client is in load-balanced mode.
//!
//! The driver reveals its topology only in the client's `Debug` output. That output is scanned up
//! to one field and never stored, since it also describes the client's options.

use std::fmt::{self, Write as _};

use mongodb::Client;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Topology {
    /// The driver pins one connection to each transaction.
    LoadBalanced,
    Direct,
    /// The client has not connected yet, or its output lacks the field.
    Unknown,
}

impl Topology {
    pub(super) fn of(client: &Client) -> Self {
        let mut scanner = Scanner { is_at_field: false, topology: Self::Unknown };

        // The scanner returns an error to skip the rest of the output.
        let _ = write!(scanner, "{client:?}");
        scanner.topology
    }
}

struct Scanner {
    is_at_field: bool,
    topology: Topology,
}

impl fmt::Write for Scanner {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if !self.is_at_field {
            self.is_at_field = text == "topology_type";
            return Ok(());
        }

        self.topology = match text {
            ": " => return Ok(()),
            "LoadBalanced" => Topology::LoadBalanced,
            "Single" | "Sharded" | "ReplicaSetWithPrimary" | "ReplicaSetNoPrimary" => {
                Topology::Direct
            }
            _ => Topology::Unknown,
        };
        Err(fmt::Error)
    }
}
