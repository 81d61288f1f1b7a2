use std::thread::sleep;
use std::time::{Duration, Instant};

/// This is far longer than any wait takes on a busy machine. It only turns a hang into a failure.
pub(crate) const HANG_GUARD: Duration = Duration::from_mins(1);

/// A lease that outlasts every wait of a test. With a shorter one, a lock that is never released
/// would expire during the wait, and the test would pass.
pub const LONG_LEASE: Duration = HANG_GUARD.saturating_mul(10);

/// Polls `condition` until it holds.
///
/// This blocks the thread. An async test needs a runtime with more than one worker, or
/// [`eventually`].
///
/// # Panics
/// When the condition does not hold within a minute. The message includes `what`.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < HANG_GUARD, "waited {HANG_GUARD:?} in vain until {what}");
        sleep(Duration::from_millis(5));
    }
}

/// Like [`wait_until`], but it sleeps on tokio's clock, so it also works in a simulation. It returns
/// at most 1 ms late, or 1 % of a long wait.
///
/// # Panics
/// When the condition does not hold within a minute.
pub async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let start = tokio::time::Instant::now();
    while !condition() {
        let waited = start.elapsed();
        assert!(waited < HANG_GUARD, "waited {HANG_GUARD:?} in vain until {what}");

        let pause = (waited.as_millis() as u64 / 100).max(1);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
}
