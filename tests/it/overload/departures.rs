//! A key passes over the waiters that are about to leave.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use cache_lock::{LockError, LockManager, LockOptions, OnDrop, cache_lock, finish_bodies};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::common::{
    simulated::{ms, simulate_for, simulated},
    store::{PATIENT, TestStore},
    timing::{SECOND, warm_manager},
};

simulated! {
    [memory, redis]:
        #[cfg(feature = "heavy")] overload_keeps_the_capacity,
        #[cfg(feature = "heavy")] deadline_that_equals_the_timeout_keeps_the_capacity,
        #[cfg(feature = "heavy")] mixed_deadlines_keep_the_capacity,
        #[cfg(feature = "heavy")] permits_keep_the_capacity,
        #[cfg(feature = "heavy")] key_recovers_from_a_slow_section,
        #[cfg(feature = "heavy")] impatient_client_starves_no_other;
    [memory]:
        #[cfg(feature = "heavy")] four_managers_keep_the_capacity,
        #[cfg(feature = "heavy")] order_returns_if_all_callers_can_be_served,
        only_a_repeated_and_recent_age_is_passed_over,
        waiter_that_is_passed_over_gets_the_lock_later,
        waiters_for_a_permit_keep_their_order,
        fair_waiters_keep_their_order;
}

const BODY: Duration = ms(20);
const WARM_UP: Duration = ms(6000);

#[derive(Clone, Copy)]
struct Clients {
    /// The rate of calls, as a share of the key's capacity.
    load: f64,
    body: Duration,
    /// They are used in turn.
    deadlines: &'static [Duration],
    tries: usize,
    options: LockOptions,
    has_wrapper: bool,
    has_permits: bool,
    /// The pauses between calls are exponential instead of equal.
    is_random: bool,
    /// How many calls arrive three times as fast at the start.
    burst: usize,
    measured: Duration,
}

const CLIENTS: Clients = Clients {
    load: 2.0,
    body: BODY,
    deadlines: &[SECOND],
    tries: 1,
    options: PATIENT,
    has_wrapper: false,
    has_permits: false,
    is_random: false,
    burst: 0,
    measured: ms(6000),
};

impl Clients {
    /// The share of the capacity, or below it of the calls, that is served in time.
    async fn served(self, managers: &[LockManager]) -> f64 {
        let service = if self.has_permits { self.body / 5 } else { self.body };
        let start = Instant::now();
        let mut clients = JoinSet::new();

        let mut deadlines = self.deadlines.iter().cycle();
        let mut pauses = 0.0;
        while start.elapsed() < WARM_UP + self.measured {
            let locks = managers[fastrand::usize(..managers.len())].clone();
            let deadline = *deadlines.next().expect("there is one");
            clients.spawn(async move { self.call(locks, deadline).await.then(|| start.elapsed()) });

            let pause = if self.is_random { -(1.0 - fastrand::f64()).ln() } else { 1.0 };
            pauses += if clients.len() < self.burst { pause / 3.0 } else { pause };
            tokio::time::sleep_until(start + service.mul_f64(pauses / self.load)).await;
        }

        let ends = clients.join_all().await.into_iter().flatten();
        let served = ends.filter(|end| (WARM_UP..WARM_UP + self.measured).contains(end)).count();
        served as f64 * service.div_duration_f64(self.measured) / self.load.min(1.0)
    }

    async fn call(self, locks: LockManager, deadline: Duration) -> bool {
        for _ in 0..self.tries {
            let locks = locks.clone();
            let call = async move {
                match self.has_permits {
                    true => self.with_permit(locks).await,
                    false => {
                        locks.run("hot", &self.options, async |_| sleep(self.body).await).await
                    }
                }
            };

            let outcome = match self.has_wrapper {
                true => timeout(deadline, finish_bodies(call)).await,
                false => timeout(deadline, call).await,
            };
            if matches!(outcome, Ok(Ok(()))) {
                return true;
            }
        }
        false
    }

    #[cache_lock(prefix = "hot", permits = 5, with = locks, options = self.options)]
    async fn with_permit(&self, locks: LockManager) -> Result<(), LockError> {
        sleep(self.body).await;
        Ok(())
    }
}

