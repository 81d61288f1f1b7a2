//! Values that are recorded for all processes.

use std::{assert_matches, time::Duration};

use cache_lock::{LockError, LockManager, OnLost, SingleFlight, SingleFlightError};
use test_support::{RedisServer, simulation::ROUND_TRIP};
use tokio::time::sleep;

use super::{HOUR, RECORDED, Work, all, call, calling, sorted};
use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{PATIENT, SHORT_LEASE, TestStore, on_each_store_but_quorum},
    timing::{assert_at_most, first_script_call},
};

on_each_store_but_quorum!(
    record_is_found_by_others,
    value_that_is_too_large_is_not_recorded,
    options_out_of_range_are_refused
);

simulated! {
    without_quorum: record_ends_with_its_time, late_holder_records_nothing;
    alone:
        record_is_json_with_expiry_of_its_ttl,
        round_trips_are_those_of_docs,
        delete_during_a_flight_takes_effect_only_under_its_lock;
}

async fn record_is_found_by_others(store: TestStore) {
    let work = Work::that_is_done();
    for _ in 0..3 {
        let locks = store.manager().await;
        for _ in 0..3 {
            assert_eq!(call(locks.clone(), RECORDED, work.clone()).await.ok(), Some(1));
        }
    }
    assert_eq!(work.begun(), 1);
}

async fn record_ends_with_its_time(store: TestStore) {
    let locks = store.manager().await;
    let work = Work::that_is_done();
    let brief = SingleFlight::new().record(ms(100));

    for number in 1..4 {
        assert_eq!(call(locks.clone(), brief, work.clone()).await.ok(), Some(number));

        sleep(ms(90)).await;
        assert_eq!(call(locks.clone(), brief, work.clone()).await.ok(), Some(number));

        sleep(ms(10)).await;
    }
}

async fn value_that_is_too_large_is_not_recorded(store: TestStore) {
    let log = Log::record();
    let locks = store.manager().await;
    let work = Work::that_is_done();

    // The JSON encoding adds two quotes.
    for (max_size, computed) in [(9, [1, 2]), (10, [3, 3])] {
        let options = RECORDED.max_size(max_size).repeatable();
        for number in computed {
            let compute = async || {
                let _ = work.compute().await;
                Ok::<_, !>("12345678".to_owned())
            };
            let value = locks.single_flight("room", &options, compute).await;
            assert_eq!(value.ok().as_deref(), Some("12345678"));
            assert_eq!(work.begun(), number, "{max_size}");
        }
    }

    let warnings = log.matching(|record| record.field("error").ends_with("`max_size` is 9"));
    assert!(!warnings.is_empty());
    assert!(warnings.iter().all(|record| record.field("warning").contains("not_recorded")));
}

/// A holder is stopped for longer than its lease, and then finishes its work.
async fn late_holder_records_nothing(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let options = SingleFlight::new().lock(SHORT_LEASE.on_lost(OnLost::Finish)).record(HOUR);
    let work = Work::that_is_done();

    let late = here.single_flight("room", &options, async || {
        // This call waits until the lease expires.
        assert_eq!(call(there.clone(), RECORDED, work.clone()).await.ok(), Some(1));
        Ok::<_, !>(1000)
    });
    assert_eq!(late.await.ok(), Some(1000));
    assert_eq!(call(here.clone(), RECORDED, work.clone()).await.ok(), Some(1));
}

async fn options_out_of_range_are_refused(store: TestStore) {
    let locks = store.manager().await;
    let work = Work::that_is_done();
    for (name, options) in [
        ("record", SingleFlight::new().record(Duration::ZERO)),
        ("record", SingleFlight::new().record(Duration::MAX)),
        ("stale", SingleFlight::new().record(HOUR).stale(Duration::MAX)),
        ("expire", RECORDED.lock(PATIENT.expire(Duration::ZERO))),
    ] {
        let error = call(locks.clone(), options, work.clone()).await.expect_err("out of range");
        assert_matches!(&error,
                SingleFlightError::Lock(LockError::InvalidOption { option, .. }) if *option == name);
    }
    let error = locks.single_flight("", &RECORDED, async || work.compute().await).await;
    let error = error.expect_err("a key has characters");
    assert_matches!(&error, SingleFlightError::Lock(LockError::InvalidKey { .. }));
    assert_eq!(work.begun(), 0);
}

