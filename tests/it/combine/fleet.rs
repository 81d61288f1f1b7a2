//! Groups that span managers.

mod failures;
mod input;

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use cache_lock::{LockError, LockGuard, LockManager, LockOptions, cache_lock};
use test_support::{LONG_LEASE, RedisServer, Reply, wait_until};
use tokio::{sync::Semaphore, task::JoinHandle};

use crate::common::{
    fleet::{Fleet, PATIENT, on_store},
    waiters::wait_until_idle,
};

on_store!(redis: calls_of_all_managers_share_a_group, full_group_is_followed_by_another, drain_waits_for_posted_calls);
on_store!(cluster: calls_of_all_managers_share_a_group, full_group_is_followed_by_another, drain_waits_for_posted_calls);

const KEY: &str = "stock:7";
/// The body fails for this item.
const BAD: u32 = 666;

/// Each body waits for a permit of `gate`.
struct Shop {
    groups: Mutex<Vec<Vec<u32>>>,
    gate: Semaphore,
}

#[derive(Debug)]
enum Error {
    Lock(LockError),
    BadItem,
}

impl From<LockError> for Error {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

type Sold = Result<Vec<u32>, Error>;

#[cache_lock(
    prefix = "stock", key = "7", combine = buyers, combine_at_most = 5, fleet = "sell-v1", with = locks, options = options
)]
async fn sell(
    #[lock_shared] locks: LockManager,
    #[lock_shared] options: LockOptions,
    #[lock_shared] shop: Arc<Shop>,
    buyers: Vec<u32>,
) -> Sold {
    shop.groups.lock().expect("no panic").push(buyers.clone());
    drop(shop.gate.acquire().await);
    if buyers.contains(&BAD) {
        return Err(Error::BadItem);
    }
    Ok(buyers.into_iter().map(|buyer| buyer * 10).collect())
}

impl Shop {
    fn open() -> Arc<Self> {
        Arc::new(Self { groups: Mutex::default(), gate: Semaphore::new(1) })
    }

    fn groups(&self) -> Vec<Vec<u32>> {
        self.groups.lock().expect("no panic").clone()
    }

    fn call(
        self: &Arc<Self>,
        locks: &LockManager,
        buyers: &[u32],
    ) -> Pin<Box<dyn Future<Output = Sold> + Send>> {
        Box::pin(sell(locks.clone(), PATIENT, Arc::clone(self), buyers.to_vec()))
    }

    /// Returns once the groups on the server have this many places left, so the call has been
    /// posted.
    fn post(
        self: &Arc<Self>,
        server: &RedisServer,
        locks: &LockManager,
        buyers: &[u32],
        room: i64,
    ) -> JoinHandle<Sold> {
        let call = tokio::spawn(self.call(locks, buyers));
        wait_for_room(server, room);
        call
    }
}

fn wait_for_room(server: &RedisServer, room: i64) {
    const SUM: &str = "local sum = 0 for _, key in ipairs(redis.call('KEYS', '*.group:result')) do \
        sum = sum + math.max(redis.call('HGET', key, 'room') or 0, 0) end return sum";
    let key = ["EVAL", SUM, "1", KEY];
    wait_until("the call is posted", || server.command(&key) == Ok(Reply::Integer(room)));
}

fn server_of(fleet: &Fleet) -> &RedisServer {
    match fleet {
        Fleet::Cluster(cluster) => cluster.primary(cluster.slot(KEY)),
        _ => fleet.server().expect("it has a server"),
    }
}

/// Its requests do not time out on a busy machine.
async fn manager(fleet: &Fleet) -> LockManager {
    fleet.build(builder()).await
}

fn builder() -> cache_lock::LockManagerBuilder {
    LockManager::builder().expire(LONG_LEASE).attempt_timeout(Duration::from_secs(20))
}

/// Three managers, and a lock of a fourth behind which their calls gather.
async fn gathering(fleet: &Fleet) -> ([LockManager; 3], LockGuard) {
    let holder = manager(fleet).await.lock(KEY).await.expect("it is free");
    ([manager(fleet).await, manager(fleet).await, manager(fleet).await], holder)
}

async fn sold(call: JoinHandle<Sold>) -> Vec<u32> {
    call.await.expect("no panic").expect("the sale succeeds")
}

