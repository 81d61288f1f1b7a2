//! Simulates the latency and the bandwidth of a network path.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

/// The properties of each direction of each connection.
#[derive(Debug, Clone, Default)]
pub(super) struct Path {
    pub(super) latency: Duration,
    /// 0 means no limit.
    pub(super) bytes_per_second: Arc<AtomicU64>,
}

impl Path {
    pub(super) fn time_to_send(&self, chunk: &[u8]) -> Duration {
        let micros =
            (chunk.len() as u64 * 1_000_000).checked_div(self.bytes_per_second.load(Relaxed));
        Duration::from_micros(micros.unwrap_or(0))
    }

    /// Yields each chunk at its time of arrival. A separate thread reads ahead, so that any number
    /// of chunks can be in flight.
    pub(super) fn delay<'scope>(
        self,
        scope: &'scope Scope<'scope, '_>,
        chunks: impl Iterator<Item = Vec<u8>> + Send + 'scope,
    ) -> impl Iterator<Item = Vec<u8>> {
        let (sender, receiver) = mpsc::channel();
        scope.spawn(move || {
            let mut busy_until = Instant::now();
            for chunk in chunks {
                busy_until = busy_until.max(Instant::now()) + self.time_to_send(&chunk);
                if sender.send((busy_until + self.latency, chunk)).is_err() {
                    return;
                }
            }
        });
        receiver.into_iter().map(|(arrives_at, chunk)| {
            thread::sleep(arrives_at.saturating_duration_since(Instant::now()));
            chunk
        })
    }
}