async fn record_is_json_with_expiry_of_its_ttl() {
    let store = TestStore::redis();
    let server = store.server().expect("it is on Redis");
    let locks = store.manager().await;
    let values = async || Ok::<_, !>(vec![1, 2]);
    let options = RECORDED.stale(HOUR);
    locks.single_flight("house:room", &options, values).await.expect("no error");

    let name = "house:{house:room}:result";
    assert_eq!(server.cli(&["GET", name]), "[1,2]");

    let left: u64 = server.cli(&["PTTL", name]).parse().expect("it has an end");
    // The reply to the write and the release have taken time since.
    assert_at_most(2 * HOUR - ms(left), ROUND_TRIP / 2 + first_script_call(&store));
    assert_eq!(server.cli(&["EXISTS", "house:room"]), "0");
}

/// Checks the counts in docs/internals/calls.md.
async fn round_trips_are_those_of_docs() {
    let store = TestStore::redis();
    let server = store.server().expect("it is on Redis");
    let locks = store.manager().await;
    let work = Work::that_is_done();
    call(locks.clone(), RECORDED, work.clone()).await.expect("no error");

    // Counts the requests except for the plain SET, and the reads, including those in scripts.
    let cost = async |options, callers: usize| {
        server.cli(&["CONFIG", "RESETSTAT"]);
        let calls: Vec<_> = (0..callers).map(|_| calling(&locks, options, &work)).collect();
        let (values, _) = sorted(&all(calls).await);
        assert_eq!(values.len(), callers);

        let ranges = server.calls("getrange");
        (server.calls("evalsha") + server.calls("eval") + ranges, server.calls("get") + ranges)
    };
    assert_eq!(cost(RECORDED, 1).await, (1, 1));
    // The others have begun after the first caller's read, and share a second one.
    assert_eq!(cost(RECORDED, 100).await, (2, 2));
    assert_eq!(cost(RECORDED.stale(Duration::from_mins(1)), 100).await, (2, 2));

    server.cli(&["DEL", "room:{room}:result"]);
    // One lookup before the lock and one under it. Recording the value and releasing each read the
    // lock, which a plain command acquired. The second lookup and the write also read the note.
    assert_eq!(cost(RECORDED, 100).await, (4, 6));
    assert_eq!(server.calls("set"), 2, "the lock and the record");
}

/// The rights that docs/redis/acl.md gives suffice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rights_of_readme_suffice() {
    let rules =
        "resetchannels ~room ~room:* +eval +evalsha +set +get +del +pttl +pexpire +time +info";
    let server = RedisServer::builder().user("app", "word", rules).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it is let in");
    let work = Work::that_is_done();
    for options in [RECORDED, RECORDED.stale(HOUR), RECORDED] {
        let value = call(locks.clone(), options, work.clone()).await;
        assert!(value.is_ok(), "{value:?}");
    }
}

/// The caller gets its value even if the value cannot be recorded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn value_is_returned_if_redis_is_full() {
    let store = TestStore::redis();
    let server = store.server().expect("it is on Redis");
    let locks = store.manager().await;
    let compute = async || {
        server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
        Ok::<_, !>(7)
    };
    let value = locks.single_flight("room", &RECORDED, compute).await;
    assert_eq!(value.ok(), Some(7));
    assert_eq!(server.cli(&["EXISTS", "room:{room}:result"]), "0");
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
}

async fn delete_during_a_flight_takes_effect_only_under_its_lock() {
    for (takes_lock, next_value) in [(true, 2), (false, 1)] {
        let server = RedisServer::start();
        let connect = async || LockManager::connect(&server.url()).await.expect("it runs");
        let [locks, operator] = [connect().await, connect().await];
        let work = Work::that_waits();

        let finish_work = async {
            sleep(ms(200)).await;
            work.let_go();
        };
        let delete = async {
            sleep(ms(100)).await;
            let _guard = if takes_lock { Some(operator.lock("room").await) } else { None };
            server.cli(&["DEL", "room:{room}:result"]);
        };
        let flight = call(locks.clone(), RECORDED, work.clone());
        let (first, (), ()) = tokio::join!(biased; flight, finish_work, delete);

        assert_eq!(first.ok(), Some(1));
        assert_eq!(call(locks, RECORDED, work).await.ok(), Some(next_value));
    }
}
