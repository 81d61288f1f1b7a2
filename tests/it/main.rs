//! The integration tests, one module for each subject. A test in `on_each_store!` runs in memory,
//! on one server, on a cluster and on a quorum. Tests that need a process of their own have
//! binaries beside this one, whose first lines say why.

// The tests that a feature adds share their files with the others.
#![cfg_attr(
    not(all(feature = "heavy", feature = "cluster", feature = "quorum", feature = "tls")),
    allow(dead_code, unused_imports, unused_macros)
)]

mod common;

mod attribute;
mod blocking;
mod combine;
mod docs;
mod endings;
mod exclusive;
mod fairness;
mod faults;
mod late_callers;
mod manager;
mod on_drop;
mod outages;
mod overload;
mod parity;
mod progress;
mod recipes;
mod sale;
mod servers;
mod sets;
mod shared;
mod simulation;
mod single_flight;
mod stored;
mod tickets;
mod tokio_clock;
