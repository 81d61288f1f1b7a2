//! A manager and its callers.

use std::future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cache_lock::{
    LockError, LockManager, LockOptions, SingleFlight, SingleFlightError, cache_lock,
};
use test_support::Proxy;
use tokio::time::{Instant, sleep};

use super::tally::{Fate, Tally};
use super::workloads::{Call, LongBody, ms};

/// The manual's shortest lease for an outage of 2 s. All other options keep their defaults.
pub(super) const EXPIRE: Duration = ms(4000);
pub(super) const OPTIONS: LockOptions = LockOptions::new().expire(EXPIRE);

/// An empty body takes about 10 µs with its hand-over, which is less than the clock's resolution. So
/// one in this many takes a millisecond. Otherwise a manager without rivals would stop the clock.
const EMPTY_BODIES_PER_TICK: u64 = 100;

pub(super) struct Process {
    pub(super) number: usize,
    pub(super) locks: LockManager,
    /// Its own path to each server.
    pub(super) paths: Vec<Proxy>,
    pub(super) body: Duration,
    pub(super) long_body: Option<LongBody>,
    pub(super) tally: Arc<Mutex<Tally>>,
}

impl Process {
    pub(super) async fn call_in_loop(self: Arc<Self>, call: Call) {
        while self.tally().is_counting() {
            let began = Instant::now();
            let result = self.call(call).await;
            if self.tally().is_dead(self.number) {
                return;
            }
            self.tally().record_call(self.number, began.elapsed(), &result);

            // These calls may take no time. Their periods differ, so that none is always first.
            let needs_pause = result.is_err() || matches!(call, Call::Try | Call::Flight);
            match call {
                Call::ColdStart => return,
                Call::Visit => sleep(ms(1000)).await,
                Call::Hurried => sleep(ms(100)).await,
                _ if needs_pause => sleep(ms(20 + self.number as u64)).await,
                _ => {}
            }
        }
    }

    async fn call(self: &Arc<Self>, call: Call) -> Result<(), LockError> {
        let locks = &self.locks;
        let options = match call {
            Call::Fair => OPTIONS.fair(true),
            Call::Retained | Call::RetainedSet => OPTIONS.retain(ms(50)),
            Call::Try => OPTIONS.timeout(Duration::ZERO).hold_at_least(ms(100)),
            Call::Visit | Call::Patient => OPTIONS.timeout(ms(10_000)),
            Call::Hurried => OPTIONS.timeout(ms(500)),
            _ => OPTIONS,
        };

        // The guards have no common trait.
        macro_rules! hold {
            ($acquire:expr) => {{
                let guard = $acquire.await?;
                self.section().await;
                guard.release().await.map(drop)
            }};
        }

        match call {
            Call::Fenced
            | Call::Fair
            | Call::Retained
            | Call::Visit
            | Call::Patient
            | Call::Hurried => {
                hold!(locks.acquire("a", &options))
            }
            Call::Unfenced | Call::Try => hold!(locks.acquire_unfenced("a", &options)),
            Call::Read => hold!(locks.acquire_read("a", &options)),
            Call::Permit => hold!(locks.acquire_permit("a", 3, &options)),
            Call::Set | Call::RetainedSet => hold!(locks.acquire_all(["a", "b"], &options)),
            Call::Combine => locks.scope(combine(Arc::clone(self), vec![0])).await.map(drop),
            Call::Fleet => locks.scope(fleet(Arc::clone(self), vec![0])).await.map(drop),
            Call::Flight => self.flight(ms(100)).await,
            Call::ColdStart => self.flight(ms(60_000)).await,
            Call::Clients(_) => unreachable!("they make no loop of calls"),
        }
    }

    async fn flight(&self, lifetime: Duration) -> Result<(), LockError> {
        let flight = SingleFlight::new().lock(OPTIONS).record(lifetime);
        let compute = async || {
            self.section().await;
            Ok::<_, LockError>(0)
        };

        let value = self.locks.single_flight("a", &flight, compute).await;
        value.map(drop).map_err(SingleFlightError::into_inner)
    }

    pub(super) async fn section(&self) {
        if self.tally().begin_section(self.number) == Fate::Dies {
            for path in &self.paths {
                path.refuse();
            }
            return future::pending().await;
        }

        sleep(self.next_body()).await;
        self.tally().end_section(self.number);
    }

    fn next_body(&self) -> Duration {
        let number = self.tally().sections();

        match self.long_body {
            Some(LongBody::Half(time)) if fastrand::bool() => time,
            Some(LongBody::OnePercent(time)) if fastrand::u8(..100) == 0 => time,
            Some(LongBody::FivePercent(time)) if fastrand::u8(..20) == 0 => time,
            Some(LongBody::Once(time, slow))
                if number == slow && self.tally().take_slow_section() =>
            {
                time
            }
            _ if self.body.is_zero() && number.is_multiple_of(EMPTY_BODIES_PER_TICK) => ms(1),
            _ => self.body,
        }
    }

    pub(super) fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().expect("no panic")
    }
}

#[cache_lock(prefix = "a", options = OPTIONS, combine = items)]
async fn combine(
    #[lock_shared] process: Arc<Process>,
    items: Vec<u8>,
) -> Result<Vec<u8>, LockError> {
    process.section().await;
    Ok(items)
}

#[cache_lock(prefix = "a", options = OPTIONS, combine = items, fleet = "costs", max_hold = "15s")]
async fn fleet(#[lock_shared] process: Arc<Process>, items: Vec<u8>) -> Result<Vec<u8>, LockError> {
    process.section().await;
    Ok(items)
}