async fn calls_of_all_managers_share_a_group(fleet: Fleet) {
    let ((managers, holder), shop, server) =
        (gathering(&fleet).await, Shop::open(), server_of(&fleet));
    let first = shop.post(server, &managers[0], &[1], 4);
    let second = shop.post(server, &managers[1], &[2, 3], 2);
    let third = shop.post(server, &managers[2], &[4], 1);
    let fourth = shop.post(server, &managers[0], &[5], 0);
    drop(holder);
    let results = [sold(first).await, sold(second).await, sold(third).await, sold(fourth).await];
    assert_eq!(results, [vec![10], vec![20, 30], vec![40], vec![50]]);
    assert_eq!(shop.groups(), [[1, 2, 3, 4, 5]]);
    assert_eq!(
        managers.each_ref().map(|locks| (locks.stats().groups, locks.stats().went_local)),
        [(1, 0), (0, 0), (0, 0)]
    );
    for locks in &managers {
        wait_until_idle(locks).await;
    }
    assert_eq!(Arc::strong_count(&shop), 1);
    wait_until("the group's record has expired", || fleet.records() == 0);
}

async fn full_group_is_followed_by_another(fleet: Fleet) {
    let ((managers, holder), shop, server) =
        (gathering(&fleet).await, Shop::open(), server_of(&fleet));
    let first = shop.post(server, &managers[0], &[1, 2, 3, 4], 1);
    let second = shop.post(server, &managers[1], &[5, 6], 4);
    let third = shop.post(server, &managers[2], &[7], 3);
    drop(holder);
    assert_eq!(
        [sold(first).await.len(), sold(second).await.len(), sold(third).await.len()],
        [4, 2, 1]
    );
    let mut groups = shop.groups();
    groups.sort();
    assert_eq!(groups, [vec![1, 2, 3, 4], vec![5, 6, 7]]);
}

async fn drain_waits_for_posted_calls(fleet: Fleet) {
    let (([leader, member, _], holder), shop, server) =
        (gathering(&fleet).await, Shop::open(), server_of(&fleet));
    let calls = [shop.post(server, &leader, &[1], 4), shop.post(server, &member, &[2], 3)];
    let drains = [&leader, &member].map(|locks| {
        let locks = locks.clone();
        tokio::spawn(async move { locks.drain(Duration::MAX).await })
    });
    for locks in [&leader, &member] {
        while locks.ping().await.is_ok() {}
        assert!(matches!(shop.call(locks, &[3]).await, Err(Error::Lock(LockError::ShutDown))));
    }
    drop(holder);
    for (call, drain) in calls.into_iter().zip(drains) {
        assert_eq!((sold(call).await.len(), drain.await.ok()), (1, Some(0)));
    }
    assert_eq!(shop.groups(), [[1, 2]]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespaces_have_their_own_groups() {
    let (fleet, shop) = (Fleet::redis(), Shop::open());
    let (server, of) =
        (server_of(&fleet), async |name| fleet.build(builder().namespace(name)).await);
    let (leader, member, other) = (of("a").await, of("a").await, of("b").await);
    let holder = leader.lock(KEY).await.expect("it is free");
    let calls = [shop.post(server, &leader, &[1], 4), shop.post(server, &member, &[2], 3)];
    assert_eq!(shop.call(&other, &[3]).await.ok(), Some(vec![30]));
    drop(holder);
    for call in calls {
        sold(call).await;
    }
    assert_eq!(shop.groups(), [vec![3], vec![1, 2]]);
}

#[cache_lock(prefix = "user", with = locks, options = PATIENT)]
async fn as_user(locks: LockManager, shop: Arc<Shop>) -> Sold {
    shop.call(&locks, &[2]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_member_keeps_its_enclosing_lock_until_the_verdict() {
    let (fleet, shop) = (Fleet::redis(), Shop::open());
    let (([leader, member, other], holder), server) = (gathering(&fleet).await, server_of(&fleet));
    let first = shop.post(server, &leader, &[1], 4);
    let dropped = tokio::spawn(as_user(member.clone(), Arc::clone(&shop)));
    wait_for_room(server, 3);
    for call in [first, dropped] {
        call.abort();
        assert!(call.await.is_err());
    }
    assert!(other.try_lock("user").await.expect("the server runs").is_none());
    drop(holder);
    drop(other.acquire("user", &PATIENT).await.expect("it is released"));
    assert_eq!(shop.groups(), [[1, 2]]);
}
