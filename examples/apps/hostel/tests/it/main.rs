//! The library and the command, used as a user does.

mod calls;
mod command;
mod crashes;
mod dumps;
mod failures;
mod fences;
mod house;
mod late_writes;
mod races;
#[path = "../../../support/dumps/restore.rs"]
mod restore;
mod servers;
mod unsettled;
