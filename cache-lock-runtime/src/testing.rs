//! Tests on tokio's paused clock.

use std::rc::Rc;

use tokio::runtime::{Handle, RuntimeFlavor};

use crate::util::{
    clock::Instant,
    seams::{self, Connect, Host},
};

/// The time at which each simulation begins, in nanoseconds since the Unix epoch.
const SIMULATION_BEGINS: u64 = 1_800_000_000_000_000_000;

/// Keeps the current thread on tokio's clock until it is dropped. See [`use_tokio_clock`].
#[derive(Debug)]
#[must_use = "write `let _clock = ..`, since the real clock returns when the guard is dropped"]
pub struct ClockGuard {
    _host: Rc<Host>,
}

/// Makes the in-memory managers that this thread creates from now on follow tokio's clock.
///
/// While that clock is paused, timeouts, leases and renewals take no real time. The managers run
/// their tasks on the current runtime, and start no thread. Call this function first, and keep its
/// guard until the test ends. Do not share a [`MemoryStore`](crate::MemoryStore) or a lock's guard
/// with another thread, which would read the real clock.
///
/// While a body waits for a real socket, tokio finds nothing to do, and its clock jumps from timer to
/// timer. Waiters then time out at once, so test such a body in real time. Let time pass with `sleep`,
/// since `tokio::time::advance` skips the renewals, like a frozen process.
///
/// ```
/// use std::time::Duration;
///
/// use cache_lock::{LockError, LockManager, LockOptions};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), LockError> {
/// // In a `#[tokio::test(start_paused = true)]`:
/// let _clock = cache_lock::testing::use_tokio_clock();
/// let locks = LockManager::in_memory();
/// let _held = locks.lock("report").await?;
///
/// let one_hour = LockOptions::new().timeout(Duration::from_hours(1));
/// assert!(locks.acquire("report", &one_hour).await.unwrap_err().is_contended());
/// # Ok(()) }
/// ```
///
/// These mistakes fail with
/// [`BackendErrorKind::Configuration`](crate::BackendErrorKind::Configuration):
/// - connecting to a server, whose leases would keep expiring in real time;
/// - a blocking call on such a manager;
/// - using such a manager on another thread or runtime, or after the guard was dropped;
/// - using any other manager on this thread.
///
/// # Panics
/// If it is called outside of a current-thread runtime, or the runtime has no timers.
#[track_caller]
pub fn use_tokio_clock() -> ClockGuard {
    install(Instant::now().as_nanos(), None)
}

/// Like [`use_tokio_clock`], but managers reach their servers through `connect`, and all their
/// randomness comes from `seed`. It serves this project's own tests, and is not a stable API.
#[doc(hidden)]
#[track_caller]
pub fn simulate(seed: u64, connect: Connect) -> ClockGuard {
    fastrand::seed(seed);
    install(SIMULATION_BEGINS, Some(connect))
}

#[track_caller]
fn install(origin: u64, network: Option<Connect>) -> ClockGuard {
    let Ok(runtime) = Handle::try_current() else {
        panic!(
            "`use_tokio_clock()` needs a tokio runtime; call it in a \
             `#[tokio::test(start_paused = true)]`"
        );
    };
    assert!(
        runtime.runtime_flavor() == RuntimeFlavor::CurrentThread,
        "`use_tokio_clock()` needs a current-thread runtime, since tokio cannot pause the clock of \
         a multi-threaded one; write `#[tokio::test(start_paused = true)]` without `flavor`"
    );

    // Without timers, this panics here with tokio's advice, and not later in a manager's task.
    drop(tokio::time::sleep(std::time::Duration::ZERO));

    ClockGuard { _host: seams::install(runtime, origin, network) }
}
