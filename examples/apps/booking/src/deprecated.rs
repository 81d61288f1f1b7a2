//! The metrics of locks under their names of release af5cf83, for dashboards and alerts that still
//! use them.
//!
//! The library's `cache_lock_*` metrics replace them.

use std::time::Duration;

use cache_lock::{LockManager, LockStats};
use metrics::{counter, describe_counter, describe_histogram, histogram};
use metrics_exporter_prometheus::PrometheusHandle;

const LOCK_WAIT: &str = "booking_lock_wait_seconds";

/// Records how long a booking waited for the lock of its slot.
pub(crate) fn record_lock_wait(waited: Duration) {
    histogram!(LOCK_WAIT).record(waited);
}

/// Renders all metrics of the process, including the deprecated ones.
pub(crate) fn render_with_old_metrics(recorded: &PrometheusHandle, locks: &LockManager) -> String {
    let LockStats { acquired, contended, failed, lost, handed_over, .. } = locks.stats();
    for (name, count, successor) in [
        ("booking_locks_acquired_total", acquired, "cache_lock_acquisitions_total"),
        ("booking_locks_contended_total", contended, "cache_lock_acquisitions_total"),
        ("booking_locks_failed_total", failed, "cache_lock_acquisitions_total"),
        ("booking_locks_lost_total", lost, "cache_lock_lost_total"),
        ("booking_locks_handed_over_total", handed_over, "cache_lock_handed_over_total"),
    ] {
        describe_counter!(name, format!("Deprecated: use {successor}"));
        counter!(name).absolute(count);
    }
    describe_histogram!(LOCK_WAIT, "Deprecated: use cache_lock_wait_seconds");
    // Registers it, so that it is there before the first booking.
    let _ = histogram!(LOCK_WAIT);

    // A query selects a bucket by the text of its bound, and whole bounds had a decimal point.
    let bucket = |bound| format!("{LOCK_WAIT}_bucket{{le=\"{bound}\"}}");
    recorded.render().replace(&bucket("1"), &bucket("1.0")).replace(&bucket("10"), &bucket("10.0"))
}
