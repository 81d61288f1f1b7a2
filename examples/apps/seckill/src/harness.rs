//! Runs buyers against the purchases of [`sale`](crate::sale), and reports what they have done.
//!
//! [`command`] reads the flags ([`cli`]) and starts a [`run`]. For each mode, the run lets
//! [`buyers`] call the [`shop`], here or in [`worker`] processes. It then counts what was sold
//! ([`audit`]), and writes the [`report`] and the [`plot`].

pub mod audit;
pub mod buyers;
pub mod cli;
pub mod command;
mod error;
mod faults;
pub mod latency;
pub mod log;
pub mod plot;
pub mod processes;
mod reasons;
pub mod report;
pub mod run;
mod server;
pub mod shop;
#[cfg(not(feature = "mongodb"))]
mod without_mongodb;
pub mod worker;

pub use self::error::Error;
