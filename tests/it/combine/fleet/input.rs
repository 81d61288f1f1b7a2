//! Items and results that JSON would change, and parcels of other functions.

use super::*;
use crate::common::log::Log;

simulated! {
    alone:
        changed_item_runs_locally_and_changed_result_is_an_error,
        changed_result_fails_only_its_own_member,
        error_of_serde_quotes_no_item_or_result,
        parcel_of_another_type_is_returned,
        parcel_with_an_unknown_field_is_returned,
        only_calls_of_one_function_share_a_group,
        result_that_changes_its_type_is_not_blamed_on_nan;
}

type Values = Result<Vec<Option<f64>>, LockError>;

#[cache_lock(prefix = "ratio", combine = divisors, fleet = "divide", with = locks, options = PATIENT)]
async fn divide(#[lock_shared] locks: LockManager, divisors: Vec<Option<f64>>) -> Values {
    Ok(divisors.into_iter().map(|divisor| Some(1.0 / divisor?)).collect())
}

async fn changed_item_runs_locally_and_changed_result_is_an_error() {
    for store in [TestStore::memory(), TestStore::redis()] {
        let locks = store.manager().await;
        assert_eq!(
            divide(locks.clone(), vec![Some(4.0), None]).await.ok(),
            Some(vec![Some(0.25), None])
        );
        assert_eq!(locks.stats().went_local, 0);
        assert_eq!(
            divide(locks.clone(), vec![Some(f64::INFINITY)]).await.ok(),
            Some(vec![Some(0.0)])
        );
        assert_eq!(locks.stats().went_local, 1);

        let error = divide(locks, vec![Some(0.0)]).await.expect_err("JSON has no infinity");
        assert!(error.may_have_taken_effect() && error.to_string().contains("JSON"), "{error}");
    }
}

async fn changed_result_fails_only_its_own_member() {
    let store = TestStore::redis();
    let ([leader, member, other], _) = gathering(&store).await;
    let holder = leader.lock("ratio").await.expect("it is free");

    let mut calls = Vec::new();
    for (locks, divisor, room) in [(&leader, 1.0, 999), (&member, 0.0, 998), (&other, 2.0, 997)] {
        calls.push(tokio::spawn(divide(locks.clone(), vec![Some(divisor)])));
        wait_for_room(server_of(&store), room).await;
    }

    drop(holder);
    let results = futures_util::future::join_all(calls).await;
    let results = Vec::from_iter(results.into_iter().map(|result| result.expect("no panic").ok()));
    assert_eq!(results, [Some(vec![Some(1.0)]), None, Some(vec![Some(0.5)])]);
}

async fn error_of_serde_quotes_no_item_or_result() {
    /// It is written as a string, and read as a number.
    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    struct Card(#[serde(serialize_with = "as_secret")] u8);

    fn as_secret<S: serde::Serializer>(_: &u8, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("sk_live")
    }

    #[cache_lock(prefix = "card", combine = cards, fleet = "charge")]
    async fn charge(cards: Vec<Card>) -> Result<Vec<Card>, LockError> {
        Ok(cards)
    }

    let log = Log::record();
    let charged = LockManager::in_memory().scope(charge(vec![Card(1)])).await;
    let error = charged.expect_err("the result cannot be read").to_string();
    let warnings = log.matching(|record| record.field("fleet") == "charge");

    for text in [&error, warnings[0].field("reason")] {
        assert!(text.contains("line 1") && !text.contains("sk_live"), "{text}");
    }
}

async fn parcel_of_another_type_is_returned() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([leader, ..], holder) = gathering(&store).await;
    let server = server_of(&store);
    let call = shop.post(server, &leader, &[1], 4).await;

    let id = open_group(server);
    let group = format!("stock:{{stock:7}}:{id}.group:result");
    server.cli(&["HSET", &group, "cl2:other.1.0:1", "8 [\"ann\"]", "cl2:other.1.0:2", "11 [2]"]);

    drop(holder);
    sold(call).await;
    wait_until_idle(&leader).await;
    assert_eq!(
        ["cl2:other.1.0:1", "cl2:other.1.0:2"].map(|id| server.cli(&["HGET", &group, id])),
        ["", "[20]"]
    );
}

