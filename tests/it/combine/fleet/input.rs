//! Items and results that JSON would change, and parcels of other functions.

use super::*;

simulated! {
    alone:
        changed_item_runs_locally_and_changed_result_is_an_error,
        changed_result_fails_only_its_own_member,
        parcel_of_another_type_is_returned,
        two_functions_with_one_name_keep_their_items;
}

type Values = Result<Vec<Option<f64>>, LockError>;

#[cache_lock(prefix = "ratio", combine = divisors, fleet = "divide", with = locks, options = PATIENT)]
async fn divide(#[lock_shared] locks: LockManager, divisors: Vec<Option<f64>>) -> Values {
    Ok(divisors.into_iter().map(|divisor| Some(1.0 / divisor?)).collect())
}

async fn changed_item_runs_locally_and_changed_result_is_an_error() {
    for fleet in [Fleet::memory(), Fleet::redis()] {
        let locks = fleet.manager().await;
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
    let fleet = Fleet::redis();
    let ([leader, member, other], _) = gathering(&fleet).await;
    let holder = leader.lock("ratio").await.expect("it is free");

    let mut calls = Vec::new();
    for (locks, divisor, room) in [(&leader, 1.0, 999), (&member, 0.0, 998), (&other, 2.0, 997)] {
        calls.push(tokio::spawn(divide(locks.clone(), vec![Some(divisor)])));
        wait_for_room(server_of(&fleet), room).await;
    }

    drop(holder);
    let results = futures_util::future::join_all(calls).await;
    let results = Vec::from_iter(results.into_iter().map(|result| result.expect("no panic").ok()));
    assert_eq!(results, [Some(vec![Some(1.0)]), None, Some(vec![Some(0.5)])]);
}

async fn parcel_of_another_type_is_returned() {
    let fleet = Fleet::redis();
    let shop = Shop::open();
    let ([leader, ..], holder) = gathering(&fleet).await;
    let server = server_of(&fleet);
    let call = shop.post(server, &leader, &[1], 4).await;

    let id = server.cli(&["GET", "stock:{stock:7}:sell-v1.open:result"]);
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

#[cache_lock(prefix = "twin", combine = items, fleet = "twin", with = locks, options = PATIENT)]
async fn double(#[lock_shared] locks: LockManager, items: Vec<u32>) -> Result<Vec<u32>, LockError> {
    Ok(items.into_iter().map(|item| item * 2).collect())
}

#[cache_lock(prefix = "twin", combine = items, fleet = "twin", with = locks, options = PATIENT)]
async fn triple(#[lock_shared] locks: LockManager, items: Vec<u32>) -> Result<Vec<u32>, LockError> {
    Ok(items.into_iter().map(|item| item * 3).collect())
}

async fn two_functions_with_one_name_keep_their_items() {
    let fleet = Fleet::redis();
    let locks = fleet.manager().await;
    let holder = locks.lock("twin").await.expect("it is free");

    let first = tokio::spawn(double(locks.clone(), vec![1]));
    wait_for_room(server_of(&fleet), 999).await;
    let second = tokio::spawn(triple(locks.clone(), vec![1]));
    eventually("it has gone local", || locks.stats().went_local == 1).await;

    drop(holder);
    assert_eq!(
        [first.await, second.await].map(|call| call.expect("no panic").ok()),
        [Some(vec![2]), Some(vec![3])]
    );
}
