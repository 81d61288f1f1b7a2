//! Simulated time, in milliseconds since the workload began.

use std::{cell::Cell, fmt, time::Duration};

use tokio::time::Instant;

pub(crate) type Millis = u64;

/// Later than the end of any run, and small enough to add to.
pub(crate) const FOREVER: Millis = 1_000_000_000;

thread_local! {
    static ORIGIN: Cell<Option<Instant>> = const { Cell::new(None) };
}

pub(crate) fn start() {
    ORIGIN.set(Some(Instant::now()));
}

pub(crate) fn now() -> Millis {
    ORIGIN.get().map_or(0, |origin| origin.elapsed().as_millis() as Millis)
}

pub(crate) const fn ms(time: Millis) -> Duration {
    Duration::from_millis(time)
}

pub(crate) async fn sleep(time: Millis) {
    if time > 0 {
        tokio::time::sleep(ms(time)).await;
    }
}

pub(crate) async fn sleep_until(time: Millis) {
    sleep(time.saturating_sub(now())).await;
}

/// A period that includes both of its ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Span {
    pub(crate) from: Millis,
    pub(crate) to: Millis,
}

impl Span {
    pub(crate) fn new(from: Millis, to: Millis) -> Self {
        Self { from, to }
    }

    pub(crate) fn at(time: Millis) -> Self {
        Self::new(time, time)
    }

    pub(crate) fn length(self) -> Millis {
        self.to.saturating_sub(self.from)
    }

    pub(crate) fn extended(self, by: Millis) -> Self {
        Self::new(self.from, self.to + by)
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.from <= other.to && other.from <= self.to
    }

    /// The parts of this span that none of `covers` includes.
    pub(crate) fn without(self, mut covers: Vec<Self>) -> Vec<Self> {
        covers.retain(|cover| cover.overlaps(self));
        covers.push(Self::at(self.to));
        covers.sort();

        let mut gaps = Vec::new();
        let mut covered_until = self.from;
        for cover in covers {
            if cover.from > covered_until {
                gaps.push(Self::new(covered_until, cover.from));
            }
            covered_until = covered_until.max(cover.to);
        }
        gaps
    }
}

impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to {
            FOREVER.. => write!(f, "{}..", self.from),
            to => write!(f, "{}..{to}", self.from),
        }
    }
}