async fn parcel_with_an_unknown_field_is_returned() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Order {
        buyer: u32,
    }

    #[cache_lock(prefix = "stock", key = "7", combine = orders, fleet = "sell-v1", with = locks)]
    async fn sell_one_each(#[lock_shared] locks: LockManager, orders: Vec<Order>) -> Sold {
        Ok(orders.iter().map(|order| order.buyer).collect())
    }

    let store = TestStore::redis();
    let ([leader, ..], holder) = gathering(&store).await;
    let server = server_of(&store);
    let call = tokio::spawn(sell_one_each(leader.clone(), vec![Order { buyer: 1 }]));
    wait_for_room(server, 999).await;

    let group = format!("stock:{{stock:7}}:{}.group:result", open_group(server));
    let [newer, same] = ["cl2:other.1.0:1", "cl2:other.1.0:2"];
    server.cli(&["HSET", &group, newer, r#"26 [{"buyer":2,"quantity":3}]"#]);
    server.cli(&["HSET", &group, same, r#"39 [{"buyer":3}]"#]);

    drop(holder);
    sold(call).await;
    wait_until_idle(&leader).await;
    assert_eq!([newer, same].map(|id| server.cli(&["HGET", &group, id])), ["", "[3]"]);
}

#[cache_lock(prefix = "twin", combine = items, fleet = "twin", with = locks, options = PATIENT)]
async fn double(#[lock_shared] locks: LockManager, items: Vec<u32>) -> Result<Vec<u32>, LockError> {
    Ok(items.into_iter().map(|item| item * 2).collect())
}

#[cache_lock(prefix = "twin", combine = items, fleet = "twin", with = locks, options = PATIENT)]
async fn triple(#[lock_shared] locks: LockManager, items: Vec<u32>) -> Result<Vec<u32>, LockError> {
    Ok(items.into_iter().map(|item| item * 3).collect())
}

#[cache_lock(prefix = "twin", key = "", combine = items, fleet = "twin", with = locks, options = PATIENT)]
async fn apply(
    #[lock_shared] locks: LockManager,
    #[lock_shared] change: impl Fn(u32) -> u32 + Send + 'static,
    items: Vec<u32>,
) -> Result<Vec<u32>, LockError> {
    Ok(items.into_iter().map(change).collect())
}

/// The two instances of `apply` even have the same `type_name`.
async fn only_calls_of_one_function_share_a_group() {
    let store = TestStore::redis();
    let ([leader, member, other], _) = gathering(&store).await;
    let holder = other.lock("twin").await.expect("it is free");

    let mut calls = Vec::new();
    for (locks, room) in [(&leader, 999), (&member, 998)] {
        calls.push(tokio::spawn(double(locks.clone(), vec![10])));
        calls.push(tokio::spawn(triple(locks.clone(), vec![10])));
        calls.push(tokio::spawn(apply(locks.clone(), |item| item + 1, vec![10])));
        calls.push(tokio::spawn(apply(locks.clone(), |item| item - 1, vec![10])));
        wait_for_room(server_of(&store), 4 * room).await;
    }

    drop(holder);
    for (call, result) in calls.into_iter().zip([20, 30, 11, 9].repeat(2)) {
        assert_eq!(call.await.expect("no panic").ok(), Some(vec![result]));
    }
    assert_eq!([leader, member].map(|locks| locks.stats().groups), [4, 0]);
}

async fn result_that_changes_its_type_is_not_blamed_on_nan() {
    /// Like `Bson`, it reads a small number as its smallest type.
    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    #[serde(untagged)]
    enum Number {
        Int32(i32),
        Int64(i64),
    }

    #[cache_lock(prefix = "number", combine = items, fleet = "widen")]
    async fn widen(items: Vec<i64>) -> Result<Vec<Number>, LockError> {
        Ok(items.into_iter().map(Number::Int64).collect())
    }

    let result = LockManager::in_memory().scope(widen(vec![1])).await;
    let message = result.expect_err("JSON changes it").to_string();
    assert!(message.contains("Int64") && !message.contains("NaN"), "{message}");
}
