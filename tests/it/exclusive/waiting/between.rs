//! Hand-offs between managers: the waiting list, grants by push, and lost messages.

use std::sync::{Arc, Mutex};

use cache_lock::{LockGuard, LockManager};
use test_support::{
    Data, Direction, Fault, PatternSubscriber, Proxy, RedisServer, eventually,
    simulation::ROUND_TRIP,
};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::kill_inboxes;
use crate::common::{
    crew::{Log, Member, Work},
    monitor::{Call, Monitor},
    simulated::simulated,
    store::{LONG, expired, guarded, release},
    timing::{LONGEST_RETRY, SECOND, assert_at_most, assert_within, pttl_of, warm_up},
    waiters::{acquiring, inbox, listed, wait_until_clean, wait_until_idle, wait_until_listed},
};

simulated! {
    alone:
        release_grants_to_manager_that_waits,
        manager_is_listed_once_for_key,
        managers_take_turns_in_order_of_their_coming,
        manager_that_has_gone_is_skipped,
        manager_that_has_gone_is_skipped_beside_pattern_subscriber,
        #[cfg(feature = "heavy")] right_to_count_subscribers_is_optional,
        #[cfg(feature = "heavy")] waiter_acquires_despite_lost_pushes,
        waiter_acquires_after_script_flush,
        server_that_comes_back_empty_serves_waiters,
        unwanted_grants_go_back,
        #[cfg(feature = "heavy")] forged_push_begins_no_section,
        lock_that_becomes_free_without_push_is_taken,
        grant_lost_with_its_connection_is_found_again,
        claim_shortens_a_lease_to_that_of_its_waiter;
}

async fn manager(server: &RedisServer) -> LockManager {
    LockManager::connect(&server.url()).await.expect("the server runs")
}

async fn taken(locks: &LockManager) -> LockGuard {
    locks.acquire("room", &LONG).await.expect("it gets its turn")
}

fn waiting(locks: &LockManager) -> JoinHandle<LockGuard> {
    let locks = locks.clone();
    tokio::spawn(async move { taken(&locks).await })
}

/// Makes a manager wait for the lock, at the end of the waiting list.
async fn listed_behind(
    server: &RedisServer,
    locks: &LockManager,
    before: usize,
) -> JoinHandle<LockGuard> {
    let waiting = waiting(locks);
    wait_until_listed(server, before + 1).await;
    waiting
}

/// The calls after the release. The release itself is sent twice if its script is not loaded yet.
fn after_release(calls: &[Call]) -> &[Call] {
    let release = calls.iter().rposition(Call::is_release).expect("there was one");
    &calls[release + 1..]
}

async fn release_grants_to_manager_that_waits() {
    let server = RedisServer::start();
    let holder = manager(&server).await;
    let locks = manager(&server).await;
    warm_up(&holder).await;
    let guard = taken(&holder).await;
    let waiter = listed_behind(&server, &locks, 0).await;
    let token = listed(&server).remove(0);
    let monitor = Monitor::of(&server);
    let start = Instant::now();

    release(guard).await;
    // The lock is granted before the waiter's timer would have retried.
    assert_eq!(server.cli(&["GET", "room"]), token);

    let guard = waiter.await.expect("no panic");
    assert_at_most(start.elapsed(), 2 * ROUND_TRIP);
    let calls = monitor.calls(&server);
    let [call] = after_release(&calls) else { panic!("{calls:?}") };
    assert!(call.is_acquire() && call.owner == token, "{call:?}");
    assert_eq!(server.cli(&["GET", "room"]), token);
    assert!(listed(&server).is_empty());

    release(guard).await;
    wait_until_clean(&server).await;
    assert_eq!(expired(&server), 0);
}

async fn managers_take_turns_in_order_of_their_coming() {
    let server = RedisServer::start();
    let holder = manager(&server).await;
    let guard = taken(&holder).await;
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut waiters = Vec::new();

    for number in 0..5 {
        let locks = manager(&server).await;
        let order = Arc::clone(&order);
        waiters.push(tokio::spawn(async move {
            let guard = taken(&locks).await;
            order.lock().expect("no panic").push(number);
            release(guard).await;
        }));
        wait_until_listed(&server, number + 1).await;
    }

    release(guard).await;
    for waiter in waiters {
        waiter.await.expect("no panic");
    }
    assert_eq!(*order.lock().expect("no panic"), [0, 1, 2, 3, 4]);
    wait_until_clean(&server).await;
    assert_eq!(expired(&server), 0);
}

