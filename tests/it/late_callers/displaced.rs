//! A call that is woken for a parked call's offer, and joins the queue again.

use std::{collections::BTreeSet, fmt::Debug, pin::pin};

use cache_lock::{LockError, LockManager, LockOptions};
use test_support::{Proxy, RedisServer};
use tokio::time::sleep;

use crate::common::{
    poll::assert_pending,
    simulated::{ms, simulated},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] timeout_just_after_an_untaken_offer_is_contention,
        caller_that_returns_late_to_a_free_lock_meets_no_contention;
}

/// Takes an exclusive lock or the only permit. With this lease, an offer ends before any waiter is
/// woken to take it over.
async fn enter(
    locks: &LockManager,
    key: &str,
    is_permit: bool,
    timeout: u64,
) -> Result<Box<dyn Debug + Send>, LockError> {
    let options = LockOptions::new().expire(ms(1000)).timeout(ms(timeout));

    Ok(if is_permit {
        Box::new(locks.acquire_permit(key, 1, &options).await?)
    } else {
        Box::new(locks.acquire(key, &options).await?)
    })
}

#[cfg(feature = "heavy")]
async fn timeout_just_after_an_untaken_offer_is_contention() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ms(50));
    let locks = LockManager::connect(&server.url_through(link.port())).await.expect("it runs");

    for is_permit in [false, true] {
        let mut outcomes = BTreeSet::new();

        for timeout in (500..1100).step_by(20) {
            let key = format!("room-{is_permit}-{timeout}");
            let holder = enter(&locks, &key, is_permit, 5000).await.expect("it is free");
            let mut parked = pin!(enter(&locks, &key, is_permit, 5000));
            assert_pending(&mut parked);

            let leave = async {
                sleep(ms(500)).await;
                drop(holder);
            };
            let (result, ()) = tokio::join!(enter(&locks, &key, is_permit, timeout), leave);

            outcomes.insert(result.is_ok());
            if let Err(error) = result {
                assert!(error.is_contended(), "{key}: {error}");
            }
        }

        assert_eq!(outcomes.len(), 2, "the timeouts lie on both sides of the offer's end");
    }
}

/// `skip_if_locked` would otherwise skip a job that no caller has run.
async fn caller_that_returns_late_to_a_free_lock_meets_no_contention() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ms(20));
    let locks = LockManager::connect(&server.url_through(link.port())).await.expect("it runs");

    for is_permit in [false, true] {
        drop(enter(&locks, "other", is_permit, 5000).await.expect("it loads the script"));
        sleep(ms(500)).await;

        let key = format!("room-{is_permit}");
        let mut parked = pin!(enter(&locks, &key, is_permit, 5000));
        assert_pending(&mut parked);
        let mut late = pin!(enter(&locks, &key, is_permit, 600));
        assert_pending(&mut late);

        // Less than a round trip is left.
        sleep(ms(570)).await;
        let error = late.await.map(drop).expect_err("the reply comes too late");
        assert!(!error.is_contended(), "{key}: {error}");
    }
}
