//! Reads the metric of lost locks, as an operator's alert would.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

/// The losses that all processes have counted.
#[derive(Debug, Default, Clone, Copy, Hash)]
pub(crate) struct Losses {
    /// The server no longer had the record.
    pub(crate) gone: u64,
    /// The lease ended by the holder's clock, or by a shutdown.
    pub(crate) ended: u64,
}

#[derive(Default)]
pub(crate) struct LossRecorder {
    gone: Arc<AtomicU64>,
    ended: Arc<AtomicU64>,
}

impl LossRecorder {
    pub(crate) fn losses(&self) -> Losses {
        Losses { gone: self.gone.load(SeqCst), ended: self.ended.load(SeqCst) }
    }
}

impl Recorder for LossRecorder {
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        if key.name() != "cache_lock_lost_total" {
            return Counter::noop();
        }

        let is_gone = key.labels().any(|label| label.value() == "gone");
        let count = Arc::clone(if is_gone { &self.gone } else { &self.ended });
        Counter::from_arc(count)
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }

    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
}
