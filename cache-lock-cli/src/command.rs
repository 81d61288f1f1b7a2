//! The subcommands, one in each file, and their shared helpers.

pub(crate) mod completions;
pub(crate) mod doctor;
#[cfg_attr(not(unix), path = "command/no_exec.rs")]
pub(crate) mod exec;
pub(crate) mod ls;
pub(crate) mod man;
pub(crate) mod release;
pub(crate) mod show;

mod client;
mod mistyped;
mod records;
mod text;
