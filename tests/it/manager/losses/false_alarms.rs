//! Releases, passes and take-backs race for a record, but none of them makes a loss of that.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use cache_lock::{LockManager, ReleaseOutcome};
use fastrand::Rng;
use test_support::{Proxy, RedisServer, Verdict};
use tokio::{task::JoinSet, time::sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::PATIENT,
    timing::warm_up,
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] contention_causes_no_loss,
        cuts_cause_no_loss,
        #[cfg(feature = "heavy")] flushed_scripts_cause_no_loss,
        late_push_causes_no_loss;
}

#[cfg(feature = "heavy")]
async fn contention_causes_no_loss() {
    contend(|_, _| {}).await;
}

async fn cuts_cause_no_loss() {
    contend(|_, proxy| proxy.cut()).await;
}

/// A request that lacks its script is repeated, so later requests overtake it.
#[cfg(feature = "heavy")]
async fn flushed_scripts_cause_no_loss() {
    contend(|server, _| drop(server.cli(&["SCRIPT", "FLUSH"]))).await;
}

/// A grant arrives after its permit's section, so the manager forgets the token. That request
/// overtakes the release, which has to be repeated with its script.
async fn late_push_causes_no_loss() {
    let server = RedisServer::start();
    let lacks_script = Arc::new(AtomicBool::new(false));
    let refuses_next = Arc::clone(&lacks_script);
    let proxy =
        Proxy::with_rule(server.port(), move |_, _| match refuses_next.swap(false, SeqCst) {
            true => Verdict::Refuse("NOSCRIPT No matching script"),
            false => Verdict::Pass,
        });
    let locks = LockManager::connect(&server.url_through(proxy.port())).await.expect("it runs");
    warm_up(&locks).await;

    let permit = locks.acquire_permit("pool", 2, &PATIENT).await.expect("it is free");
    let record = server.cli(&["GET", "pool"]);
    let token = record.split([' ', '=']).nth(1).expect("it has a share");
    let channel = server.cli(&["PUBSUB", "CHANNELS"]);

    lacks_script.store(true, SeqCst);
    server.cli(&["PUBLISH", &channel, &format!("grant {token} pool")]);
    let outcome = permit.release().await.expect("no failure");

    assert_eq!(outcome, ReleaseOutcome::AlreadyExpired, "the release was not overtaken");
    sleep(ms(100)).await;
    assert_eq!(locks.stats().lost, 0);
}

/// Three processes at different distances make calls of several kinds, while `fault` hits one of
/// them every 70 ms or so.
async fn contend(fault: impl Fn(&RedisServer, &Proxy)) {
    let server = RedisServer::start();
    let proxies = [0, 2, 5].map(|latency| Proxy::with_latency(server.port(), ms(latency)));

    let mut managers = Vec::new();
    let mut callers = JoinSet::new();
    for proxy in &proxies {
        let url = server.url_through(proxy.port());
        let locks = LockManager::connect(&url).await.expect("it runs");
        for _ in 0..4 {
            callers.spawn(make_calls(locks.clone(), Rng::with_seed(callers.len() as u64)));
        }
        managers.push(locks);
    }

    let mut random = Rng::with_seed(1);
    let faults = async {
        loop {
            sleep(ms(random.u64(40..100))).await;
            fault(&server, &proxies[random.usize(..3)]);
        }
    };
    tokio::select! {
        biased;
        _ = callers.join_all() => {}
        () = faults => {}
    }

    sleep(ms(2000)).await;
    for locks in managers {
        let stats = locks.stats();
        assert!(stats.acquired > 100 && stats.lost == 0, "{stats:?}");
    }
}

async fn make_calls(locks: LockManager, mut random: Rng) {
    for _ in 0..60 {
        let options = PATIENT.expire(ms([20_000, 60_000][random.usize(..2)]));
        let options = options.timeout(ms([5, 2000, 2000][random.usize(..3)]));
        let work = random.u64(..3);

        // A call may time out, or meet a cut connection.
        match random.u8(..6) {
            0 => hold(locks.acquire("room", &options).await, work).await,
            1 => hold(locks.acquire_unfenced("room", &options).await, work).await,
            2 => hold(locks.acquire("room", &options.retain(ms(5))).await, work).await,
            3 => hold(locks.acquire_read("room", &options).await, work).await,
            4 => hold(locks.acquire_all(["hall", "room"], &options).await, work).await,
            _ => hold(locks.acquire_permit("pool", 2, &options).await, work).await,
        }
        sleep(ms(random.u64(..20))).await;
    }
}

async fn hold<T>(_acquired: T, work: u64) {
    sleep(ms(work)).await;
}
