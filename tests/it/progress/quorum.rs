//! Processes on a quorum that are distant, idle or overloaded.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{LockKey, LockManager, LockOptions};
use test_support::{Data, Proxy, RedisServer, eventually, quorum_url};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, release},
};

simulated! {
    alone:
        distant_visitor_gets_its_turn_beside_busy_process,
        passes_do_not_postpone_the_yield,
        visitor_that_is_near_other_servers_gets_its_turn,
        leader_is_repaired_beside_many_candidates,
        sites_take_turns_while_third_is_down,
        restart_from_snapshot_is_not_waited_out_twice,
        restart_that_is_noticed_late_delays_no_later_call,
        idle_process_notices_that_address_has_moved,
        overloaded_quorum_keeps_its_capacity,
        backlog_stays_in_order_while_callers_have_time;
}

const RESTART_WAIT: Duration = ms(3000);
const SHORT_TRY: LockOptions = ONCE.expire(RESTART_WAIT);

struct Process {
    locks: LockManager,
    paths: [Proxy; 3],
}

fn servers() -> [RedisServer; 3] {
    [(); 3].map(|()| RedisServer::builder().config("repl-diskless-sync-delay", "0").start())
}

/// `latencies` are in milliseconds for each direction.
async fn process(servers: &[RedisServer; 3], latencies: [u64; 3], restart_wait: &str) -> Process {
    let paths =
        [0, 1, 2].map(|site| Proxy::with_latency(servers[site].port(), ms(latencies[site])));
    let url = quorum_url(paths.iter().map(Proxy::port), restart_wait);

    Process { locks: LockManager::connect(&url).await.expect("a majority runs"), paths }
}

/// Starts two callers that never pause. Returns the count of their sections.
fn keep_busy(locks: &LockManager, callers: &mut JoinSet<()>) -> Arc<AtomicU32> {
    let sections = Arc::new(AtomicU32::new(0));
    for _ in 0..2 {
        let locks = locks.clone();
        let sections = Arc::clone(&sections);

        callers.spawn(async move {
            while let Ok(_guard) = locks.acquire("room", &PATIENT).await {
                sections.fetch_add(1, SeqCst);
                sleep(ms(20)).await;
            }
        });
    }
    sections
}

async fn distant_visitor_gets_its_turn_beside_busy_process() {
    let servers = servers();
    let busy = process(&servers, [0; 3], "0").await;
    let mut callers = JoinSet::new();
    keep_busy(&busy.locks, &mut callers);

    for latency in [5, 10, 20] {
        let visitor = process(&servers, [latency; 3], "0").await;
        for _ in 0..10 {
            sleep(ms(333)).await;
            let guard = visitor.locks.acquire("room", &PATIENT.timeout(ms(3000))).await;
            release(guard.expect("a vote meets a yield")).await;
        }
    }
}

async fn passes_do_not_postpone_the_yield() {
    const ROUND_TRIP: Duration = ms(42);

    let servers = servers();
    let busy = process(&servers, [20; 3], "0").await;
    let visitor = process(&servers, [10; 3], "0").await;
    let mut callers = JoinSet::new();
    keep_busy(&busy.locks, &mut callers);

    for _ in 0..100 {
        // The busy process forgets its rival meanwhile.
        sleep(ms(1000)).await;

        let start = Instant::now();
        let guard = visitor.locks.acquire("room", &PATIENT).await.expect("it yields");
        // The yield is due within 15 round trips. A pass, a section and the hand-off may follow.
        assert!(start.elapsed() <= ROUND_TRIP * 19, "{:?}", start.elapsed());
        release(guard).await;
    }
}

async fn visitor_that_is_near_other_servers_gets_its_turn() {
    let servers = servers();
    let busy = process(&servers, [0, 1, 20], "0").await;
    let visitor = process(&servers, [2, 25, 0], "0").await;
    let mut callers = JoinSet::new();
    keep_busy(&busy.locks, &mut callers);

    for _ in 0..20 {
        sleep(ms(333)).await;
        let guard = visitor.locks.acquire("room", &PATIENT.timeout(ms(1500))).await;
        release(guard.expect("a yield is long enough for the distant server")).await;
    }
}

async fn leader_is_repaired_beside_many_candidates() {
    let servers = servers();
    let leader = process(&servers, [0; 3], "0").await;
    let term = leader.locks.acquire("room", &PATIENT.expire(ms(3000))).await.expect("free");
    let record = servers[0].cli(&["GET", "room"]);

    let mut candidates = JoinSet::new();
    for latency in 5..11 {
        let Process { locks, paths } = process(&servers, [latency, 10, 15], "0").await;
        candidates.spawn(async move {
            let _paths = paths;
            locks.acquire("room", &PATIENT).await
        });
    }

    for server in &servers {
        // Each loss begins shortly after a renewal, and the next renewal must repair it.
        eventually("the lease is renewed", || term.remaining() > ms(2950)).await;
        sleep(ms(100)).await;
        server.cli(&["DEL", "room"]);

        sleep(ms(910)).await;
        assert_eq!(server.cli(&["GET", "room"]), record);
    }
}

