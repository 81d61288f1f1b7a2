//! Holders and waiters that are not managers. They use a plain `SET key token NX PX`, as other
//! libraries do.

use std::{
    assert_matches,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use cache_lock::{LockError, LockManager};
use test_support::{RedisServer, eventually};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use crate::common::{
    simulated::{ms, simulated},
    store::LONG,
    timing::TICK,
    waiters::{acquiring, wait_until_clean, wait_until_idle},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] foreign_lock_is_waited_for,
        lock_without_end_is_reported,
        #[cfg(feature = "heavy")] poller_gets_its_turn_beside_manager,
        #[cfg(feature = "heavy")] poller_gets_its_turn_beside_two_managers,
        poller_gets_its_turn_beside_two_callers;
}

async fn manager(server: &RedisServer) -> LockManager {
    LockManager::connect(&server.url()).await.expect("the server runs")
}

#[cfg(feature = "heavy")]
async fn foreign_lock_is_waited_for() {
    let server = RedisServer::start();
    let locks = manager(&server).await;

    // The foreign lock either expires or is deleted by its holder.
    for expire in [Some("300"), None] {
        match expire {
            Some(expire) => server.cli(&["SET", "room", "theirs", "NX", "PX", expire]),
            None => server.cli(&["SET", "room", "theirs", "NX"]),
        };
        let callers: Vec<_> = (0..20)
            .map(|_| {
                let waiting = acquiring(&locks, LONG);
                tokio::spawn(async move { drop(waiting.await.expect("it gets its turn")) })
            })
            .collect();
        if expire.is_none() {
            sleep(ms(300)).await;
            assert_eq!(server.cli(&["GET", "room"]), "theirs");

            let calls = server.calls("evalsha");
            sleep(ms(300)).await;
            let calls = server.calls("evalsha") - calls;
            // One caller polls for all, and pauses for 1 to 3 ms after each reply.
            assert!((60..=100).contains(&calls), "{calls} calls of 20 callers in 300 ms");

            server.cli(&["DEL", "room"]);
        }
        for caller in callers {
            caller.await.expect("no panic");
        }
        wait_until_clean(&server).await;
    }
    wait_until_idle(&locks).await;
}

async fn lock_without_end_is_reported() {
    let server = RedisServer::start();
    let locks = manager(&server).await;

    server.cli(&["SET", "room", "theirs", "NX"]);
    let waiting = acquiring(&locks, LONG.timeout(ms(50)));
    let error = waiting.await.expect_err("it is held");
    assert_matches!(error, LockError::Contended { no_expiry: true, .. });
    wait_until_idle(&locks).await;
    assert_eq!(server.cli(&["DBSIZE"]), "1", "nothing but the foreign record");
}

/// Callers that want the lock again as soon as they have released it.
fn hammer(
    locks: &LockManager,
    ended: &Arc<AtomicBool>,
    sections: &Arc<AtomicU64>,
    callers: usize,
) -> Vec<JoinHandle<()>> {
    (0..callers)
        .map(|_| {
            let locks = locks.clone();
            let ended = Arc::clone(ended);
            let sections = Arc::clone(sections);

            tokio::spawn(async move {
                while !ended.load(Ordering::SeqCst) {
                    let guard = acquiring(&locks, LONG).await.expect("it gets its turn");
                    sections.fetch_add(1, Ordering::SeqCst);
                    sleep(TICK).await;
                    drop(guard);
                }
            })
        })
        .collect()
}

/// A polling client gets the lock while `managers` managers with `each` callers each contend for
/// it.
async fn a_poller_gets_its_turn(managers: usize, each: usize) {
    let server = RedisServer::start();
    let ended = Arc::default();
    let sections = Arc::default();
    let mut callers = Vec::new();

    for _ in 0..managers {
        callers.extend(hammer(&manager(&server).await, &ended, &sections, each));
    }
    for _ in 0..3 {
        let before = sections.load(Ordering::SeqCst);
        eventually("they run", || sections.load(Ordering::SeqCst) > before + 100).await;

        let start = Instant::now();
        while server.cli(&["SET", "room", "theirs", "NX", "PX", "60000"]) != "OK" {
            assert!(start.elapsed() < ms(2000), "the lock is never left free");
            sleep(TICK).await;
        }

        let during = sections.load(Ordering::SeqCst);
        sleep(ms(20)).await;
        assert_eq!(sections.load(Ordering::SeqCst), during, "two hold it");

        server.cli(&["DEL", "room"]);
    }
    ended.store(true, Ordering::SeqCst);

    for caller in callers {
        caller.await.expect("no panic");
    }
    wait_until_clean(&server).await;
}

#[cfg(feature = "heavy")]
async fn poller_gets_its_turn_beside_manager() {
    a_poller_gets_its_turn(1, 50).await;
}

#[cfg(feature = "heavy")]
async fn poller_gets_its_turn_beside_two_managers() {
    a_poller_gets_its_turn(2, 50).await;
}

/// The manager has no waiter of its own when it leaves the lock free.
async fn poller_gets_its_turn_beside_two_callers() {
    a_poller_gets_its_turn(2, 1).await;
}
