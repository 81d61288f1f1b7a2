//! Calls that leave a payment open: what their students are told, and who settles it.

use hostel::hostel::{Hostel, Step};
use hostel::provider::{Entry, LocalProvider, Provider, ProviderError};

use crate::command::{hostel, number, sound_reports};
use crate::house::{local, room_of, step_by_step, stop_at};

/// A provider that executes each capture, but responds with an error.
#[derive(Clone)]
struct FailingCaptures(LocalProvider, ProviderError);

impl Provider for FailingCaptures {
    async fn authorise(&self, key: &str, amount: i64) -> Result<(), ProviderError> {
        self.0.authorise(key, amount).await
    }

    async fn capture(&self, key: &str) -> Result<(), ProviderError> {
        self.0.capture(key).await?;
        Err(self.1.clone())
    }

    async fn refund(&self, key: &str) -> Result<(), ProviderError> {
        self.0.refund(key).await
    }

    async fn books(&self) -> Result<Vec<Entry>, ProviderError> {
        self.0.books().await
    }
}

#[tokio::test]
async fn retry_that_cannot_settle_has_an_unknown_outcome() {
    let books = ProviderError::Books(std::io::Error::other("the connection was reset").into());

    for failure in [ProviderError::TimedOut, books, ProviderError::Closed] {
        let hostel = local().await;
        let Hostel { name, locks, store, provider, steps } = hostel.clone();
        let provider = FailingCaptures(provider, failure);
        let failing = Hostel { name, locks, store, provider, steps };

        let first = failing.reserve("ann", 1, "a").await.expect("she has the bed");
        let retry = failing.reserve("ann", 1, "a").await.expect_err("the capture fails again");

        assert!(!first.settled);
        assert!(retry.leaves_open(), "{retry:?}");

        hostel.recover().await.expect("it can be read");
        assert_eq!(room_of(&hostel, "ann").await, Some(1));
    }
}

#[tokio::test]
async fn recovery_frees_the_bed_of_a_client_that_has_disconnected() {
    let hostel = local().await;
    let (stepping, mut reached) = step_by_step(&hostel);

    let mut call = Box::pin(stepping.reserve("ann", 1, "a"));
    while stop_at(&mut call, &mut reached, 0).await.expect("it runs").step != Step::BedTaken {}
    drop(call);
    hostel.reserve("bob", 1, "early").await.expect_err("the bed is still held");

    let recovery = hostel.recover().await.expect("it can be read");

    assert_eq!(recovery.settled.refunded, 1);
    hostel.reserve("bob", 1, "late").await.expect("it is free");
    assert_eq!(room_of(&hostel, "bob").await, Some(1));
}

/// The slow provider makes the visits last longer than the time between two recoveries.
#[test]
fn demo_recovers_while_its_visits_run() {
    let slow = ["--chaos", "0.6", "--payment-time", "700ms", "--json"];

    let report = sound_reports(&hostel(&slow)).remove(0);

    let settled = &report["recovered_meanwhile"];
    assert!(number(settled, "captured") + number(settled, "refunded") > 0, "{report}");
}
