//! Many processes wait for one recorded flight, and read its value without the lock.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{LockError, LockManager, LockOptions, SingleFlight, SingleFlightError};
use futures_util::future::join_all;
use test_support::{Direction, Fault, Proxy, RedisServer, Verdict};
use tokio::time::{Instant, sleep};

use super::HOUR;
use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, TestStore},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] all_get_the_value_soon_after_it_is_recorded,
        #[cfg(feature = "heavy")] exit_after_the_call_leaves_no_lock,
        #[cfg(feature = "heavy")] only_the_leader_waits_for_its_request_and_not_with_a_background_release,
        #[cfg(feature = "heavy")] long_computation_causes_no_further_reads,
        last_read_does_not_outlast_the_timeout;
    [redis, cluster]:
        value_is_read_before_the_timeout_if_its_lock_stays_taken;
}

const VALUE: &str = "room:{room}:result";
/// Of a user with pushes, and of one without.
const RIGHTS: [&str; 2] = ["~* &* +@all", "~* +@all -@pubsub"];

async fn flight(
    locks: &LockManager,
    options: LockOptions,
    work: Duration,
) -> Result<u8, LockError> {
    let compute = async || {
        sleep(work).await;
        Ok::<_, LockError>(7)
    };

    let flight = SingleFlight::new().lock(options).record(HOUR);
    locks.single_flight("room", &flight, compute).await.map_err(SingleFlightError::into_inner)
}

#[cfg(feature = "heavy")]
async fn all_get_the_value_soon_after_it_is_recorded() {
    for rights in RIGHTS {
        for work in [ms(10), ms(500), ms(1500)] {
            let server = RedisServer::builder().user("app", "word", rights).start();
            let path = Proxy::with_latency(server.port(), ms(9));
            let url = format!("redis://app:word@127.0.0.1:{}", path.port());

            let builder = LockManager::builder().namespace("shop");
            let managers = join_all((0..40).map(|_| builder.clone().connect(&url))).await;
            let managers =
                Vec::from_iter(managers.into_iter().map(|locks| locks.expect("it runs")));

            let start = Instant::now();
            let calls = managers.iter().map(|locks| flight(locks, LockOptions::new(), work));
            for value in join_all(calls).await {
                assert_eq!(value.expect("the value is recorded in time"), 7);
            }
            assert!(start.elapsed() < work + ms(400), "{rights}, {work:?}: {:?}", start.elapsed());
        }
    }
}

/// Managers whose requests take different times, so that their reads end at different moments.
async fn crowd(server: &RedisServer, background_release: bool) -> Vec<(LockManager, Proxy)> {
    let connect = async |number: u64| {
        let path = Proxy::with_latency(server.port(), ms(2 + number));
        let url = format!("redis://app:word@127.0.0.1:{}", path.port());
        let builder = LockManager::builder().background_release(background_release);

        (builder.connect(&url).await.expect("it runs"), path)
    };

    join_all((0..12).map(connect)).await
}

#[cfg(feature = "heavy")]
async fn exit_after_the_call_leaves_no_lock() {
    for rights in RIGHTS {
        for work in (10..200).step_by(20).map(ms) {
            let server = RedisServer::builder().user("app", "word", rights).start();

            let call_and_exit = async |(locks, path): &(LockManager, Proxy)| {
                assert_eq!(flight(locks, PATIENT, work).await.ok(), Some(7));

                // What a process has sent before its exit still arrives.
                path.set(Direction::Replies, Fault::Swallow);
                sleep(ms(20)).await;
                path.refuse();
            };
            let crowd = crowd(&server, false).await;
            join_all(crowd.iter().map(call_and_exit)).await;

            assert_eq!(server.cli(&["EXISTS", "room"]), "0", "{rights}, {work:?}");
        }
    }
}

#[cfg(feature = "heavy")]
async fn only_the_leader_waits_for_its_request_and_not_with_a_background_release() {
    for background_release in [false, true] {
        let server = RedisServer::builder().user("app", "word", RIGHTS[1]).start();

        let end_of_call = async |locks: &LockManager| {
            assert_eq!(flight(locks, PATIENT, ms(100)).await.ok(), Some(7));
            Instant::now()
        };
        let leader_is_later = async |(locks, _): &(LockManager, Proxy)| {
            let (leader, follower) = tokio::join!(biased; end_of_call(locks), end_of_call(locks));
            leader > follower
        };
        let crowd = crowd(&server, background_release).await;
        let later = join_all(crowd.iter().map(leader_is_later)).await;

        // The first of them computes, and also waits for the write of its value.
        assert_eq!(later[1..].contains(&true), !background_release, "{later:?}");
    }
}

#[cfg(feature = "heavy")]
async fn long_computation_causes_no_further_reads() {
    for rights in RIGHTS {
        let server = RedisServer::builder().user("app", "word", rights).start();
        let reads = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&reads);
        let path = Proxy::with_rule(server.port(), move |command, _| {
            if command.iter().any(|word| word == VALUE) {
                counted.fetch_add(1, SeqCst);
            }
            Verdict::Pass
        });

        let leader = LockManager::connect(&server.url_of_user("app")).await.expect("it runs");
        let url = format!("redis://app:word@127.0.0.1:{}", path.port());
        let waiter = LockManager::connect(&url).await.expect("it runs");

        let waiting = async {
            sleep(ms(100)).await;
            flight(&waiter, PATIENT, Duration::ZERO).await
        };
        let counting = async {
            sleep(ms(9000)).await;
            reads.load(SeqCst)
        };
        let (led, waited, reads) =
            tokio::join!(biased; flight(&leader, PATIENT, ms(10_000)), waiting, counting);

        assert_eq!((led.ok(), waited.ok(), reads), (Some(7), Some(7), 1), "{rights}");
    }
}

/// As if the holder had died between its write and its release.
async fn value_is_read_before_the_timeout_if_its_lock_stays_taken(store: TestStore) {
    let locks = store.manager().await;
    let _dead = store.manager().await.lock("room").await.expect("it is free");
    let server = match &store {
        TestStore::Cluster(cluster) => cluster.primary(cluster.slot(VALUE)),
        _ => store.server().expect("it has one"),
    };

    let call = || flight(&locks, LockOptions::new(), Duration::ZERO);
    let write = async {
        sleep(ms(1500)).await;
        server.cli(&["SET", VALUE, "8", "PX", "60000"]);
    };

    let (leader, follower, ()) = tokio::join!(biased; call(), call(), write);
    assert_eq!((leader.ok(), follower.ok()), (Some(8), Some(8)));
}

async fn last_read_does_not_outlast_the_timeout() {
    let server = RedisServer::start();
    let holder = LockManager::connect(&server.url()).await.expect("it runs");
    let _held = holder.lock("room").await.expect("it is free");
    let proxy = Proxy::start(server.port());
    let locks = LockManager::connect(&server.url_through(proxy.port())).await.expect("it runs");

    let started = Instant::now();
    let call = flight(&locks, LockOptions::new().timeout(ms(2000)), Duration::ZERO);
    let silence = async {
        sleep(ms(1850)).await;
        proxy.swallow();
    };

    let (outcome, ()) = tokio::join!(biased; call, silence);
    outcome.expect_err("the lock stays taken");
    assert!(started.elapsed() <= ms(2001), "{:?}", started.elapsed());
}
