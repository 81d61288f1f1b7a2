//! Callers exclude each other and are served with each option at its least value, at 1, and at its
//! greatest value. `tests/simulation/README.md` lists the values of all tests.

use std::{cell::Cell, time::Duration};

use cache_lock::{LockError, LockManager, LockManagerBuilder, LockOptions, cache_lock};
use futures_util::future::join_all;
use test_support::RedisServer;
use tokio::time::sleep;

use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore},
    waiters::{wait_until_clean, wait_until_idle},
};

simulated! {
    each_store:
        #[cfg(feature = "heavy")] options_of_a_call,
        #[cfg(feature = "heavy")] options_of_the_manager,
        longest_minimum_hold,
        sizes_of_a_group;
    alone:
        #[cfg(feature = "heavy")] restart_waits,
        databases;
}

const NANOSECOND: Duration = Duration::from_nanos(1);
const SECOND: Duration = ms(1000);
const MINUTE: Duration = ms(60_000);
const HOUR: Duration = ms(3_600_000);
const DAY: Duration = ms(86_400_000);

/// Three callers in each of two processes want one lock. Returns how many get it.
async fn compete(store: &TestStore, builder: &LockManagerBuilder, options: LockOptions) -> usize {
    let managers = [store.build(builder.clone()).await, store.build(builder.clone()).await];
    let last_token = Cell::new(None);

    let call = async |locks: &LockManager| {
        let section = locks.run("room", &options, async |lock| {
            let token = Some(lock.token());
            assert!(last_token.replace(token) < token);

            sleep(ms(40)).await;
            assert_eq!(last_token.get(), token, "another section has begun");
        });

        match section.await {
            Ok(()) => 1,
            Err(error) if error.is_contended() => 0,
            Err(error) => panic!("{builder:?}, {options:?}: {error}"),
        }
    };
    let served = join_all(managers.iter().cycle().take(6).map(call)).await;

    for locks in &managers {
        wait_until_idle(locks).await;
    }
    served.iter().sum()
}

#[cfg(feature = "heavy")]
async fn options_of_a_call(store: TestStore) {
    let builder = LockManager::builder();

    for options in [
        PATIENT.timeout(Duration::MAX),
        PATIENT.expire(ms(100)),
        PATIENT.expire(ms(100)).renew(false),
        PATIENT.expire(DAY),
        PATIENT.expire(ms(100)).max_hold(ms(100)),
        PATIENT.max_hold(Duration::MAX),
        PATIENT.retain(NANOSECOND),
        PATIENT.retain(SECOND),
        PATIENT.hold_at_least(NANOSECOND),
    ] {
        assert_eq!(compete(&store, &builder, options).await, 6, "{options:?}");
    }

    for timeout in [Duration::ZERO, NANOSECOND, ms(1)] {
        assert_eq!(compete(&store, &builder, PATIENT.timeout(timeout)).await, 1, "{timeout:?}");
    }
}

async fn longest_minimum_hold(store: TestStore) {
    let options = LockOptions::new().expire(SECOND).hold_at_least(DAY);
    assert_eq!(compete(&store, &LockManager::builder(), options).await, 1);
}

#[cfg(feature = "heavy")]
async fn options_of_the_manager(store: TestStore) {
    let of = || LockManager::builder().timeout(MINUTE).expire(HOUR);

    for builder in [
        of().timeout(Duration::MAX),
        of().expire(ms(100)),
        of().expire(DAY),
        of().attempt_timeout(ms(10)),
        of().attempt_timeout(MINUTE),
        of().background_release(true),
        of().retain(ms(1)),
        of().retain(SECOND),
        of().connect_timeout(MINUTE),
        of().keepalive(SECOND),
        of().keepalive(HOUR),
        of().cluster_refresh(SECOND),
        of().cluster_refresh(HOUR),
        of().fence_lifetime(SECOND),
        of().fence_lifetime(365 * DAY),
        of().namespace("n"),
        of().namespace("n".repeat(128)),
        of().label("").client_name(""),
        of().label("l").client_name("c"),
        of().label("~".repeat(64)).client_name("c".repeat(1000)),
        of().strict(),
    ] {
        assert_eq!(compete(&store, &builder, LockOptions::new()).await, 6, "{builder:?}");
    }

    assert_eq!(compete(&store, &of().timeout(Duration::ZERO), LockOptions::new()).await, 1);

    let hurried = store.cold_manager(of().connect_timeout(ms(10)));
    assert!(hurried.lock("room").await.is_ok());
}

#[cfg(feature = "heavy")]
async fn restart_waits() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let urls = servers.each_ref().map(RedisServer::url);
    let connect = async |wait| {
        let builder = LockManager::builder().timeout(3 * SECOND).restart_wait(wait);
        builder.connect_quorum(&urls).await.expect("the servers run")
    };

    let guard = connect(ms(100)).await.lock("room").await.expect("the wait ends");
    let rival = connect(ms(100)).await.lock("room").await;
    assert!(rival.is_err_and(|error| error.is_contended()) && !guard.is_lost());

    let refused = connect(DAY).await.lock("room").await.expect_err("the servers have just started");
    assert!(refused.is_retryable() && !refused.is_contended(), "{refused}");
}

async fn databases() {
    let server = RedisServer::start();
    let url = server.url();

    let mut guards = Vec::new();
    for number in [0, 1, 15] {
        let locks = LockManager::builder().database(number).connect(&url).await.expect("it exists");
        guards.push(locks.acquire("room", &ONCE).await.expect("each database has its own locks"));
    }

    let missing = LockManager::builder().database(u32::MAX).connect(&url).await;
    assert!(missing.is_err_and(|error| !error.is_retryable()));
}

#[tokio::test]
async fn more_replicas_than_exist_grant_no_lock() {
    let server = RedisServer::start();
    let builder = LockManager::builder().replicas(u32::MAX);
    let locks = builder.connect_lazy(&server.url()).expect("it is a URL");

    let refused = locks.acquire("room", &ONCE).await.expect_err("no replica confirms it");
    assert!(refused.is_retryable() && !refused.is_contended(), "{refused}");
    wait_until_clean(&server).await;
}

const UNLIMITED: usize = usize::MAX;

/// Returns the sizes of the groups in which five calls run.
macro_rules! sizes {
    ($locks:ident, $($arguments:tt)+) => {{
        #[cache_lock(prefix = "stock", combine = items, $($arguments)+)]
        async fn size(items: Vec<u8>) -> Result<Vec<usize>, LockError> {
            Ok(vec![items.len(); items.len()])
        }

        let held = $locks.lock("stock").await.expect("it is free");
        let calls = $locks.scope(join_all((0..5).map(|item| size(vec![item]))));
        let gate = async {
            sleep(ms(100)).await;
            drop(held);
        };

        let (sizes, ()) = tokio::join!(biased; calls, gate);
        Vec::from_iter(sizes.into_iter().flat_map(|size| size.expect("it is served")))
    }};
}

async fn sizes_of_a_group(store: TestStore) {
    let locks = store.manager().await;

    assert_eq!(sizes!(locks, combine_at_most = 1), [1; 5]);
    assert_eq!(sizes!(locks, combine_at_most = UNLIMITED), [5; 5]);

    {
        assert_eq!(sizes!(locks, combine_at_most = 1, fleet = "f"), [1; 5]);
        assert_eq!(sizes!(locks, combine_at_most = UNLIMITED, fleet = "f"), [5; 5]);
    }
}