#[cfg(feature = "heavy")]
async fn overload_keeps_the_capacity(store: TestStore) {
    for load in [1.2, 2.0] {
        let served = Clients { load, ..CLIENTS }.served(&[warm_manager(&store).await]).await;
        assert!(served >= 0.85, "{served} at a load of {load}");
    }
}

#[cfg(feature = "heavy")]
async fn four_managers_keep_the_capacity(store: TestStore) {
    let mut managers = Vec::new();
    for _ in 0..4 {
        managers.push(warm_manager(&store).await);
    }

    for load in [1.2, 2.0] {
        let served = Clients { load, ..CLIENTS }.served(&managers).await;
        assert!(served >= 0.85, "{served} at a load of {load}");
    }
}

/// Clients that arrive at random, and are measured for long enough to even that out.
const AT_RANDOM: Clients = Clients { is_random: true, measured: ms(600_000), ..CLIENTS };

fn assert_served(clients: Clients, goal: f64) {
    let test = async {
        let served = clients.served(&[LockManager::in_memory()]).await;
        assert!(served >= goal, "{served} instead of {goal}");
    };
    simulate_for(2 * clients.measured, Box::pin(test));
}

#[cfg(feature = "heavy")]
#[test]
fn long_bodies_keep_the_capacity() {
    let clients = Clients { load: 1.5, body: ms(400), ..AT_RANDOM };
    assert_served(clients, 0.65);
    assert_served(Clients { has_wrapper: true, ..clients }, 0.75);
}

#[cfg(feature = "heavy")]
#[test]
fn permits_recover_from_a_burst() {
    let permits = Clients { body: ms(200), has_permits: true, has_wrapper: true, ..AT_RANDOM };
    let clients = Clients { load: 0.7, tries: 2, burst: 200, measured: 60 * SECOND, ..permits };
    assert_served(clients, 0.9);
}

#[cfg(feature = "heavy")]
async fn permits_keep_the_capacity(store: TestStore) {
    for has_wrapper in [false, true] {
        let clients = Clients { body: ms(200), has_permits: true, has_wrapper, ..CLIENTS };
        let served = clients.served(&[warm_manager(&store).await]).await;
        assert!(served >= 0.85, "{served}, wrapper: {has_wrapper}");
    }
}

#[cfg(feature = "heavy")]
async fn deadline_that_equals_the_timeout_keeps_the_capacity(store: TestStore) {
    // The waiters time out just before their clients would leave.
    let options = PATIENT.timeout(ms(995));

    for has_wrapper in [false, true] {
        let clients = Clients { options, has_wrapper, ..CLIENTS };
        let served = clients.served(&[warm_manager(&store).await]).await;
        assert!(served >= 0.85, "{served}, wrapper: {has_wrapper}");
    }
}

#[cfg(feature = "heavy")]
async fn mixed_deadlines_keep_the_capacity(store: TestStore) {
    const DEADLINES: &[Duration] = &[ms(500), ms(1000), ms(2000)];

    let clients = Clients { deadlines: DEADLINES, ..CLIENTS };
    let served = clients.served(&[warm_manager(&store).await]).await;
    assert!(served >= 0.85, "{served}");
}

/// In the order of arrival, each worker is served just before its deadline.
#[cfg(feature = "heavy")]
async fn order_returns_if_all_callers_can_be_served(store: TestStore) {
    let locks = warm_manager(&store).await;

    let exclusive = |body| Clients { body, options: PATIENT.on_drop(OnDrop::Cancel), ..CLIENTS };
    let permits = Clients { has_permits: true, ..exclusive(ms(220)) };

    for (workers, clients, deadline) in [
        (4, exclusive(BODY), ms(100)),
        (45, exclusive(BODY), SECOND),
        (2, exclusive(ms(400)), SECOND),
        (20, permits, SECOND),
    ] {
        let start = Instant::now();
        let work = async || {
            let mut last_failure = Duration::ZERO;
            while start.elapsed() < 60 * SECOND {
                if !clients.call(locks.clone(), deadline).await {
                    last_failure = start.elapsed();
                }
            }
            last_failure
        };
        let slow = async {
            sleep(SECOND).await;
            locks.run("hot", &PATIENT, async |_| sleep(2 * SECOND).await).await
        };

        let (failures, _) =
            tokio::join!(futures_util::future::join_all((0..workers).map(|_| work())), slow);
        let last = failures.into_iter().max().expect("there are workers");
        assert!((SECOND..30 * SECOND).contains(&last), "{workers} workers: {last:?}");
    }
}

