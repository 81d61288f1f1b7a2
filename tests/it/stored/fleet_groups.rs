//! The pointers, parcels and verdicts of fleet groups.

use std::assert_matches;

use cache_lock::{LockError, LockManager, LockStats, cache_lock};
use test_support::{RedisServer, wait_until};
use tokio::task::JoinHandle;

use super::{FIRST, Outcome, SECOND, connect, masked};
use crate::common::store::PATIENT;

/// Each buyer, with its position in the group.
type Receipts = Vec<(u8, u8)>;

#[cache_lock(prefix = "stock", key = "{item}", combine = buyers, fleet = "sell-v1", options = PATIENT)]
async fn sell(item: u8, buyers: Vec<u8>) -> Result<Receipts, LockError> {
    Ok(buyers.into_iter().zip(1..).collect())
}

fn buy(locks: &LockManager, buyer: u8) -> JoinHandle<Result<Receipts, LockError>> {
    tokio::spawn(locks.scope(sell(7, vec![buyer])))
}

fn group_record(id: &str) -> String {
    format!("stock:{{stock:7}}:{id}.group:result")
}

/// Waits for an open group, and returns the name of its pointer. The function's part of that name
/// differs between builds.
fn pointer(server: &RedisServer) -> String {
    let find = || server.cli(&["KEYS", "stock:{stock:7}:sell-v1.?*.open:result"]);
    wait_until("a group is open", || !find().is_empty());
    find()
}

/// Stores an open group of another process, and returns the name of its record.
fn store_group(server: &RedisServer, pointer: &str) -> String {
    let group = group_record(FIRST);
    server.cli(&["HSET", &group, "room", "999", "bytes", "0"]);
    server.cli(&["PEXPIRE", &group, "3600000"]);
    server.cli(&["SET", pointer, FIRST, "PX", "50000"]);
    group
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_serves_stored_parcels_and_writes_their_verdict() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;
    let guard = locks.acquire("stock:7", &PATIENT).await?;

    let call = buy(&locks, 10);
    let id = server.cli(&["GET", &pointer(&server)]);
    let group = group_record(&id);
    assert_eq!(masked(&id), "cl2:MANAGER:ID");
    assert_eq!(server.cli(&["HMGET", &group, "room", "bytes"]), "999\n0");

    server.cli(&["HSET", &group, "room", "995", "bytes", "16"]);
    server.cli(&["HSET", &group, SECOND, "16 [30]\n[40,50]", FIRST, "4 [20]"]);
    guard.release().await?;
    assert_eq!(call.await??, [(10, 1)]);

    wait_until("the group has a verdict", || server.cli(&["HGET", &group, "done"]) == "1");
    assert_eq!(server.cli(&["HGET", &group, FIRST]), "[[20,2]]");
    assert_eq!(server.cli(&["HGET", &group, SECOND]), "[[30,3]]\n[[40,4],[50,5]]");
    Ok(())
}

/// Stores an open group, lets buyer 20 join it, and writes a verdict with this outcome.
async fn join_stored_group(outcome: &str) -> (Result<Receipts, LockError>, LockStats) {
    let server = RedisServer::start();
    let locks = connect(&server).await;

    // A first call reveals the name of the pointer.
    let guard = locks.acquire("stock:7", &PATIENT).await.expect("the lock is free");
    let first = buy(&locks, 10);
    let pointer = pointer(&server);
    drop(guard);
    first.await.expect("the call does not panic").expect("the sale succeeds");

    let group = store_group(&server, &pointer);
    let call = buy(&locks, 20);
    wait_until("the call has joined", || server.cli(&["HGET", &group, "room"]) == "998");

    let fields = server.cli(&["HKEYS", &group]);
    let parcel = fields.lines().find(|field| field.contains(':')).expect("there is a parcel");
    assert_eq!(masked(parcel), "cl2:MANAGER:ID");
    assert_eq!(server.cli(&["HGET", &group, parcel]), "4 [20]");

    server.cli(&["DEL", &pointer]);
    server.cli(&["HSET", &group, "done", "1", "room", "-1", "bytes", "0", parcel, outcome]);
    (call.await.expect("the call does not panic"), locks.stats())
}

#[tokio::test(flavor = "multi_thread")]
async fn member_follows_a_stored_pointer_and_reads_its_results() -> Outcome {
    let (served, stats) = join_stored_group("[[20,2]]").await;

    assert_eq!(served?, [(20, 2)]);
    assert_eq!((stats.went_local, stats.failed_groups), (0, 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn member_goes_local_after_a_stored_return() -> Outcome {
    let (returned, stats) = join_stored_group("").await;

    assert_eq!(returned?, [(20, 1)]);
    assert_eq!(stats.went_local, 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn member_reads_a_stored_failure() {
    let (failed, _) = join_stored_group("!the database is down").await;

    let error = failed.expect_err("the group has failed");
    assert_matches!(error, LockError::GroupFailed { .. });
    assert!(error.to_string().contains("the database is down"), "{error}");
    assert!(error.may_have_taken_effect());
}

/// The leader of such a group may run another function with the same `fleet`.
#[tokio::test(flavor = "multi_thread")]
async fn stored_pointer_that_names_no_function_is_left_alone() -> Outcome {
    const POINTER: &str = "stock:{stock:7}:sell-v1.open:result";
    let server = RedisServer::start();
    let locks = connect(&server).await;
    let group = store_group(&server, POINTER);

    assert_eq!(buy(&locks, 20).await??, [(20, 1)]);

    assert_eq!(server.cli(&["GET", POINTER]), FIRST);
    assert_eq!(server.cli(&["HGET", &group, "room"]), "999");
    Ok(())
}
