//! The manager: its options, its callers' runtimes, operations, telemetry and shutdown.

mod age;
mod enter;
mod extremes;
mod floods;
mod force_release;
mod input;
mod key_parts;
mod label;
mod limits;
mod losses;
mod metrics;
mod namespace;
mod observed;
mod operator;
mod prefixes;
mod runtimes;
mod scope;
mod shutdown;
mod tracing;
mod unusual_keys;
mod warnings;
