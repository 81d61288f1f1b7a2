//! The simulation itself: its clock, its network, and that it repeats.

use std::sync::{Arc, Mutex};

use cache_lock::LockManager;
use test_support::{
    Data, Fault, Proxy, RedisServer, eventually, quorum_url,
    simulation::{IS_SUPPORTED, ROUND_TRIP},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::common::{
    simulated::{ms, simulate, simulated},
    store::{PATIENT, TestStore, release},
};

simulated! {
    alone: server_follows_simulated_clock, proxy_adds_its_latency, silent_network_holds_back_close;
    with_requests: free_lock_takes_one_round_trip;
}

async fn server_follows_simulated_clock() {
    let server = RedisServer::start();
    server.cli(&["SET", "key", "value", "PX", "100000"]);

    sleep(ms(99_990)).await;
    server.restart(Data::Keep);
    assert_eq!(server.cli(&["PTTL", "key"]), "10");

    sleep(ms(11)).await;
    assert_eq!(server.cli(&["GET", "key"]), "(nil)");
}

async fn free_lock_takes_one_round_trip(store: TestStore) {
    let locks = store.manager().await;
    release(locks.lock("room").await.expect("free")).await;

    let start = Instant::now();
    let _guard = locks.acquire_unfenced("room", &PATIENT).await.expect("free");
    assert_eq!(start.elapsed(), ROUND_TRIP);
}

async fn proxy_adds_its_latency() {
    let server = RedisServer::start();
    let proxy = Proxy::with_latency(server.port(), ms(10));
    let locks = LockManager::connect(&server.url_through(proxy.port())).await.expect("connected");

    let start = Instant::now();
    let _guard = locks.acquire_unfenced("room", &PATIENT).await.expect("free");
    assert_eq!(start.elapsed(), ROUND_TRIP + ms(20));
}

async fn silent_network_holds_back_close() {
    let server = RedisServer::start();
    let clients = || server.cli(&["CLIENT", "LIST"]).lines().count();
    let before = clients();
    let proxy = Proxy::start(server.port());
    let locks = LockManager::connect(&server.url_through(proxy.port())).await.expect("connected");

    proxy.set_both(Fault::Hold);
    drop(locks);
    sleep(ms(10_000)).await;
    assert_eq!(clients(), before + 1);

    proxy.pass();
    eventually("the connection is closed", || clients() == before).await;
}

#[cfg(feature = "heavy")]
#[test]
fn simulated_run_repeats() {
    let [first, second] = [(); 2].map(|()| {
        let history = Arc::default();
        simulate(contend_on_quorum(Arc::clone(&history)));
        history.lock().expect("no panic").clone()
    });

    assert_eq!(first.len(), if IS_SUPPORTED { 60 } else { 0 });
    assert_eq!(first, second);
}

/// Records the process and the fencing token of each section. A quorum polls at random times, and
/// breaks ties by the random IDs of its servers.
async fn contend_on_quorum(history: Arc<Mutex<Vec<(u32, i64)>>>) {
    let servers = [(); 3].map(|()| RedisServer::start());
    let mut processes = JoinSet::new();

    for process in 0..3 {
        let proxies = [0, 1, 2].map(|site| {
            let latency = if site == process { ms(0) } else { ms(5) };
            Proxy::with_latency(servers[site as usize].port(), latency)
        });
        let history = Arc::clone(&history);

        processes.spawn(async move {
            let url = quorum_url(proxies.iter().map(Proxy::port), "0");
            let locks = LockManager::connect(&url).await.expect("connected");
            for _ in 0..20 {
                let guard = locks.acquire("room", &PATIENT).await.expect("its turn comes");
                history.lock().expect("no panic").push((process, guard.token().as_i64()));
                release(guard).await;
            }

            locks.shutdown().await;
        });
    }
    processes.join_all().await;
}
