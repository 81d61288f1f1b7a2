//! Users test in memory and deploy on Redis, so the same program must have the same outcomes on both.
//!
//! A program is a random sequence of steps by two managers. The steps are far apart, so that no
//! outcome depends on a round trip. At most one call waits for each key, since the order among
//! managers is not promised.

#![cfg(feature = "heavy")]

use std::{env, time::Duration};

use cache_lock::{LockError, LockGuard, LockManager, LockOptions, LockSet, SharedGuard};
use fastrand::Rng;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use crate::common::{
    simulated::{ms, simulate},
    store::TestStore,
};

const PROGRAMS: u64 = 20;
const STEPS: u32 = 40;
/// It outlasts a renewal and a waiter's retry, so both stores have noticed each change.
const STEP: Duration = ms(3000);
const KEYS: [&str; 2] = ["a", "b"];

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Fair,
    Retained,
    Unrenewed,
    Limited,
    Kept,
    Read,
    Permit,
    Set,
}

const KINDS: [Kind; 11] = {
    use Kind::{Fair, Kept, Limited, Permit, Plain, Read, Retained, Set, Unrenewed};
    [Plain, Fair, Retained, Unrenewed, Limited, Kept, Read, Read, Permit, Permit, Set]
};

enum Held {
    Exclusive(LockGuard),
    Shared(SharedGuard),
    Set(LockSet),
}

impl Held {
    fn is_lost(&self) -> bool {
        match self {
            Self::Exclusive(guard) => guard.is_lost(),
            Self::Shared(guard) => guard.is_lost(),
            Self::Set(set) => set.is_lost(),
        }
    }
}

/// The number of permits is the key's position plus one.
async fn acquire(
    locks: LockManager,
    key: usize,
    kind: Kind,
    timeout: Duration,
) -> Result<Held, LockError> {
    let name = KEYS[key];
    let options = LockOptions::new().expire(ms(3100)).timeout(timeout);

    let options = match kind {
        Kind::Plain => options,
        Kind::Fair => options.fair(true),
        Kind::Retained => options.retain(ms(50)),
        Kind::Unrenewed => options.renew(false),
        Kind::Limited => options.max_hold(ms(6100)),
        Kind::Kept => options.hold_at_least(ms(9100)),
        Kind::Read => return locks.acquire_read(name, &options).await.map(Held::Shared),
        Kind::Permit => {
            return locks.acquire_permit(name, key + 1, &options).await.map(Held::Shared);
        }
        Kind::Set => {
            return locks.acquire_all(KEYS, &options.timeout(ms(0))).await.map(Held::Set);
        }
    };
    locks.acquire(name, &options).await.map(Held::Exclusive)
}

struct Program {
    random: Rng,
    managers: [LockManager; 2],
    held: Vec<Held>,
    waiting: [Option<JoinHandle<Result<Held, LockError>>>; 2],
    outcomes: Vec<String>,
}

impl Program {
    async fn run(seed: u64, store: TestStore) -> Vec<String> {
        let mut program = Self {
            random: Rng::with_seed(seed),
            managers: [store.manager().await, store.manager().await],
            held: Vec::new(),
            waiting: [None, None],
            outcomes: Vec::new(),
        };

        let start = Instant::now();
        for step in 1..=STEPS {
            program.step().await;
            sleep_until(start + step * STEP).await;
            program.observe().await;
        }
        program.outcomes
    }

    async fn step(&mut self) {
        let manager = self.random.usize(..2);
        let locks = self.managers[manager].clone();
        let key = self.random.usize(..KEYS.len());
        let kind = KINDS[self.random.usize(..KINDS.len())];
        let action = self.random.u32(..10);
        self.outcomes.push(format!("manager {manager}, key {key}, {kind:?}, action {action}"));

        match action {
            0..=2 if !self.held.is_empty() => {
                let position = self.random.usize(..self.held.len());
                self.held.remove(position);
            }
            3 | 4 if self.waiting[key].is_none() => {
                self.waiting[key] = Some(tokio::spawn(acquire(locks, key, kind, ms(8800))));
            }
            5 => {
                let token = locks.force_release(KEYS[key]).await.expect("the store replies");
                self.outcomes.push(format!("forced: {}", token.is_some()));
            }
            6 if !self.held.is_empty() => {
                let Held::Exclusive(guard) = self.held.remove(0) else { return };
                let options = LockOptions::new().expire(ms(3100));
                let adopted = async { locks.adopt(&guard.into_ticket().await?, &options).await };
                self.note(adopted.await.map(Held::Exclusive));
            }
            _ => self.note(acquire(locks, key, kind, ms(0)).await),
        }
    }

    fn note(&mut self, result: Result<Held, LockError>) {
        self.outcomes.push(match &result {
            Ok(_) => "acquired".to_owned(),
            Err(LockError::Contended { .. }) => "contended".to_owned(),
            // On Redis, a lease without renewal may expire before its forced release is noticed.
            Err(LockError::Lost { .. }) => "lost".to_owned(),
            Err(error) => error.to_string(),
        });
        self.held.extend(result);
    }

    async fn observe(&mut self) {
        for (key, name) in KEYS.into_iter().enumerate() {
            if let Some(call) = self.waiting[key].take_if(|call| call.is_finished()) {
                self.note(call.await.expect("no panic"));
            }

            let holder = self.managers[0].holder(name).await.expect("the store replies");
            self.outcomes.push(format!("{name} is held: {}", holder.is_some()));
        }

        let lost = Vec::from_iter(self.held.iter().map(Held::is_lost));
        self.outcomes.push(format!("lost: {lost:?}"));
    }
}

#[test]
fn simulated_programs_have_the_same_outcomes_in_memory_and_on_redis() {
    let round = env::var("SEED").map_or(0, |seed| seed.parse().expect("SEED is a number"));

    for seed in round * PROGRAMS..(round + 1) * PROGRAMS {
        let [in_memory, on_redis] = [TestStore::memory, TestStore::redis].map(|store| {
            let mut outcomes = Vec::new();
            simulate(async { outcomes = Program::run(seed, store()).await });
            outcomes
        });

        for (position, outcome) in in_memory.iter().enumerate() {
            let before = &in_memory[..position];
            assert_eq!(*outcome, on_redis[position], "program {seed}, after {before:?}");
        }
    }
}