#[cfg(feature = "heavy")]
async fn key_recovers_from_a_slow_section(store: TestStore) {
    let managers = [warm_manager(&store).await];
    let slow = managers[0].run("hot", &PATIENT, async |_| sleep(2 * SECOND).await);

    let clients = Clients { load: 0.6, tries: 2, ..CLIENTS };
    let (slow, served) = tokio::join!(biased; slow, clients.served(&managers));
    assert!(slow.is_ok() && served >= 0.9, "{served}");
}

#[cfg(feature = "heavy")]
async fn impatient_client_starves_no_other(store: TestStore) {
    let managers = [warm_manager(&store).await];
    let options = PATIENT.on_drop(OnDrop::Cancel);

    const SHORT: &[Duration] = &[ms(10)];
    let impatient = Clients { load: 1.0, deadlines: SHORT, options, ..CLIENTS };
    let others = Clients { load: 0.7, ..CLIENTS };

    let (_, served) = tokio::join!(biased; impatient.served(&managers), others.served(&managers));
    assert!(served >= 0.95, "{served}");
}

/// Holds the key while `drops` calls give up after a second, and then for `pause`. Returns the order
/// in which it serves three later calls, by their ages in milliseconds at its release.
async fn order(store: &TestStore, options: LockOptions, drops: usize, pause: Duration) -> Vec<u64> {
    let locks = warm_manager(store).await;
    let holder = locks.acquire("hot", &options).await.expect("it is free");

    for _ in 0..drops {
        assert!(timeout(SECOND, locks.acquire("hot", &options)).await.is_err());
    }
    sleep(pause).await;

    let served = Arc::new(Mutex::new(Vec::new()));
    let mut calls = JoinSet::new();
    for (age, until_next) in [(1500, 550), (950, 650), (300, 300)] {
        let locks = locks.clone();
        let served = Arc::clone(&served);
        let body = async move |_: &_| served.lock().expect("no panic").push(age);

        calls.spawn(async move { locks.run("hot", &options, body).await.expect("it is released") });
        sleep(ms(until_next)).await;
    }

    drop(holder);
    calls.join_all().await;
    served.lock().expect("no panic").clone()
}

async fn only_a_repeated_and_recent_age_is_passed_over(store: TestStore) {
    for (drops, pause) in [(0, ms(0)), (1, ms(0)), (2, 9 * SECOND)] {
        assert_eq!(order(&store, PATIENT, drops, pause).await, [1500, 950, 300], "{drops}");
    }
}

async fn waiter_that_is_passed_over_gets_the_lock_later(store: TestStore) {
    for pause in [ms(0), 8 * SECOND] {
        assert_eq!(order(&store, PATIENT, 2, pause).await, [1500, 300, 950]);
    }
}

async fn fair_waiters_keep_their_order(store: TestStore) {
    assert_eq!(order(&store, PATIENT.fair(true), 2, ms(0)).await, [1500, 950, 300]);
}

/// A permit has no lock delay, so only the drops in a body count.
async fn waiters_for_a_permit_keep_their_order(store: TestStore) {
    let locks = warm_manager(&store).await;
    let permit = async || locks.acquire_permit("hot", 1, &PATIENT).await.expect("it is released");
    let holder = permit().await;

    for _ in 0..2 {
        assert!(timeout(SECOND, permit()).await.is_err());
    }

    let start = Instant::now();
    let served = async |arrival| {
        sleep(arrival).await;
        let _permit = permit().await;
        sleep(BODY).await;
        start.elapsed()
    };
    let release = async {
        sleep(ms(950)).await;
        drop(holder);
    };

    let (older, younger, ()) = tokio::join!(served(ms(0)), served(ms(650)), release);
    assert!(older < younger, "{older:?}, {younger:?}");
}
