//! The shop as it is deployed: real processes, over HTTP.

mod client;
mod faults;
mod late_writes;
mod load;
mod operator;
mod pauses;
#[path = "../../../support/dumps/restore.rs"]
#[expect(dead_code, reason = "the shop needs a replica set, so its tests use only `load`")]
mod restore;
mod sale;
mod servers;
