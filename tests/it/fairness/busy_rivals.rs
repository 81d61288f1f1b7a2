//! A caller gets its turn beside a process that always wants the lock.

use std::{cell::Cell, time::Duration};

use cache_lock::LockManager;
use futures_util::future::join_all;
use test_support::{Proxy, RedisServer};
use tokio::time::sleep;

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, TestStore},
    timing::warm_up,
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] distant_process_waits_for_at_most_two_long_sections,
        set_without_a_rival_is_not_refused_during_its_own_yields,
        set_keeps_its_position_during_a_yield,
        poller_gets_a_lock_of_a_set_that_is_tried_in_a_loop;
    [memory, redis]: #[cfg(feature = "heavy")] rival_of_a_task_in_a_loop_gets_its_turn;
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Retained,
    Read,
    Permits(usize),
    Set,
    /// The next call begins after the reply to the release, unlike with the other kinds.
    RetainedSet,
}

async fn hold(locks: &LockManager, kind: Kind, body: impl Future<Output = ()>) {
    const SERVED: &str = "it gets its turn";
    const KEYS: [&str; 3] = ["hall", "room", "shed"];

    let _guard: Box<dyn Send> = match kind {
        Kind::Plain => Box::new(locks.acquire("room", &PATIENT).await.expect(SERVED)),
        Kind::Retained => {
            Box::new(locks.acquire("room", &PATIENT.retain(ms(50))).await.expect(SERVED))
        }
        Kind::Read => Box::new(locks.acquire_read("room", &PATIENT).await.expect(SERVED)),
        Kind::Permits(limit) => {
            Box::new(locks.acquire_permit("room", limit, &PATIENT).await.expect(SERVED))
        }
        Kind::Set => Box::new(locks.acquire_all(KEYS, &PATIENT).await.expect(SERVED)),
        Kind::RetainedSet => {
            let set = locks.acquire_all(KEYS, &PATIENT.retain(ms(50))).await.expect(SERVED);
            body.await;
            set.release().await.expect("it was held");
            return;
        }
    };
    body.await;
}

/// Tasks that each lock in a loop.
struct Load {
    locks: LockManager,
    kind: Kind,
    tasks: usize,
    body: Duration,
}

impl Load {
    /// The most sections that begin while the visitor waits, in five visits.
    async fn sections_before(&self, visitor: &LockManager, kind: Kind) -> usize {
        let sections = Cell::new(0);
        let section = async || {
            sections.set(sections.get() + 1);
            sleep(self.body).await;
        };
        let task = async |_| loop {
            hold(&self.locks, self.kind, section()).await;
        };

        let mut most = 0;
        let visits = async {
            for _ in 0..5 {
                sleep(self.body * 3 / 2).await;
                sections.set(0);
                hold(visitor, kind, async { most = most.max(sections.get()) }).await;
            }
        };

        tokio::select! {
            biased;
            _ = join_all((0..self.tasks).map(task)) => {}
            () = visits => {}
        }
        most
    }
}

#[cfg(feature = "heavy")]
async fn distant_process_waits_for_at_most_two_long_sections() {
    for (kind, of_visitor) in [
        (Kind::Plain, Kind::Plain),
        (Kind::Retained, Kind::Retained),
        (Kind::Permits(1), Kind::Permits(1)),
        (Kind::Set, Kind::Plain),
        (Kind::RetainedSet, Kind::Plain),
    ] {
        for tasks in [1, 4] {
            let server = RedisServer::start();
            let far = Proxy::with_latency(server.port(), ms(10));
            let locks = LockManager::connect(&server.url()).await.expect("it runs");
            let visitor =
                LockManager::connect(&server.url_through(far.port())).await.expect("it runs");
            warm_up(&visitor).await;

            let load = Load { locks, kind, tasks, body: ms(600) };
            let sections = load.sections_before(&visitor, of_visitor).await;
            assert!(sections <= 2, "{kind:?}, {tasks} tasks: {sections} sections");
        }
    }
}

#[cfg(feature = "heavy")]
async fn rival_of_a_task_in_a_loop_gets_its_turn(store: TestStore) {
    for (kind, tasks, of_visitor) in [
        (Kind::Plain, 1, Kind::Plain),
        (Kind::Plain, 1, Kind::Read),
        (Kind::Read, 1, Kind::Plain),
        (Kind::Set, 1, Kind::Plain),
        (Kind::RetainedSet, 1, Kind::Plain),
        (Kind::Permits(1), 1, Kind::Permits(1)),
        (Kind::Permits(2), 2, Kind::Permits(2)),
    ] {
        for body in [ms(20), ms(3000)] {
            let load = Load { locks: store.manager().await, kind, tasks, body };
            let visitor = store.manager().await;

            let sections = load.sections_before(&visitor, of_visitor).await;
            assert!(sections <= 2 * tasks, "{kind:?} for {body:?}: {sections} sections");
        }
    }
}

async fn set_without_a_rival_is_not_refused_during_its_own_yields() {
    let server = RedisServer::builder().user("polling", "word", "~* +@all -@pubsub").start();

    for url in [server.url(), server.url_of_user("polling")] {
        let locks = LockManager::connect(&url).await.expect("it runs");
        for timeout in (0..10).map(ms) {
            let options = PATIENT.retain(ms(50)).timeout(timeout);
            for _ in 0..60 {
                let set = locks.acquire_all(["hall", "room"], &options).await;
                let _set = set.unwrap_or_else(|error| panic!("{timeout:?}: {error}"));
                sleep(ms(5)).await;
            }
        }
        locks.shutdown().await;
    }
}

/// A manager without pushes yields after each section of 100 ms.
async fn set_keeps_its_position_during_a_yield() {
    let server = RedisServer::builder().user("polling", "word", "~* +@all -@pubsub").start();
    let locks = LockManager::connect(&server.url_of_user("polling")).await.expect("it runs");
    hold(&locks, Kind::Set, sleep(ms(100))).await;

    let has_run = Cell::new(false);
    let set = hold(&locks, Kind::Set, async { has_run.set(true) });
    let later = async {
        sleep(ms(1)).await;
        let _hall = locks.acquire("hall", &PATIENT).await.expect("it gets its turn");
        assert!(has_run.get(), "the set was overtaken");
    };
    tokio::join!(biased; set, later);
}

async fn poller_gets_a_lock_of_a_set_that_is_tried_in_a_loop() {
    let server = RedisServer::builder().user("polling", "word", "~* +@all -@pubsub").start();
    let url = server.url_of_user("polling");
    let locks = LockManager::connect(&url).await.expect("it runs");
    let poller = LockManager::connect(&url).await.expect("it runs");

    let tries = async {
        loop {
            let _set = locks.acquire_all(["hall", "room"], &PATIENT.timeout(Duration::ZERO)).await;
            sleep(ms(10)).await;
        }
    };
    let visit = async {
        sleep(ms(105)).await;
        poller.lock("room").await
    };

    tokio::select! {
        biased;
        () = tries => {}
        visited = visit => drop(visited.expect("the set leaves it free")),
    }
}
