//! Groups that span managers.

mod backlog;
mod failures;
mod input;
mod leaders;
mod outages;

use std::{
    assert_matches,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use cache_lock::{LockError, LockGuard, LockManager, LockOptions, cache_lock};
use test_support::{LONG_LEASE, Proxy, RedisServer, Reply, eventually};
use tokio::{sync::Semaphore, task::JoinHandle, time::sleep};

use crate::common::{
    simulated::simulated,
    store::{PATIENT, TestStore},
    waiters::wait_until_idle,
};

simulated! {
    [redis, cluster]:
        calls_of_all_managers_share_a_group,
        full_group_is_followed_by_another,
        drain_waits_for_posted_calls;
    alone:
        namespaces_have_their_own_groups,
        dropped_member_keeps_its_enclosing_lock_until_the_verdict;
}

const KEY: &str = "stock:7";
/// The body fails for this item.
const BAD: u32 = 666;
/// How long a group's record outlasts its last renewal.
const GROUP_LIFETIME: Duration = Duration::from_secs(5);
const VERDICT_LIFETIME: Duration = Duration::from_secs(20);

/// Each body waits for a permit of `gate`, and then for `work`.
struct Shop {
    groups: Mutex<Vec<Vec<u32>>>,
    gate: Semaphore,
    work: Duration,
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
    if !shop.work.is_zero() {
        sleep(shop.work).await;
    }

    if buyers.contains(&BAD) {
        return Err(Error::BadItem);
    }
    Ok(buyers.into_iter().map(|buyer| buyer * 10).collect())
}

impl Shop {
    fn open() -> Arc<Self> {
        Self::slow(Duration::ZERO)
    }

    fn slow(work: Duration) -> Arc<Self> {
        Arc::new(Self { groups: Mutex::default(), gate: Semaphore::new(1), work })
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
    async fn post(
        self: &Arc<Self>,
        server: &RedisServer,
        locks: &LockManager,
        buyers: &[u32],
        room: i64,
    ) -> JoinHandle<Sold> {
        let call = tokio::spawn(self.call(locks, buyers));
        wait_for_room(server, room).await;
        call
    }
}

async fn wait_for_room(server: &RedisServer, room: i64) {
    const SUM: &str = "local sum = 0 for _, key in ipairs(redis.call('KEYS', '*.group:result')) do \
        sum = sum + math.max(redis.call('HGET', key, 'room') or 0, 0) end return sum";
    let key = ["EVAL", SUM, "1", KEY];
    eventually("the call is posted", || server.command(&key) == Ok(Reply::Integer(room))).await;
}

fn server_of(store: &TestStore) -> &RedisServer {
    match store {
        TestStore::Cluster(cluster) => cluster.primary(cluster.slot(KEY)),
        _ => store.server().expect("it has a server"),
    }
}

fn builder() -> cache_lock::LockManagerBuilder {
    LockManager::builder().expire(LONG_LEASE)
}

fn is_group_failed(sold: &Sold, text: &str) -> bool {
    matches!(sold, Err(Error::Lock(LockError::GroupFailed { reason, .. })) if reason.contains(text))
}

/// Returns the ID of the open group.
fn open_group(server: &RedisServer) -> String {
    let pointer = server.cli(&["KEYS", "stock:{stock:7}:sell-v1*.open:result"]);
    server.cli(&["GET", &pointer])
}

async fn refuse_writes(server: &RedisServer, time: Duration) {
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    sleep(time).await;
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
}

async fn connect_through(server: &RedisServer, proxy: &Proxy) -> LockManager {
    builder().connect(&server.url_through(proxy.port())).await.expect("it runs")
}

/// Three managers, and a lock of a fourth behind which their calls gather.
async fn gathering(store: &TestStore) -> ([LockManager; 3], LockGuard) {
    let holder = store.manager().await.lock(KEY).await.expect("it is free");
    ([store.manager().await, store.manager().await, store.manager().await], holder)
}

async fn sold(call: JoinHandle<Sold>) -> Vec<u32> {
    call.await.expect("no panic").expect("the sale succeeds")
}

async fn calls_of_all_managers_share_a_group(store: TestStore) {
    let (managers, holder) = gathering(&store).await;
    let shop = Shop::open();
    let server = server_of(&store);

    let first = shop.post(server, &managers[0], &[1], 4).await;
    let second = shop.post(server, &managers[1], &[2, 3], 2).await;
    let third = shop.post(server, &managers[2], &[4], 1).await;
    let fourth = shop.post(server, &managers[0], &[5], 0).await;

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

    sleep(VERDICT_LIFETIME).await;
    assert_eq!(store.records(), 0, "the group's record has expired");
}

async fn full_group_is_followed_by_another(store: TestStore) {
    let (managers, holder) = gathering(&store).await;
    let shop = Shop::open();
    let server = server_of(&store);

    let first = shop.post(server, &managers[0], &[1, 2, 3, 4], 1).await;
    let second = shop.post(server, &managers[1], &[5, 6], 4).await;
    let third = shop.post(server, &managers[2], &[7], 3).await;

    drop(holder);
    assert_eq!(
        [sold(first).await.len(), sold(second).await.len(), sold(third).await.len()],
        [4, 2, 1]
    );

    let mut groups = shop.groups();
    groups.sort();
    assert_eq!(groups, [vec![1, 2, 3, 4], vec![5, 6, 7]]);
}

async fn drain_waits_for_posted_calls(store: TestStore) {
    let ([leader, member, _], holder) = gathering(&store).await;
    let shop = Shop::open();
    let server = server_of(&store);
    let calls =
        [shop.post(server, &leader, &[1], 4).await, shop.post(server, &member, &[2], 3).await];

    let drains = [&leader, &member].map(|locks| {
        let locks = locks.clone();
        tokio::spawn(async move { locks.drain(Duration::MAX).await })
    });
    for locks in [&leader, &member] {
        while locks.ping().await.is_ok() {}
        assert_matches!(shop.call(locks, &[3]).await, Err(Error::Lock(LockError::ShutDown)));
    }

    drop(holder);
    for (call, drain) in calls.into_iter().zip(drains) {
        assert_eq!((sold(call).await.len(), drain.await.ok()), (1, Some(0)));
    }
    assert_eq!(shop.groups(), [[1, 2]]);
}

async fn namespaces_have_their_own_groups() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let server = server_of(&store);
    let of = async |name| store.build(builder().namespace(name)).await;
    let leader = of("a").await;
    let member = of("a").await;
    let other = of("b").await;

    let holder = leader.lock(KEY).await.expect("it is free");
    let calls =
        [shop.post(server, &leader, &[1], 4).await, shop.post(server, &member, &[2], 3).await];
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

async fn dropped_member_keeps_its_enclosing_lock_until_the_verdict() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([leader, member, other], holder) = gathering(&store).await;
    let server = server_of(&store);

    let first = shop.post(server, &leader, &[1], 4).await;
    let dropped = tokio::spawn(as_user(member.clone(), Arc::clone(&shop)));
    wait_for_room(server, 3).await;

    for call in [first, dropped] {
        call.abort();
        assert!(call.await.is_err());
    }
    assert!(other.try_lock("user").await.expect("the server runs").is_none());

    drop(holder);
    drop(other.acquire("user", &PATIENT).await.expect("it is released"));
    assert_eq!(shop.groups(), [[1, 2]]);
}
