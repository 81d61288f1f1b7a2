//! Each way to end each kind of lock counts a missing record exactly once, before any renewal.

#![cfg(feature = "heavy")]

use std::{future::pending, panic::AssertUnwindSafe, pin::pin};

use cache_lock::{LockGuard, LockManager, LockOptions, OnDrop, SingleFlight};
use futures_util::FutureExt as _;
use test_support::{LONG_LEASE, RedisServer};
use tokio::time::{sleep, timeout};

use crate::common::{
    poll::poll_once,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore},
    timing::warm_up,
};

simulated! {
    [redis, cluster]: missing_record_counts_once;
    [redis]: missing_record_counts_once_in_a_namespace;
}

const KEY: &str = "seat";
const CANCEL: LockOptions = PATIENT.on_drop(OnDrop::Cancel);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Fenced,
    Unfenced,
    Fair,
    Retained,
    HeldAtLeast,
    Set,
    Reader,
    TwoReaders,
    Permit,
    Adopted,
    Ticket,
    Body,
    BodyWithBackgroundRelease,
    ReentrantBody,
    Flight,
}

/// For a body, these are a return, a panic and a cancellation.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Release,
    Drop,
    Cancel,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Waiter {
    None,
    /// It can take the lock over without a request.
    Alike,
    /// It needs a shorter lease, and so a request.
    Different,
    /// Its request races with the release.
    DuringRelease,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    None,
    Deleted,
    TakenByAnother,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    kind: Kind,
    ending: Ending,
    waiter: Waiter,
    loss: Loss,
}

fn cases() -> Vec<Case> {
    use Kind::{
        Adopted, Body, BodyWithBackgroundRelease, Fair, Fenced, Flight, HeldAtLeast, Permit,
        Reader, ReentrantBody, Retained, Set, Ticket, TwoReaders, Unfenced,
    };
    let guards = [Fenced, Unfenced, Fair, Retained, HeldAtLeast, Set, Adopted, Ticket];
    let shares = [Reader, TwoReaders, Permit];
    let bodies = [Body, BodyWithBackgroundRelease, ReentrantBody, Flight];

    let mut cases = Vec::new();
    for kind in guards.into_iter().chain(shares).chain(bodies) {
        for ending in [Ending::Release, Ending::Drop, Ending::Cancel] {
            for waiter in [Waiter::None, Waiter::Alike, Waiter::Different, Waiter::DuringRelease] {
                for loss in [Loss::None, Loss::Deleted, Loss::TakenByAnother] {
                    cases.push(Case { kind, ending, waiter, loss });
                }
            }
        }
    }
    cases
}

async fn missing_record_counts_once(store: TestStore) {
    check_cases(&store, "").await;
}

async fn missing_record_counts_once_in_a_namespace(store: TestStore) {
    check_cases(&store, "shop").await;
}

