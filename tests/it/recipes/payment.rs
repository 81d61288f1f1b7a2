//! The recipe "A payment that a client retries", followed by its tests.

use std::{sync::Arc, time::Duration};

use cache_lock::{LockError, LockKey, LockManager, LockOptions, OnLost};
use cache_lock::{SingleFlight, single_flight::Recorded};
use tokio::{sync::Mutex, task::JoinError, time::sleep};

/// `timeout` suits clients that wait 30 s, and `expire` outlasts a failover of 32 s. A lost lock
/// does not interrupt a charge.
const LOCK: LockOptions = LockOptions::new()
    .timeout(Duration::from_secs(20))
    .expire(Duration::from_secs(70))
    .on_lost(OnLost::Finish);
const ONCE: SingleFlight<Recorded> =
    SingleFlight::new().lock(LOCK).record(Duration::from_hours(24));

#[derive(Clone, Copy, PartialEq)]
struct Order {
    item: u32,
    cents: u64,
}

#[derive(Debug, thiserror::Error)]
enum PayError {
    #[error("the request needs an ID")]
    EmptyId,
    #[error("this ID belongs to another request")]
    ReusedId,
    #[error("the payment is not visible yet; try again with the same ID")]
    NotFound,
    #[error("try again with the same ID: {0}")]
    Lock(#[from] LockError),
    #[error("the payment was interrupted: {0}")]
    Interrupted(#[from] JoinError),
}

/// Returns the payment's number. A retry returns the same number, and charges nothing.
async fn pay(
    locks: &LockManager,
    provider: &Arc<Provider>,
    customer: u64,
    request_id: &str,
    order: Order,
) -> Result<usize, PayError> {
    if request_id.trim().is_empty() {
        return Err(PayError::EmptyId);
    }

    // Two customers may choose the same ID.
    let key = LockKey::new("payment").part(customer).part(request_id);
    let locks = locks.clone();
    let charging = Arc::clone(provider);
    let reference = key.to_string();
    let charge = async move || charging.charge(&reference, order).await;

    // The task goes on if the client disconnects. It records only the payment's number.
    let flight = tokio::spawn(async move { locks.single_flight(key, &ONCE, charge).await });
    let payment = flight.await?.map_err(|error| error.into_inner())?;

    match provider.order_of(payment).await {
        Some(paid) if paid == order => Ok(payment),
        Some(_) => Err(PayError::ReusedId),
        None => Err(PayError::NotFound),
    }
}

/// Stands for your payment provider and your table of payments.
#[derive(Default)]
struct Provider(Mutex<Vec<Order>>);

impl Provider {
    /// Send `_reference` as the provider's own idempotency key.
    async fn charge(&self, _reference: &str, order: Order) -> Result<usize, PayError> {
        let mut payments = self.0.lock().await;
        payments.push(order);
        sleep(Duration::from_millis(100)).await;
        Ok(payments.len() - 1)
    }

    async fn order_of(&self, payment: usize) -> Option<Order> {
        self.0.lock().await.get(payment).copied()
    }
}

mod tests {
    use std::assert_matches;

    use anyhow::{Result, ensure};
    use tokio::time::timeout;

    use super::*;
    use crate::{
        common::{
            simulated::{ms, simulated},
            store::TestStore,
        },
        recipes::{
            assert_is_in_manual,
            sweep::{Fleet, fail_each_request},
        },
    };

    simulated! {
        [memory, redis]:
            customers_with_the_same_id_get_their_own_payments,
            empty_or_reused_id_is_refused,
            payment_outlives_its_client;
    }

    const BOOK: Order = Order { item: 1, cents: 1200 };
    const LAMP: Order = Order { item: 2, cents: 1200 };

    async fn charges(provider: &Provider) -> usize {
        provider.0.lock().await.len()
    }

    async fn customers_with_the_same_id_get_their_own_payments(store: TestStore) {
        let locks = store.manager().await;
        let provider = Arc::default();

        for (customer, payment) in [(7, 0), (8, 1), (7, 0), (8, 1)] {
            let paid = pay(&locks, &provider, customer, "1001", BOOK).await;
            assert_eq!(paid.expect("it is valid"), payment);
        }
        assert_eq!(charges(&provider).await, 2);
    }

    async fn empty_or_reused_id_is_refused(store: TestStore) {
        let locks = store.manager().await;
        let provider = Arc::default();

        for id in ["", " "] {
            assert_matches!(pay(&locks, &provider, 7, id, BOOK).await, Err(PayError::EmptyId));
        }

        pay(&locks, &provider, 7, "1001", BOOK).await.expect("it is valid");
        assert_matches!(pay(&locks, &provider, 7, "1001", LAMP).await, Err(PayError::ReusedId));
        assert_eq!(charges(&provider).await, 1);
    }

    async fn payment_outlives_its_client(store: TestStore) {
        let here = store.manager().await;
        let there = store.manager().await;
        let provider = Arc::default();

        let disconnected = timeout(ms(50), pay(&here, &provider, 7, "1001", BOOK)).await;
        assert!(disconnected.is_err());

        assert_eq!(pay(&there, &provider, 7, "1001", BOOK).await.expect("it is valid"), 0);
        assert_eq!(charges(&provider).await, 1);
    }

    async fn assert_charged_once(provider: &Provider, payments: [usize; 2]) -> Result<()> {
        let charges = charges(provider).await;
        ensure!(charges == 1 && payments == [0, 0], "{charges} charges");
        Ok(())
    }

    #[cfg(feature = "heavy")]
    #[test]
    fn payment_is_charged_once_beside_a_waiting_process() {
        fail_each_request(async |fleet: &Fleet| {
            let [here, there] = &fleet.processes;
            let provider = Arc::default();

            let retry = async {
                sleep(ms(50)).await;
                pay(there, &provider, 7, "1001", BOOK).await
            };
            let payments = tokio::try_join!(biased; pay(here, &provider, 7, "1001", BOOK), retry)?;

            assert_charged_once(&provider, payments.into()).await
        });
    }

    #[cfg(feature = "heavy")]
    #[test]
    fn payment_is_charged_once_if_it_is_retried_after_an_exit() {
        fail_each_request(async |fleet: &Fleet| {
            let [here, there] = &fleet.processes;
            let provider = Arc::default();

            let first = pay(here, &provider, 7, "1001", BOOK).await?;
            fleet.exit(0);
            let second = pay(there, &provider, 7, "1001", BOOK).await?;

            assert_charged_once(&provider, [first, second]).await
        });
    }

    #[test]
    fn manual_shows_the_tested_code() {
        assert_is_in_manual(include_str!("payment.rs"), "\nmod tests");
    }
}
