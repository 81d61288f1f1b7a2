//! A provider wrapper that injects faults.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{Entry, Provider, ProviderError, Result};

/// The faults to inject.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Faults {
    /// The probability that a payment is declined.
    pub declines: f64,
    /// The probability that a call times out. Half of these calls are executed anyway.
    pub timeouts: f64,
    /// How long each call takes.
    pub latency: Duration,
}

/// A provider that declines payments, adds latency, and loses requests and responses.
#[derive(Debug, Clone)]
pub struct FaultyProvider<P> {
    inner: P,
    faults: Faults,
    rng: Arc<Mutex<ChaCha8Rng>>,
}

/// The outcome that was drawn for a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Draw {
    Done,
    Declined,
    RequestLost,
    ResponseLost,
}

impl<P: Provider> FaultyProvider<P> {
    /// Wraps `inner` with the faults of `faults`. The same seed produces the same faults.
    #[must_use]
    pub fn new(inner: P, faults: Faults, seed: u64) -> Self {
        Self { inner, faults, rng: Arc::new(Mutex::new(ChaCha8Rng::seed_from_u64(seed))) }
    }

    fn roll(&self) -> Draw {
        let mut rng = self.rng.lock().unwrap_or_else(PoisonError::into_inner);
        let Faults { declines, timeouts, .. } = self.faults;
        let (declined, lost, before) =
            (rng.random::<f64>() < declines, rng.random::<f64>() < timeouts, rng.random());
        match (lost, before) {
            (true, true) => Draw::RequestLost,
            (true, false) => Draw::ResponseLost,
            _ if declined => Draw::Declined,
            _ => Draw::Done,
        }
    }

    async fn call(&self, draw: Draw, call: impl Future<Output = Result<()>>) -> Result<()> {
        if !self.faults.latency.is_zero() {
            tokio::time::sleep(self.faults.latency).await;
        }
        if draw == Draw::RequestLost {
            return Err(ProviderError::TimedOut);
        }
        let outcome = call.await;
        if draw == Draw::ResponseLost { Err(ProviderError::TimedOut) } else { outcome }
    }
}

impl<P: Provider> Provider for FaultyProvider<P> {
    async fn authorise(&self, key: &str, amount: i64) -> Result<()> {
        match self.roll() {
            Draw::Declined => Err(ProviderError::Declined),
            draw => self.call(draw, self.inner.authorise(key, amount)).await,
        }
    }

    async fn capture(&self, key: &str) -> Result<()> {
        self.call(self.roll(), self.inner.capture(key)).await
    }

    async fn refund(&self, key: &str) -> Result<()> {
        self.call(self.roll(), self.inner.refund(key)).await
    }

    async fn books(&self) -> Result<Vec<Entry>> {
        self.inner.books().await
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::provider::LocalProvider;

    fn provider(declines: f64, timeouts: f64) -> FaultyProvider<LocalProvider> {
        let faults = Faults { declines, timeouts, latency: Duration::ZERO };
        FaultyProvider::new(LocalProvider::default(), faults, 1)
    }

    #[tokio::test]
    async fn some_calls_that_time_out_were_executed() {
        let provider = provider(0.0, 1.0);
        for number in 0..100 {
            let response = provider.authorise(&format!("key-{number}"), 900).await;
            assert_matches!(response, Err(ProviderError::TimedOut));
        }
        let taken = provider.books().await.expect("they can be read").len();
        assert!((20..80).contains(&taken), "{taken} of 100");
    }

    #[tokio::test]
    async fn a_declined_payment_is_not_in_the_books() {
        let provider = provider(1.0, 0.0);
        let response = provider.authorise("key", 900).await;
        assert_matches!(response, Err(ProviderError::Declined));
        assert!(provider.refund("other").await.is_ok(), "only payments are declined");
        assert_eq!(provider.books().await.expect("they can be read").len(), 1);
    }
}
