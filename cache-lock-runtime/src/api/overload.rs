//! Warns of a lasting overload, in which each waiter gets the lock just before its client gives up.

use std::time::Duration;

use super::guard::UnfencedGuard;
use crate::util::{log, throttle::Kind, warning};

/// A wait is long from this time on. A call leaves right after its wait if it has held the lock for
/// less than a tenth of the wait. A higher value misses overloads whose clients give up sooner, and
/// a lower one takes ordinary cancellations for an overload.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// Called when a body is dropped, or has finished without its caller.
pub(crate) fn note_departure(guard: &UnfencedGuard) {
    let manager = guard.manager();
    let waited = guard.waited();

    let is_late = waited >= LONG_WAIT && guard.lease().acquired().elapsed() < waited / 10;
    if !is_late || !manager.late_drops.count() {
        return;
    }

    let key = guard.key().clone();
    let kind = Kind::named(warning::OVERLOAD, "calls that were dropped right after a long wait");
    if manager.driver.warnings().admit(kind, &key) {
        // The lock is still held, so a slow log must not delay this thread.
        manager.driver.spawn(async move {
            log::warn!(
                warning = warning::OVERLOAD, %key, ?waited,
                "calls keep being dropped right after a long wait, so the key is probably \
                 overloaded; set `timeout` well below that wait, and set or lower `max_waiters`"
            );
        });
    }
}