/// A manager has one entry on the list for all of its callers, and one connection for any number of
/// keys.
async fn manager_is_listed_once_for_key() {
    let server = RedisServer::start();
    let holder = manager(&server).await;
    let locks = manager(&server).await;
    let guard = taken(&holder).await;
    let one_section = || {
        let locks = locks.clone();
        tokio::spawn(async move { release(taken(&locks).await).await })
    };
    let first = one_section();
    wait_until_listed(&server, 1).await;
    let before = server.calls("evalsha");
    let more: Vec<_> = (0..100).map(|_| one_section()).collect();
    eventually("all wait", || locks.in_hand().tasks >= 101).await;
    assert_eq!(listed(&server).len(), 1);
    sleep(SECOND / 2).await;
    assert_eq!(server.calls("evalsha"), before);

    let mut others = Vec::new();
    for key in 0..20 {
        others.push(holder.acquire(format!("other:{key}"), &LONG).await.expect("it is free"));
        let locks = locks.clone();
        let waiting = async move { locks.acquire(format!("other:{key}"), &LONG).await };
        drop(tokio::spawn(waiting));
    }
    let waiting = || server.cli(&["KEYS", "*:waiting"]).lines().count();
    eventually("each key is waited for", || waiting() == 21).await;
    assert!(super::inbox_connections(&server).len() <= 2);
    assert!(locks.in_hand().connections <= 2);
    drop(others);
    release(guard).await;
    for waiter in [first].into_iter().chain(more) {
        waiter.await.expect("no panic");
    }
    wait_until_clean(&server).await;
    wait_until_idle(&locks).await;
}

/// The ACL rules of a user without `PUBSUB NUMSUB`, which distinguishes a live manager from a
/// pattern subscriber.
const RULES: &str = "resetchannels ~room ~room:* +evalsha +eval +set +get +pttl +pexpire +del +time +info \
                     &cl2:* +subscribe +publish +zcard +zadd +zscore +zrange +zrem";

async fn manager_that_has_gone_is_skipped() {
    gone_before_another(&RedisServer::start(), Watched(false), Costs(0)).await;
}

/// PUBLISH counts a monitoring tool among the receivers of a grant.
async fn manager_that_has_gone_is_skipped_beside_pattern_subscriber() {
    gone_before_another(&RedisServer::start(), Watched(true), Costs(0)).await;
}

#[cfg(feature = "heavy")]
async fn right_to_count_subscribers_is_optional() {
    let limited = |more: &str| {
        let rules = format!("{RULES} {more}");
        RedisServer::builder().user("app", "word", &rules).start()
    };

    gone_before_another(&limited("+pubsub|numsub"), Watched(true), Costs(0)).await;
    gone_before_another(&limited(""), Watched(false), Costs(0)).await;
    gone_before_another(&limited(""), Watched(true), Costs(1)).await;
}

struct Watched(bool);

/// The expected number of grants that expire unclaimed.
struct Costs(u64);

async fn gone_before_another(server: &RedisServer, watched: Watched, costs: Costs) {
    let proxy = Proxy::start(server.port());
    let has_user = server.cli(&["ACL", "USERS"]).contains("app");
    let url = if has_user { server.url_of_user("app") } else { server.url() };
    let connect = async |url: &str| LockManager::connect(url).await.expect("the server runs");
    let holder = connect(&url).await;
    let locks = connect(&url).await;
    let through = url.replace(&server.port().to_string(), &proxy.port().to_string());
    let gone = LockManager::connect(&through).await.expect("the server runs");
    let _watcher = watched.0.then(|| PatternSubscriber::of(server));
    let guard = taken(&holder).await;
    let lost = listed_behind(server, &gone, 0).await;
    let waiter = listed_behind(server, &locks, 1).await;
    let token = listed(server).remove(0);
    proxy.refuse();
    eventually("it listens no more", || {
        server.cli(&["PUBSUB", "NUMSUB", inbox(&token)]).ends_with('0')
    })
    .await;
    let token = listed(server).remove(1);
    let monitor = Monitor::of(server);
    release(guard).await;
    let guard = waiter.await.expect("no panic");
    let calls = monitor.calls(server);
    if costs.0 == 0 {
        // The release made the grant, and the only request after it is the claim.
        let [call] = after_release(&calls) else { panic!("{calls:?}") };
        assert!(call.is_acquire() && call.owner == token, "{call:?}");
        assert!(listed(server).is_empty(), "it was taken off the list");
    }
    assert_eq!(expired(server), costs.0, "claims that were waited for");

    proxy.pass();
    release(guard).await;
    release(lost.await.expect("no panic")).await;
}

