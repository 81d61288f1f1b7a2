//! Sentinels that disagree, or that refuse the manager. Their replies are scripted, since real ones
//! would talk to each other in real time.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU16, Ordering::SeqCst},
};

use cache_lock::LockManager;
use test_support::{Direction, Fault, Proxy, RedisServer, Verdict};
use tokio::time::sleep;

use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{ONCE, PATIENT},
};

simulated! {
    alone:
        majority_decides_within_an_epoch,
        tie_is_decided_alike_by_all_processes,
        disagreement_that_lasts_is_logged_once,
        #[cfg(feature = "heavy")] refused_password_is_logged_and_named;
}

/// A sentinel that names a primary at epoch 1.
pub(super) struct Sentinel {
    proxy: Proxy,
    pub(super) primary: Arc<AtomicU16>,
    refuses: Arc<AtomicBool>,
}

impl Sentinel {
    /// `backing` executes its other commands.
    pub(super) fn start(backing: &RedisServer, primary: &RedisServer) -> Self {
        let primary = Arc::new(AtomicU16::new(primary.port()));
        let refuses = Arc::new(AtomicBool::new(false));

        let named = Arc::clone(&primary);
        let is_refusing = Arc::clone(&refuses);
        let proxy = Proxy::with_rule(backing.port(), move |command, _| match command {
            [_, ..] if is_refusing.load(SeqCst) => Verdict::Refuse("WRONGPASS invalid password"),
            [name, query, _] if name == "SENTINEL" && query == "MASTER" => {
                reply("'config-epoch', '1'")
            }
            [name, ..] if name == "SENTINEL" => {
                reply(&format!("'127.0.0.1', '{}'", named.load(SeqCst)))
            }
            _ => Verdict::Pass,
        });

        Self { proxy, primary, refuses }
    }
}

fn reply(values: &str) -> Verdict {
    Verdict::Instead(vec!["EVAL".into(), format!("return {{{values}}}"), "0".into()])
}

pub(super) async fn connect(sentinels: &[Sentinel]) -> LockManager {
    let mut url = format!("redis-sentinel://127.0.0.1:{}", sentinels[0].proxy.port());
    url.push_str("?sentinelServiceName=main");
    for other in &sentinels[1..] {
        url.push_str(&format!("&node=127.0.0.1:{}", other.proxy.port()));
    }

    LockManager::connect(&url).await.expect("they name a primary")
}

/// Each sentinel in turn is the one that disagrees, and the last one of the URL responds late.
async fn majority_decides_within_an_epoch() {
    let log = Log::record();
    let servers = [(); 2].map(|()| RedisServer::start());

    for (primary, other) in [(&servers[0], &servers[1]), (&servers[1], &servers[0])] {
        for odd in 0..3 {
            let named = |number| if number == odd { other } else { primary };
            let sentinels = [0, 1, 2].map(|number| Sentinel::start(other, named(number)));
            sentinels[2].proxy.set(Direction::Replies, Fault::Delay(ms(50)));

            let locks = connect(&sentinels).await;
            let guard = locks.acquire("room", &ONCE).await.expect("it is free");

            assert_eq!(primary.cli(&["EXISTS", "room"]), "1", "sentinel {odd} disagrees");
            guard.release().await.expect("no failure");
        }
    }

    let failovers = log.matching(|record| record.message().contains("another server"));
    assert!(failovers.is_empty(), "{failovers:?}");
}

async fn tie_is_decided_alike_by_all_processes() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let mut sentinels = servers.each_ref().map(|server| Sentinel::start(server, server));
    let here = connect(&sentinels).await;
    sentinels.reverse();
    let there = connect(&sentinels).await;

    let _guard = here.acquire("room", &ONCE).await.expect("it is free");

    assert!(there.try_acquire("room", &ONCE).await.expect("no failure").is_none());
}

async fn disagreement_that_lasts_is_logged_once() {
    let log = Log::record();
    let [primary, other] = [(); 2].map(|()| RedisServer::start());
    let sentinels = [(); 3].map(|()| Sentinel::start(&primary, &primary));
    let _locks = connect(&sentinels).await;

    // The sentinels also disagree briefly during each failover.
    for (lasts, expected) in [(ms(5000), 0), (ms(60_000), 1)] {
        sentinels[0].primary.store(other.port(), SeqCst);
        sleep(lasts).await;
        sentinels[0].primary.store(primary.port(), SeqCst);
        sleep(ms(10_000)).await;

        let warnings = log.matching(|record| record.message().contains("different primaries"));
        assert_eq!(warnings.len(), expected);
    }
}

#[cfg(feature = "heavy")]
async fn refused_password_is_logged_and_named() {
    let log = Log::record();
    let [backing, primary] = [(); 2].map(|()| RedisServer::start());
    let sentinels = [(); 3].map(|()| Sentinel::start(&backing, &primary));
    let locks = connect(&sentinels).await;

    for sentinel in &sentinels {
        sentinel.refuses.store(true, SeqCst);
    }
    sleep(ms(30_000)).await;

    let warnings = log.matching(|record| record.level == tracing::Level::WARN);
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    assert!(warnings.iter().all(|warning| warning.field("error").contains("sentinelPassword")));

    // A failover makes the server a replica, or has followed its crash.
    for is_replica in [true, false] {
        if is_replica {
            primary.cli(&["REPLICAOF", "127.0.0.1", &backing.port().to_string()]);
        } else {
            primary.kill();
        }

        let error = locks.acquire("room", &PATIENT.timeout(ms(3000))).await.expect_err("it fails");
        assert!(error.to_string().contains("sentinelPassword"), "{error}");
    }
}