async fn check_cases(store: &TestStore, namespace: &str) {
    let builder = LockManager::builder().expire(LONG_LEASE).namespace(namespace);
    let name = if namespace.is_empty() { KEY.to_owned() } else { format!("{namespace}:{KEY}") };
    let server = match store {
        TestStore::Cluster(cluster) => cluster.primary(cluster.slot(&name)),
        other => other.server().expect("it is on Redis"),
    };

    let usual = store.build(builder.clone()).await;
    let background = store.build(builder.background_release(true)).await;
    warm_up(&usual).await;
    warm_up(&background).await;

    let mut wrong = Vec::new();
    for case in cases() {
        let in_background = matches!(case.kind, Kind::BodyWithBackgroundRelease);
        let locks = if in_background { &background } else { &usual };

        let before = locks.stats().lost;
        case.run(locks, server, &name).await;
        let counted = locks.stats().lost - before;

        if counted != u64::from(case.loss != Loss::None) {
            wrong.push(format!("{case:?} counts {counted}"));
        }
        server.cli(&["DEL", &name]);
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

impl Case {
    async fn run(self, locks: &LockManager, server: &RedisServer, name: &str) {
        // The section begins within 20 ms, loses its record at 40 ms, and ends at 50 ms.
        let end = tokio::time::Instant::now() + ms(50);
        let section = self.section(locks, tokio::time::sleep_until(end));

        let loss = async {
            sleep(ms(40)).await;
            match self.loss {
                Loss::None => {}
                Loss::Deleted => assert_eq!(server.cli(&["DEL", name]), "1"),
                Loss::TakenByAnother => drop(server.cli(&["SET", name, "another", "PX", "30"])),
            }
        };
        let waiter = async {
            sleep(ms(if self.waiter == Waiter::DuringRelease { 51 } else { 30 })).await;
            self.wait(locks).await;
        };

        tokio::join!(biased; section, loss, waiter);
        sleep(ms(30)).await;
    }

    async fn wait(self, locks: &LockManager) {
        let options = match self.waiter {
            Waiter::None => return,
            Waiter::Alike | Waiter::DuringRelease => PATIENT,
            Waiter::Different => PATIENT.expire(LONG_LEASE / 4),
        };
        // A ticket that is not adopted keeps the lock.
        let options = options.timeout(ms(200));

        match self.kind {
            Kind::Permit => drop(locks.acquire_permit(KEY, 1, &options).await),
            Kind::Reader if self.waiter != Waiter::Different => {
                drop(locks.acquire_read(KEY, &options).await);
            }
            _ => drop(locks.acquire_unfenced(KEY, &options).await),
        }
    }

    async fn section(self, locks: &LockManager, work: impl Future<Output = ()>) {
        let acquire = async |options| locks.acquire(KEY, &options).await.expect("it is free");
        let read = async || locks.acquire_read(KEY, &PATIENT).await.expect("it is free");

        match self.kind {
            Kind::Fenced => self.end(work, acquire(PATIENT).await.release()).await,
            Kind::Fair => self.end(work, acquire(PATIENT.fair(true)).await.release()).await,
            Kind::Retained => self.end(work, acquire(PATIENT.retain(ms(10))).await.release()).await,
            Kind::HeldAtLeast => {
                self.end(work, acquire(PATIENT.hold_at_least(ms(70))).await.release()).await;
            }
            Kind::Unfenced => {
                let guard = locks.acquire_unfenced(KEY, &PATIENT).await.expect("it is free");
                self.end(work, guard.release()).await;
            }
            Kind::Set => {
                let set = locks.acquire_all([KEY, "table"], &PATIENT).await.expect("they are free");
                self.end(work, set.release()).await;
            }
            Kind::Reader => self.end(work, read().await.release()).await,
            Kind::TwoReaders => {
                let _second = read().await;
                self.end(work, read().await.release()).await;
            }
            Kind::Permit => {
                let permit = locks.acquire_permit(KEY, 1, &PATIENT).await.expect("it is free");
                self.end(work, permit.release()).await;
            }
            Kind::Adopted => {
                let ticket = acquire(PATIENT).await.into_ticket().await.expect("it is held");
                let guard = locks.adopt(&ticket, &PATIENT).await.expect("it is valid");
                self.end(work, guard.release()).await;
            }
            Kind::Ticket => self.end(work, acquire(PATIENT).await.into_ticket()).await,
            Kind::Body | Kind::BodyWithBackgroundRelease | Kind::ReentrantBody | Kind::Flight => {
                self.run_body(locks, work).await;
            }
        }
    }

    /// `release` owns the guard.
    async fn end<T>(self, work: impl Future<Output = ()>, release: impl Future<Output = T>) {
        work.await;

        match self.ending {
            Ending::Release => drop(release.await),
            Ending::Drop => drop(release),
            Ending::Cancel => drop(poll_once(pin!(release)).await),
        }
    }

    async fn run_body(self, locks: &LockManager, work: impl Future<Output = ()>) {
        let body = async {
            work.await;
            match self.ending {
                Ending::Release => {}
                Ending::Drop => std::panic::resume_unwind(Box::new("as the test wants it")),
                Ending::Cancel => pending().await,
            }
        };

        let call = async {
            match self.kind {
                Kind::Flight => {
                    let compute = async || {
                        body.await;
                        Ok::<_, !>(())
                    };
                    drop(locks.single_flight(KEY, &SingleFlight::new(), compute).await);
                }
                Kind::ReentrantBody => {
                    let options = CANCEL.reentrant(true);
                    let outer =
                        async |_: &LockGuard| locks.run(KEY, &options, async |_| body.await).await;
                    drop(locks.run(KEY, &options, outer).await);
                }
                _ => drop(locks.run(KEY, &CANCEL, async |_| body.await).await),
            }
        };

        let limit = if matches!(self.ending, Ending::Cancel) { ms(50) } else { ms(1000) };
        drop(timeout(limit, AssertUnwindSafe(call).catch_unwind()).await);
    }
}