async fn sites_take_turns_while_third_is_down() {
    for is_down_at_start in [true, false] {
        let servers = servers();
        let first = process(&servers, [0, 30, 30], "0").await;
        if is_down_at_start {
            servers[2].kill();
        }
        let second = process(&servers, [30, 0, 1], "0").await;
        servers[2].kill();

        let mut callers = JoinSet::new();
        let sections = [&second, &first].map(|site| keep_busy(&site.locks, &mut callers));
        sleep(ms(20_000)).await;

        let [one, other] = sections.map(|count| count.load(SeqCst));
        assert!(one.min(other) * 3 > one.max(other), "{one} and {other} sections");
    }
}

async fn restart_from_snapshot_is_not_waited_out_twice() {
    let servers = servers();
    sleep(2 * RESTART_WAIT).await;
    let idle = process(&servers, [0; 3], "3s").await;

    for server in &servers {
        // As after a backup, the server has a replication ID, which it stores in its snapshots.
        server.session().command(&["PSYNC", "?", "-1"]).expect("it runs").expect("it syncs");
        test_support::wait_until("the backup has ended", || server.command(&["SAVE"]).is_ok());
        server.restart(Data::Keep);
    }
    sleep(2 * RESTART_WAIT).await;

    release(idle.locks.acquire("room", &SHORT_TRY).await.expect("the wait has ended")).await;
}

/// After a power loss, only the next keepalive ends the connections.
async fn restart_that_is_noticed_late_delays_no_later_call() {
    let servers = servers();
    sleep(2 * RESTART_WAIT).await;
    let idle = process(&servers, [0; 3], "3s").await;

    for (server, path) in servers.iter().zip(&idle.paths) {
        path.swallow();
        server.restart(Data::Lose);
    }
    sleep(ms(8000)).await;

    for path in &idle.paths {
        path.pass();
        path.cut();
    }
    sleep(2 * RESTART_WAIT).await;

    release(idle.locks.acquire("room", &SHORT_TRY).await.expect("the wait has ended")).await;
}

async fn idle_process_notices_that_address_has_moved() {
    let servers = servers();
    sleep(2 * RESTART_WAIT).await;
    let idle = process(&servers, [0; 3], "3s").await;

    // This server is younger than the idle process's last request.
    sleep(2 * RESTART_WAIT).await;
    let empty = RedisServer::start();
    sleep(10 * RESTART_WAIT).await;

    let holder = process(&servers, [0; 3], "3s").await;
    holder.paths[1].refuse();
    let guard = holder.locks.acquire("room", &SHORT_TRY).await.expect("two servers vote");
    idle.paths[2].lead_to(empty.port());
    idle.paths[2].cut();

    let error = idle.locks.acquire("room", &SHORT_TRY).await.expect_err("there is a holder");
    assert!(error.is_retryable() && !guard.is_lost(), "{error}");
}

/// With a round trip of 402 ms, 512 attempts at a time serve about this many calls a second.
const CAPACITY: u32 = 1270;

async fn far_away(servers: &[RedisServer; 3]) -> Process {
    process(servers, [200; 3], "0").await
}

async fn is_served(locks: LockManager, number: u32, timeout: Duration) -> bool {
    let key = LockKey::new("order").part(number);
    locks.acquire_unfenced(key, &PATIENT.timeout(timeout)).await.is_ok()
}

async fn overloaded_quorum_keeps_its_capacity() {
    let servers = servers();
    let far = far_away(&servers).await;
    let mut numbers = 0..;

    // The calls of each second, at 1.4 times the capacity.
    let mut seconds = Vec::new();
    for _ in 0..7 {
        let mut calls = JoinSet::new();
        for _ in 0..10 {
            for number in numbers.by_ref().take(CAPACITY as usize * 14 / 100) {
                calls.spawn(is_served(far.locks.clone(), number, ms(1200)));
            }
            sleep(ms(100)).await;
        }
        seconds.push(calls);
    }

    let results = seconds.remove(5).join_all().await;
    let served = results.into_iter().filter(|is_served| *is_served).count() as u32;
    assert!(served > CAPACITY * 3 / 4, "{served} calls a second");
}

/// Serving the newest first would let some of these callers starve.
async fn backlog_stays_in_order_while_callers_have_time() {
    let servers = servers();
    let far = far_away(&servers).await;

    let mut callers = JoinSet::new();
    for caller in 0..1100 {
        let locks = far.locks.clone();
        callers.spawn(async move {
            for call in 0..5 {
                assert!(is_served(locks.clone(), caller * 5 + call, ms(3000)).await);
            }
        });
    }
    callers.join_all().await;
}
