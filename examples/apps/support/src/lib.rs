//! Code that the examples share: server connections and URLs, the steps of a run, signal handling,
//! and command-line helpers.

mod command;
#[cfg(feature = "mongodb")]
mod mongo;
#[cfg(feature = "redis")]
mod redis_server;
#[cfg(feature = "redis")]
mod redis_stats;
mod run;
mod services;
mod signals;
mod url;
#[cfg(not(feature = "redis"))]
mod without_redis;

pub use crate::command::{Servers, duration, end, print};
#[cfg(feature = "mongodb")]
pub use crate::mongo::{Mongo, drop_collections, mongodb_at, mongodb_for, reason};
pub use crate::run::{clean_up_or_warn, try_join_all, until_signal};
pub use crate::services::{Counted, SCRIPTS, SENT_FOR_LOCKS, Unusable, unusable};
pub use crate::signals::{Signal, shutdown_signal};
pub use crate::url::ServerUrl;
#[cfg(not(feature = "redis"))]
pub use crate::without_redis::{RedisStats, locks_on};
#[cfg(feature = "redis")]
pub use crate::{redis_server::locks_on, redis_stats::RedisStats};