/// A stopped process is still subscribed. It delays the next waiter only until its grant expires.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grant_of_stopped_process_passes_on() {
    let (server, log) = (RedisServer::start(), Log::new("stopped"));
    let (holder, locks) = (manager(&server).await, manager(&server).await);
    let mut stopped = Member::start(&server, &log);
    let guard = taken(&holder).await;
    stopped.begin(Work { callers: 1, sections: 1, expire: SECOND * 3600, timeout: SECOND * 60 });
    wait_until_listed(&server, 1).await;
    let waiter = listed_behind(&server, &locks, 1).await;
    let granted = listed(&server).remove(0);
    stopped.stop();
    release(guard).await;
    assert_eq!(server.cli(&["GET", "room"]), granted + "+", "another waiter is on the list");
    let guard = guarded(waiter).await.expect("no panic");
    assert_eq!(expired(&server), 1, "the claim, and nothing else");
    stopped.signal("CONT");
    release(guard).await;
    let report = stopped.report();
    assert_eq!((report.sections, report.failed, report.lost), (1, 0, 0));
    wait_until_clean(&server).await;
}

/// The manager opens a new connection, and its waiters retry.
#[cfg(feature = "heavy")]
async fn waiter_acquires_despite_lost_pushes() {
    let server = RedisServer::start();
    let holder = manager(&server).await;
    let locks = manager(&server).await;
    let mut token = 0;

    for round in 0..20 {
        let guard = taken(&holder).await;
        let waiter = waiting(&locks);
        wait_until_listed(&server, 1).await;

        if round % 2 == 0 {
            kill_inboxes(&server);
            release(guard).await;
        } else {
            release(guard).await;
            kill_inboxes(&server);
        }

        let guard = waiter.await.expect("no panic");
        assert!(guard.token().as_i64() > token);

        token = guard.token().as_i64();
        release(guard).await;
        wait_until_clean(&server).await;
    }
    wait_until_idle(&locks).await;
    wait_until_idle(&holder).await;
    assert_eq!(expired(&server), 0, "a waiter waited for a claim to expire");
}

/// No push is resent, so the waiter's timer has to find the free lock.
async fn lock_that_becomes_free_without_push_is_taken() {
    let server = RedisServer::start();
    let holder = manager(&server).await;
    let locks = manager(&server).await;
    let guard = taken(&holder).await;
    let waiter = listed_behind(&server, &locks, 0).await;

    // The lease has an hour to go.
    let start = Instant::now();
    server.cli(&["DEL", "room"]);
    let next = waiter.await.expect("no panic");
    assert_within(start.elapsed(), SECOND..=LONGEST_RETRY + ROUND_TRIP * 3 / 2);

    release(next).await;
    drop(guard);
    wait_until_clean(&server).await;
}

async fn waiter_acquires_after_script_flush() {
    let server = RedisServer::start();
    let holder = manager(&server).await;
    let locks = manager(&server).await;

    for _ in 0..5 {
        let guard = taken(&holder).await;
        let waiter = listed_behind(&server, &locks, 0).await;
        server.cli(&["SCRIPT", "FLUSH"]);
        release(guard).await;
        let guard = waiter.await.expect("no panic");
        let waiter = listed_behind(&server, &holder, 0).await;
        server.cli(&["SCRIPT", "FLUSH"]);
        release(guard).await;
        release(waiter.await.expect("no panic")).await;
    }
    wait_until_clean(&server).await;
    assert_eq!(expired(&server), 0);
}

async fn server_that_comes_back_empty_serves_waiters() {
    let server = RedisServer::start();
    let holder = manager(&server).await;
    let managers = [manager(&server).await, manager(&server).await];
    let guard = taken(&holder).await;
    let tokens = Arc::new(Mutex::new(vec![guard.token().as_i64()]));
    let waiters: Vec<_> = (0..150)
        .map(|number| {
            let locks = managers[number % 2].clone();
            let tokens = Arc::clone(&tokens);

            tokio::spawn(async move {
                let guard = taken(&locks).await;
                tokens.lock().expect("no panic").push(guard.token().as_i64());
                drop(guard);
            })
        })
        .collect();
    wait_until_listed(&server, 2).await;

    server.restart(Data::Lose);
    for waiter in waiters {
        waiter.await.expect("no panic");
    }

    let tokens = tokens.lock().expect("no panic").clone();
    assert_eq!(tokens.len(), 151);
    assert!(tokens.is_sorted_by(|before, after| before < after), "{tokens:?}");

    drop(guard);
    wait_until_clean(&server).await;

    for locks in &managers {
        wait_until_idle(locks).await;
    }
}

