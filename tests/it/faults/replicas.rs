//! One request under `replicas(1)` whose locks have different outcomes.

use std::{
    assert_matches,
    sync::{Arc, Mutex},
};

use cache_lock::{LockError, LockManager, LockOptions, LostReason};
use futures_util::future::join_all;
use test_support::{Proxy, RedisServer, Verdict};
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, records},
    timing::{TICK, assert_within, validity},
    waiters::wait_until_idle,
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] renewal_counts_only_for_the_leases_that_are_held_and_confirmed,
        each_acquisition_of_a_batch_has_its_own_outcome,
        #[cfg(feature = "heavy")] set_is_refused_unless_each_lock_is_confirmed;
}

const OPTIONS: LockOptions = ONCE.expire(ms(9000));
const KEYS: [&str; 3] = ["room:0", "room:1", "room:2"];

/// A real replica would acknowledge in real time, so the reply to `WAIT` is scripted.
struct Primary {
    server: RedisServer,
    _proxy: Proxy,
    replicas: Arc<Mutex<u8>>,
    locks: LockManager,
}

impl Primary {
    async fn start() -> Self {
        let server = RedisServer::start();
        let replicas = Arc::new(Mutex::new(1));

        let acknowledging = Arc::clone(&replicas);
        let proxy = Proxy::with_rule(server.port(), move |command, _| match command {
            [name, ..] if name == "WAIT" => {
                let script = format!("return {}", acknowledging.lock().expect("no panic"));
                Verdict::Instead(vec!["EVAL".to_owned(), script, "0".to_owned()])
            }
            _ => Verdict::Pass,
        });

        let url = server.url_through(proxy.port());
        let locks = LockManager::builder().replicas(1).connect(&url).await.expect("it runs");
        Self { server, _proxy: proxy, replicas, locks }
    }

    fn set_lag(&self, lags: bool) {
        *self.replicas.lock().expect("no panic") = u8::from(!lags);
    }
}

/// Each position of the odd lock, with and without a replica that lags.
fn cases() -> impl Iterator<Item = (usize, bool)> {
    (0..KEYS.len()).flat_map(|odd| [(odd, false), (odd, true)])
}

#[cfg(feature = "heavy")]
async fn renewal_counts_only_for_the_leases_that_are_held_and_confirmed() {
    for (gone, lags) in cases() {
        let primary = Primary::start().await;
        let start = Instant::now();
        let guards = join_all(KEYS.map(|key| primary.locks.acquire(key, &OPTIONS))).await;
        let acquisition = start.elapsed();

        primary.set_lag(lags);
        primary.server.cli(&["DEL", KEYS[gone]]);
        let losses = guards.iter().map(async |guard| {
            let guard = guard.as_ref().expect("it is free");
            tokio::select! {
                reason = guard.lost() => Some((reason, start.elapsed())),
                () = sleep(ms(20_000)) => None,
            }
        });

        for (position, loss) in join_all(losses).await.into_iter().enumerate() {
            match loss {
                Some((LostReason::Gone, time)) if position == gone => assert!(time < ms(3100)),
                Some((LostReason::Expired, time)) if position != gone && lags => {
                    let end = validity(ms(9000));
                    assert_within(time, end..=end + acquisition + TICK);
                }
                None if position != gone && !lags => {}
                other => panic!("lock {position}, while {gone} is gone; lag: {lags}: {other:?}"),
            }
        }
    }
}

async fn each_acquisition_of_a_batch_has_its_own_outcome() {
    for lags in [false, true] {
        let primary = Primary::start().await;
        primary.set_lag(lags);

        // The first requests go alone, and the others share a script.
        let keys = Vec::from_iter((0..30).map(|number| format!("room:{number}")));
        for three in keys.chunks(3) {
            primary.server.cli(&["SET", &three[0], "rival"]);
            primary.server.cli(&["HSET", &three[1], "wrong", "type"]);
        }
        let results =
            join_all(keys.iter().map(|key| primary.locks.acquire(&**key, &OPTIONS))).await;

        for three in results.chunks(3) {
            assert_matches!(three[0], Err(LockError::Contended { .. }), "{three:?}");
            assert!(three[1].as_ref().is_err_and(|error| !error.is_retryable()), "{three:?}");
            match &three[2] {
                Ok(_) => assert!(!lags),
                Err(error) => assert!(lags && error.to_string().contains("replicas"), "{error}"),
            }
        }

        drop(results);
        wait_until_idle(&primary.locks).await;
        assert_eq!(records(&primary.server), 20);
    }
}

#[cfg(feature = "heavy")]
async fn set_is_refused_unless_each_lock_is_confirmed() {
    for (taken, lags) in cases() {
        let primary = Primary::start().await;
        primary.set_lag(lags);
        primary.server.cli(&["SET", KEYS[taken], "rival"]);

        let error = primary.locks.acquire_all(KEYS, &OPTIONS).await.expect_err("one is taken");
        assert_eq!(error.is_contended(), !lags || taken == 0, "lock {taken}: {error}");
        wait_until_idle(&primary.locks).await;
        assert_eq!(records(&primary.server), 1);

        primary.server.cli(&["DEL", KEYS[taken]]);
        assert_eq!(primary.locks.acquire_all(KEYS, &OPTIONS).await.is_ok(), !lags);
        wait_until_idle(&primary.locks).await;
        assert_eq!(records(&primary.server), 0);
    }
}
