//! Finds out whether a MongoDB client is in load-balanced mode.
//!
//! The driver reveals its topology only in the client's `Debug` output. In mongodb 3.11 that output
//! is empty, but that of a session shows whether its transaction has pinned a connection.
//!
//! A request to the server cannot replace the scan, since every connection of the pool may be pinned.

use std::fmt;

use mongodb::ClientSession;

use super::debug_field;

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
        match debug_field::read(value, field).as_deref() {
            Some("LoadBalanced" | "Connection") => Self::LoadBalanced,
            Some("Single" | "Sharded" | "ReplicaSetWithPrimary" | "ReplicaSetNoPrimary") => {
                Self::Direct
            }
            // What a transaction has pinned without a load balancer.
            Some("Mongos" | "None") => Self::Direct,
            _ => Self::Unknown,
        }
    }
}