/// The manager releases an unwanted grant as soon as it receives the push.
async fn unwanted_grants_go_back() {
    let server = RedisServer::start();
    let holder = manager(&server).await;
    let locks = manager(&server).await;
    let guard = taken(&holder).await;
    let waiter = listed_behind(&server, &locks, 0).await;
    let token = listed(&server).remove(0);

    waiter.abort();
    wait_until_listed(&server, 0).await;

    release(guard).await;
    for what in ["grant", "demand"] {
        // The record that a late request would leave.
        server.cli(&["SET", "room", &token, "PX", "3600000"]);
        server.cli(&["PUBLISH", inbox(&token), &format!("{what} {token} room")]);
        wait_until_clean(&server).await;
    }

    // A waiter notifies the manager named in the holder's token, which knows nothing of this grant.
    server.cli(&["SET", "room", &token, "PX", "3600000"]);
    release(waiting(&holder).await.expect("no panic")).await;
    wait_until_clean(&server).await;
}

/// The manager retries as soon as it has reconnected, and finds the grant.
async fn grant_lost_with_its_connection_is_found_again() {
    let server = RedisServer::start();
    let holder = manager(&server).await;

    let proxy = Proxy::start(server.port());
    let locks = LockManager::connect(&server.url_through(proxy.port())).await;
    let locks = locks.expect("the server runs");
    let guard = taken(&holder).await;
    let waiter = listed_behind(&server, &locks, 0).await;
    let granted = listed(&server).remove(0);
    proxy.set(Direction::Replies, Fault::Hold);
    release(guard).await;
    assert_eq!(server.cli(&["GET", "room"]), granted);

    proxy.cut();
    proxy.pass();
    release(waiter.await.expect("no panic")).await;
    wait_until_clean(&server).await;

    // The grant would have expired if the waiter retried only on its timer.
    assert_eq!(expired(&server), 0);
}

/// On Redis 8.8 the clock stands still during a script, so a second fencing token would be ahead of
/// it.
#[tokio::test]
async fn free_lock_beside_waiting_list_reserves_one_fencing_token() {
    let server = RedisServer::start();
    let locks = manager(&server).await;
    server.cli(&["ZADD", "room:{room}:waiting", "1", "cl2:gone:0"]);
    let before = server.calls("time");
    let guard = taken(&locks).await;
    assert_eq!(server.calls("time") - before, 1);
    assert!(server.cli(&["GET", "room"]).ends_with('+'), "the record is marked");
    release(guard).await;
}

/// A holder that may retain the lock, and reads no demand.
const SILENT: &str = "cl2:silent:00000000000000070r";

/// The forger can read the records and publish. Release 07581bf also has a `transfer` push.
#[cfg(feature = "heavy")]
async fn forged_push_begins_no_section() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");

    server.cli(&["SET", "room", SILENT, "PX", "3600000"]);
    let waiter = listed_behind(&server, &locks, 0).await;
    let token = listed(&server).remove(0);
    let monitor = Monitor::of(&server);

    for what in ["transfer:7:1:1", "yielded", "demand", "grant"] {
        let push = format!("{what} {token} room");
        eventually("the inbox gets it", || server.cli(&["PUBLISH", inbox(&token), &push]) == "1")
            .await;
    }

    // The manager reads its pushes in order, and the last one makes it claim. The request after
    // that shows that it still waits.
    eventually("it requests the lock twice", || monitor.calls(&server).len() >= 2).await;
    assert!(!waiter.is_finished());
    assert_eq!(locks.stats().acquired, 0);

    server.cli(&["DEL", "room"]);
    release(waiter.await.expect("no panic")).await;
}

/// The record looks as if it was acquired for one waiter, which a waiter with a shorter lease has
/// since replaced.
async fn claim_shortens_a_lease_to_that_of_its_waiter() {
    const GIVE: &str = "redis.call('DEL', KEYS[2]) redis.call('SET', KEYS[1], ARGV[1], 'KEEPTTL')";
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");

    for pushed in [true, false] {
        server.cli(&["SET", "room", SILENT, "PX", "3600000"]);
        let waiter = tokio::spawn(acquiring(&locks, LONG.expire(600 * SECOND)));
        wait_until_listed(&server, 1).await;

        let token = &listed(&server)[0];
        server.cli(&["EVAL", GIVE, "2", "room", "room:{room}:waiting", token]);
        if pushed {
            server.cli(&["PUBLISH", inbox(token), &format!("grant {token} room")]);
        }

        let guard = waiter.await.expect("no panic").expect("the record is its own");
        assert_eq!(pttl_of(&server, "room"), 600 * SECOND - ROUND_TRIP / 2);

        release(guard).await;
    }
}
