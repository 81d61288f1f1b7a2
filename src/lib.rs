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
//! [`macro@cache_lock`] documents all arguments of the attribute. [`LockManager`] connects to
//! Redis, and also acquires locks without the attribute. A program needs only one manager.
//!
//! | you want to | use |
//! |---|---|
//! | protect your data from a holder that was paused for longer than its lease | `bind` and its [`FencingToken`] |
//! | let a body finish although its client disconnects, or during a deploy | `on_drop = "finish"`, and [`LockManager::drain`] |
//! | serve many callers of a hot key in one critical section | `combine`, and `fleet` across processes |
//! | admit many readers, or a limited number of callers | `read`, `permits` |
//! | call a locked function from a body that holds its key | `reentrant` |
//! | serve callers in the order of their arrival across processes | `fair` |
//! | hold several locks at once | `keys`, [`LockManager::acquire_all`] |
//! | run a job on one process, or elect a leader | `skip_if_locked`, [`LockManager::lead`] |
//! | compute a value once for many callers | [`LockManager::single_flight`] |
//! | lock without an async runtime | [`LockManager::blocking`] |
//! | keep locks apart from other keys | [`LockManagerBuilder::namespace`] |
//! | use Sentinel, a cluster or a quorum of servers (Redlock) | their URLs in `LockManager::connect` |
//! | know whether to retry, and whether the body may have run | [`LockError`] |
//! | test without a server | [`LockManager::in_memory`] |
//!
//! | feature | enables |
//! |---|---|
//! | `redis` (default) | locks on Redis; without it, only in-memory locks are available |
//! | `tls` | `rediss://` URLs, with the process's rustls provider, or else with `ring` |
//! | `tls-no-provider` | `rediss://` URLs without `ring`; the program installs a provider. Choose it if another dependency uses rustls, which may panic if it finds two providers. |
//! | `uuid` | `Uuid` as a key part |
//! | `bson-2`, `bson-3` | `ObjectId` as a key part; `mongodb` includes `bson-2` |
//! | `mongodb` | `LockGuard::fenced` and `LockGuard::transaction`, which reject the writes of a stale holder |
//! | `metrics` | metrics through the [`metrics`](https://docs.rs/metrics) facade |
//! | `serde` | `fleet`, single-flight values that processes share, [`LockOptions`] from a file, and serializing [`FencingToken`] and [`LockTicket`] |
//! | `test-util` | `testing::use_tokio_clock`, with which in-memory locks follow tokio's paused clock |
//!
//! The repository has the manual. Its guide begins with `docs/guide/first-lock.md`.

#[doc(inline)]
pub use cache_lock_macros::cache_lock_facade as cache_lock;
#[doc(hidden)]
pub use cache_lock_runtime::private;
pub use cache_lock_runtime::*;
