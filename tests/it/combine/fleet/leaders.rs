//! A leader that blocks, exits at once, or has very large results to send.

use std::sync::mpsc;

use test_support::Direction;
use tokio::{runtime::Builder, task::spawn_blocking};

use super::*;
use crate::common::{simulated::ms, store::guarded};

simulated! {
    alone:
        members_get_their_results_if_the_leader_exits_right_after_its_call,
        #[cfg(feature = "heavy")] slow_results_are_repeated_at_most_once,
        large_results_are_not_repeated_while_writes_are_refused;
}

/// The body blocks its thread until the sender of `gate` is dropped.
#[cache_lock(prefix = "stock", key = "7", combine = items, fleet = "block", with = locks, timeout = "60s", max_hold = "2s")]
async fn block(
    #[lock_shared] locks: LockManager,
    #[lock_shared] gate: Option<mpsc::Receiver<()>>,
    items: Vec<u32>,
) -> Sold {
    if let Some(gate) = gate {
        gate.recv().expect_err("nothing is sent");
    }
    Ok(items)
}

#[tokio::test(flavor = "multi_thread")]
async fn max_hold_ends_the_calls_of_members_although_the_leader_blocks() {
    let store = TestStore::redis();
    let ([leader, member, _], holder) = gathering(&store).await;

    let (unblock, gate) = mpsc::channel();
    let blocked = spawn_blocking(move || {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(block(leader, Some(gate), vec![1]))
    });
    wait_for_room(server_of(&store), 999).await;
    let joined = tokio::spawn(block(member.clone(), None, vec![2]));
    wait_for_room(server_of(&store), 998).await;
    drop(holder);

    let ended = guarded(joined).await.expect("no panic");
    assert!(is_group_failed(&ended, "`max_hold`"), "{ended:?}");
    assert_eq!(block(member, None, vec![3]).await.expect("the lock is free"), [3]);

    drop(unblock);
    drop(blocked.await.expect("no panic"));
}

async fn members_get_their_results_if_the_leader_exits_right_after_its_call() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([member, ..], holder) = gathering(&store).await;
    let server = server_of(&store);
    let proxy = Proxy::start(server.port());
    let leader = connect_through(server, &proxy).await;

    let first = shop.post(server, &leader, &[1], 4).await;
    let second = shop.post(server, &member, &[2], 3).await;
    drop(holder);
    sold(first).await;
    proxy.refuse();

    assert_eq!(sold(second).await, [20]);
}

const LARGE: usize = 400_000;

type Pages = Result<Vec<String>, LockError>;

#[cache_lock(prefix = "stock", key = "7", combine = sizes, fleet = "render", with = locks, options = PATIENT)]
async fn render(#[lock_shared] locks: LockManager, sizes: Vec<usize>) -> Pages {
    sleep(ms(100)).await;
    Ok(sizes.into_iter().map(|size| "x".repeat(size)).collect())
}

/// Starts a group whose member has a large result, and returns that member's call.
async fn large_group(server: &RedisServer, proxy: &Proxy) -> JoinHandle<Pages> {
    let leader = connect_through(server, proxy).await;
    let member = connect_through(server, proxy).await;
    let _holder = leader.lock(KEY).await.expect("it is free");

    tokio::spawn(render(leader, vec![1]));
    wait_for_room(server, 999).await;
    let call = tokio::spawn(render(member, vec![LARGE]));
    wait_for_room(server, 998).await;

    call
}

async fn assert_repeated_at_most_once(call: JoinHandle<Pages>, proxy: &Proxy) {
    let pages = call.await.expect("no panic").expect("the result arrives");
    assert_eq!(pages[0].len(), LARGE);
    sleep(VERDICT_LIFETIME).await;

    for direction in [Direction::Requests, Direction::Replies] {
        let copies = proxy.bytes(direction) / LARGE as u64;
        assert!(copies <= 2, "{copies} copies in the {direction:?}");
    }
}

#[cfg(feature = "heavy")]
async fn slow_results_are_repeated_at_most_once() {
    for seconds in [2, 4, 8] {
        let server = RedisServer::start();
        let proxy = Proxy::with_bandwidth(server.port(), LARGE as u64 / seconds);

        assert_repeated_at_most_once(large_group(&server, &proxy).await, &proxy).await;
    }
}

async fn large_results_are_not_repeated_while_writes_are_refused() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let call = large_group(&server, &proxy).await;

    sleep(ms(50)).await;
    refuse_writes(&server, ms(2000)).await;

    assert_repeated_at_most_once(call, &proxy).await;
}
