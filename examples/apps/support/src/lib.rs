//! Code that the examples share: server connections and URLs, the steps of a run, signal handling,
//! and command-line helpers.

mod command;
#[cfg(feature = "mongodb")]
mod mongo;
mod redis_stats;
mod run;
mod services;
mod signals;
mod url;

pub use crate::command::{Servers, duration, end, print};
#[cfg(feature = "mongodb")]
pub use crate::mongo::{Mongo, drop_collections, mongodb_at, mongodb_for, reason};
pub use crate::redis_stats::{Counted, RedisStats, SCRIPTS, SENT_FOR_LOCKS};
pub use crate::run::{clean_up_or_warn, try_join_all, until_signal};
pub use crate::services::{Unusable, locks_on, unusable};
pub use crate::signals::{Signal, shutdown_signal};
pub use crate::url::ServerUrl;
