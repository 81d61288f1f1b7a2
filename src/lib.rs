//! Distributed locks on Redis: one attribute turns an async function into a critical section that
//! is exclusive across all of your processes.
//!
//! ```
//! use cache_lock::{LockError, LockManager, cache_lock};
//!
//! #[cache_lock(prefix = "room", key = "{room}", timeout = "2s", expire = "10s", bind = lock)]
//! async fn reserve(room: u32, student: &str) -> Result<String, LockError> {
//!     // One call per room runs at a time, across all processes. The token fences writes.
//!     Ok(format!("{student} has room {room}, with token {}", lock.token()))
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), LockError> {
//! // Once, at startup. For Redis, use `LockManager::connect("redis://..").await?`.
//! let locks = LockManager::in_memory();
//! locks.install()?;
//!
//! println!("{}", reserve(42, "Ann").await?);
//!
//! // Before exiting: releases held locks, and waits for releases in flight.
//! locks.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! - [`macro@cache_lock`] documents the attribute: its arguments, keys, errors and cancellation.
//! - [`LockManager`] connects to Redis, and also acquires locks without the attribute. A program
//!   needs only one.
//! - [`LockManager::blocking`] is for threads without an async runtime.
//! - [`LockManager::single_flight`] computes a value once for many callers, in one process or
//!   across processes.
//! - [`LockManager::acquire_all`] acquires several locks, [`LockManager::lead`] elects a leader,
//!   and [`LockManager::holder`] returns the holder of a lock.
//! - [`LockManager::acquire_read`] and [`LockManager::acquire_permit`] acquire shared locks.
//! - [`LockError`] distinguishes contention, server failures and lost locks.
//! - [`FencingToken`] protects your data from a stale holder, such as a process that is paused for
//!   longer than its lease and then finishes its write.
//!
//! | feature | enables |
//! |---|---|
//! | `redis` (default) | locks on a Redis server; without it, only in-memory locks are available |
//! | `tls` | `rediss://` URLs |
//! | `uuid` | `Uuid` as a key part |
//! | `bson-2`, `bson-3` | `ObjectId` as a key part; `mongodb` 3 uses bson 2 by default |
//! | `mongodb` | `LockGuard::fenced`, which rejects the MongoDB writes of a stale holder |
//! | `metrics` | metrics through the [`metrics`](https://docs.rs/metrics) facade |
//! | `serde` | serializing [`FencingToken`] as an integer and [`LockTicket`] as a string, deserializing [`LockOptions`], and sharing single-flight values between processes |
//!
//! In the repository, `docs/fencing.md` explains how a lock can fail, `docs/redis.md` lists the
//! supported servers and the required ACL rules, and `docs/in-a-program.md` shows how to set up a
//! program.

#[doc(inline)]
pub use cache_lock_macros::cache_lock_facade as cache_lock;
#[doc(hidden)]
pub use cache_lock_runtime::private;
pub use cache_lock_runtime::*;
