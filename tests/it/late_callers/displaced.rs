//! A call that is woken for a parked call's offer, and joins the queue again.

use std::{collections::BTreeSet, pin::pin};

use cache_lock::{LockManager, LockOptions};
use test_support::{Proxy, RedisServer};
use tokio::time::sleep;

use crate::common::{
    poll::assert_pending,
    simulated::{ms, simulated},
};

simulated! {
    alone: timeout_just_after_an_untaken_offer_is_contention;
}

async fn timeout_just_after_an_untaken_offer_is_contention() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ms(50));
    let locks = LockManager::connect(&server.url_through(link.port())).await.expect("it runs");
    // With this lease, an offer ends before any waiter is woken to take it over.
    let options = LockOptions::new().expire(ms(1000));

    for is_permit in [false, true] {
        let mut outcomes = BTreeSet::new();

        for timeout in (500..1100).step_by(20) {
            let key = format!("room-{is_permit}-{timeout}");
            let enter = async |timeout| {
                let options = options.timeout(ms(timeout));
                if is_permit {
                    locks.acquire_permit(&key, 1, &options).await.map(drop)
                } else {
                    locks.acquire(&key, &options).await.map(drop)
                }
            };

            let holder = if is_permit {
                Box::new(locks.acquire_permit(&key, 1, &options).await.expect("it is free"))
                    as Box<dyn Send>
            } else {
                Box::new(locks.acquire(&key, &options).await.expect("it is free"))
            };
            let mut parked = pin!(enter(5000));
            assert_pending(&mut parked);

            let leave = async {
                sleep(ms(500)).await;
                drop(holder);
            };
            let (result, ()) = tokio::join!(enter(timeout), leave);

            outcomes.insert(result.is_ok());
            if let Err(error) = result {
                assert!(error.is_contended(), "{key}: {error}");
            }
        }

        assert_eq!(outcomes.len(), 2, "the timeouts lie on both sides of the offer's end");
    }
}
