//! A caller: it acquires locks in each of the library's ways, and reports its sections.

use std::{ops::ControlFlow, time::Duration};

use cache_lock::{
    LockError, LockGuard, LockKey, LockOptions, SingleFlight, SingleFlightError, UnfencedGuard,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    plan::Plan,
    section::{Caller, bound},
};
use crate::{
    clock::{self, nanos},
    key::{Group, Key, PAIRED},
    link::Running,
    wire::{Assignment, Begun, Invalidation, Kind, Report, Value},
};

/// How long the value of a flight is recorded.
const TTL: Duration = Duration::from_millis(400);
/// A call that takes longer hangs. The longest timeout and the longest section add up to less.
const LONGEST_CALL: Duration = Duration::from_secs(25);

/// The stage of a process's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// The callers send nothing during an idle period.
    Paused,
    Working,
    Finishing,
    Exiting,
}

/// Which keys a caller locks.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    /// Any keys, briefly.
    Quick,
    /// The keys of [`Group::Slow`], for about a lease.
    Slow,
    /// This key of [`Group::Relay`].
    Relay(u32),
    /// A permit of [`Group::Wide`].
    Wide { waits: bool },
    /// The process's key of [`Group::Parked`].
    Parked,
}

impl Caller {
    pub(super) async fn call(self, number: u16, role: Role, mut stages: watch::Receiver<Stage>) {
        let Assignment { seed, process, incarnation, .. } = *self.assignment;
        let stream = u64::from(process) << 40 | u64::from(incarnation) << 16 | u64::from(number);
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(stream);

        while is_resumed(&mut stages).await {
            let plan = match role {
                Role::Quick => Plan::draw(&self.assignment, false, &mut random),
                Role::Slow => Plan::draw(&self.assignment, true, &mut random),
                Role::Relay(key) => Plan::relay(key, &mut random),
                Role::Wide { waits } => Plan::wide(waits, &mut random),
                Role::Parked => Plan::behind_parked(process, &mut random),
            };

            let stopped = async { drop(stages.wait_for(|stage| *stage != Stage::Working).await) };
            let cancelled = async {
                match plan.cancel {
                    Some(time) => sleep(time).await,
                    None => std::future::pending().await,
                }
            };

            let called = clock::now();
            // A pause or the end cancels all waits, so that the checks see what a cancellation
            // leaves behind.
            tokio::select! {
                () = self.execute(plan, &mut random) => {}
                () = cancelled => {}
                () = stopped => self.report_if_hanging(plan.key, called),
            }

            pause_after(plan, &mut random).await;
        }
    }

    /// A call that never returns would otherwise be missing from the history.
    fn report_if_hanging(&self, key: Key, called: u64) {
        let returned = clock::now();
        let bound = called + nanos(LONGEST_CALL);

        if returned > bound {
            let reason = "it had not returned".to_owned();
            self.link.send(&Report::Refused { key, called, returned, bound, reason });
        }
    }

    async fn execute(&self, plan: Plan, random: &mut ChaCha8Rng) {
        let may_be_fair = self.assignment.work.setup.has_fair_callers && !plan.kind.is_shared();
        let is_fair = may_be_fair && random.random();
        let options = LockOptions::new()
            .timeout(plan.timeout)
            .expire(plan.expire)
            .renew(plan.renew)
            .retain(plan.retain)
            .hold_at_least(plan.hold_at_least)
            .fair(is_fair)
            .on_drop(plan.on_drop);

        let _parked =
            if plan.key.group == Group::Parked { Some(self.park(plan).await) } else { None };
        let key = LockKey::new(plan.key.group.name()).part(plan.key.number);
        let called = clock::now();

        let held = match plan.kind {
            Kind::Flight if random.random_bool(0.2) => {
                return self.invalidate(key, options, plan).await;
            }
            Kind::Flight => return self.fly(key, options, plan).await,
            Kind::Combined => return self.combine(options, plan, random).await,
            Kind::Fleet => return self.call_fleet(options, plan, random).await,
            Kind::Set => {
                let other = (plan.key.number + random.random_range(1..PAIRED)) % PAIRED;
                return self.lock_both(other, options, plan, random.random()).await;
            }
            Kind::Read | Kind::Permit => self.share(key, &options, plan, random.random()).await,
            Kind::Reentrant => self.reenter(key, options.reentrant(true), plan).await,
            Kind::Escaped => self.escape(key, options, plan, random).await,
            Kind::Leader => self.lead(key, &options, plan).await,
            Kind::Blocking => self.block(key, options, plan).await,
            Kind::Body => self.run_body(key, &options, plan, called, random).await,
            Kind::Unfenced => self.hold_unfenced(key, &options, plan, called, random).await,
            Kind::Guard | Kind::Adopted | Kind::Kept | Kind::Foreign => {
                self.hold_guard(key, options, plan, called, random).await
            }
        };

        if let Err(error) = held
            && !error.is_lost()
        {
            self.refused(plan, called, bound(called, plan), &error);
        }
    }

    pub(super) fn refused(&self, plan: Plan, called: u64, bound: u64, error: &LockError) {
        let key = plan.key;
        let returned = clock::now();
        let reason = if error.is_contended() { "contended".to_owned() } else { error.to_string() };
        self.link.send(&Report::Refused { key, called, returned, bound, reason });
    }

    async fn run_body(
        &self,
        key: LockKey,
        options: &LockOptions,
        plan: Plan,
        called: u64,
        random: &mut ChaCha8Rng,
    ) -> Result<(), LockError> {
        let fenced: bool = random.random();
        let reckless = random.random_bool(0.2);

        let body = async |guard: &LockGuard| {
            let token = fenced.then(|| guard.token().as_i64());
            self.section(guard, token, plan, called, reckless).await;
        };
        self.locks.run(key, options, body).await
    }

    async fn hold_unfenced(
        &self,
        key: LockKey,
        options: &LockOptions,
        plan: Plan,
        called: u64,
        random: &mut ChaCha8Rng,
    ) -> Result<(), LockError> {
        let guard = self.locks.acquire_unfenced(key, options).await?;

        let reckless = random.random_bool(0.2);
        self.section(&guard, None, plan, called, reckless).await;

        end(guard, random).await;
        Ok(())
    }

    async fn hold_guard(
        &self,
        key: LockKey,
        options: LockOptions,
        plan: Plan,
        called: u64,
        random: &mut ChaCha8Rng,
    ) -> Result<(), LockError> {
        let guard = self.locks.acquire(key, &options).await?;
        let token = Some(guard.token().as_i64());

        // Occasionally a holder writes after it has lost its lock, like a request
        // that is still in flight.
        let reckless = random.random_bool(0.2);
        let adopted = plan.kind == Kind::Adopted;
        let kind = if adopted { Kind::Guard } else { plan.kind };
        let first = Plan { kind, ..plan };
        self.section(&guard, token, first, called, reckless).await;

        if adopted {
            self.transfer(guard, options, plan, random).await;
        } else {
            end(guard.into(), random).await;
        }
        Ok(())
    }

    /// `releases`: whether to call `release` instead of dropping the guard.
    async fn share(
        &self,
        key: LockKey,
        options: &LockOptions,
        plan: Plan,
        releases: bool,
    ) -> Result<(), LockError> {
        let called = clock::now();
        let guard = match plan.kind {
            Kind::Read => self.locks.acquire_read(key, options).await?,
            _ => self.locks.acquire_permit(key, plan.key.group.permits(), options).await?,
        };

        self.section_while(|| guard.remaining(), None, plan, called, false).await;
        if releases {
            let _ = guard.release().await;
        }
        Ok(())
    }

    /// The two inner sections must take turns. They would share a fencing token, so they use none.
    async fn reenter(
        &self,
        key: LockKey,
        options: LockOptions,
        plan: Plan,
    ) -> Result<(), LockError> {
        let inner = async || {
            let called = clock::now();
            let body =
                async |guard: &LockGuard| self.section(guard, None, plan, called, false).await;
            let _ = self.locks.run(key.clone(), &options, body).await;
        };

        let outer = async |_: &LockGuard| {
            tokio::join!(inner(), inner());
        };
        self.locks.run(key.clone(), &options, outer).await
    }

    /// Leads for one term. A candidate has no timeout of its own.
    async fn lead(&self, key: LockKey, options: &LockOptions, plan: Plan) -> Result<(), LockError> {
        let called = clock::now();
        let caller = self.clone();
        let term = async move |guard: &LockGuard| {
            caller.section(guard, Some(guard.token().as_i64()), plan, called, false).await;
            ControlFlow::Break(())
        };

        timeout(plan.timeout, self.locks.lead(key, options, term)).await.unwrap_or(Ok(()))
    }

    /// Locks on a blocking thread, which keeps running if the caller is cancelled.
    async fn block(&self, key: LockKey, options: LockOptions, plan: Plan) -> Result<(), LockError> {
        let caller = self.clone();
        let runtime = Handle::current();
        let section = move || {
            let called = clock::now();
            caller.locks.blocking().run(key, &options, |guard| {
                let token = Some(guard.token().as_i64());
                runtime.block_on(caller.section(guard, token, plan, called, false));
            })
        };

        tokio::task::spawn_blocking(section).await.unwrap_or(Ok(()))
    }

    /// Acquires two locks at once, each with its own section. `releases`: whether to call `release`
    /// instead of dropping the set.
    async fn lock_both(&self, other: u32, options: LockOptions, plan: Plan, releases: bool) {
        let called = clock::now();
        let plans = [plan.key, Key { number: other, ..plan.key }].map(|key| Plan { key, ..plan });
        let keys = plans.map(|plan| LockKey::new(plan.key.group.name()).part(plan.key.number));

        match self.locks.acquire_all(keys.clone(), &options).await {
            Ok(set) => {
                let section = async |key: &LockKey, plan| {
                    let Some(guard) = set.iter().find(|guard| guard.key() == key) else { return };
                    let token = Some(guard.token().as_i64());
                    self.section(guard, token, plan, called, false).await;
                };
                tokio::join!(section(&keys[0], plans[0]), section(&keys[1], plans[1]));

                if releases {
                    let _ = set.release().await;
                }
            }
            Err(error) => self.refused(plan, called, bound(called, plan), &error),
        }
    }

    async fn invalidate(&self, key: LockKey, lock: LockOptions, plan: Plan) {
        let called = clock::now();
        let flight = SingleFlight::new().lock(lock).record(TTL);

        if self.locks.invalidate(key, &flight).await.is_ok() {
            let invalidation = Invalidation { key: plan.key, called, returned: clock::now() };
            self.link.send(&Report::Invalidated(invalidation));
        }
    }

    async fn fly(&self, key: LockKey, lock: LockOptions, plan: Plan) {
        let called = clock::now();
        let flight = SingleFlight::new().lock(lock).record(TTL);

        let compute = async |token: cache_lock::FencingToken| {
            let (mut running, response) = self.link.begin(Begun {
                kind: plan.kind,
                key: plan.key,
                token: Some(token.as_i64()),
                called,
                begin: clock::now(),
                bound: 0,
                // The guard is not accessible here. Its request was sent after `called`, so this is
                // a lower bound.
                valid_until: called + nanos(plan.expire - plan.expire / 100) - clock::millis(2),
                kept_until: 0,
                expire: nanos(plan.expire),
                is_renewed: false,
            });

            let value = Value {
                key: plan.key,
                process: self.assignment.process,
                incarnation: self.assignment.incarnation,
                section: running.id(),
                computed: clock::now(),
                ttl: nanos(TTL),
            };

            if let Some(read) = Running::read(response.await) {
                sleep(plan.hold.min(Duration::from_millis(20))).await;
                let _ = running.write(read, 0).await;
            }
            Ok::<_, !>(value)
        };

        match self.locks.single_flight_fenced(key, &flight, compute).await {
            Ok(value) => self.link.send(&Report::Landed { key: plan.key, called, value }),
            Err(SingleFlightError::Lock(error)) => self.refused(plan, called, 0, &error),
            Err(SingleFlightError::Compute(never)) => match never {},
        }
    }
}

async fn pause_after(plan: Plan, random: &mut ChaCha8Rng) {
    match random.random_range(0..4) {
        // Pause, so that the lock goes to the waiters and not to a newcomer.
        _ if plan.key.group == Group::Slow => {
            sleep(Duration::from_millis(random.random_range(0..2_000))).await;
        }
        _ if plan.key.group == Group::Wide && plan.timeout.is_zero() => {
            sleep(Duration::from_millis(20)).await;
        }
        _ if matches!(plan.key.group, Group::Relay | Group::Parked) => {
            sleep(Duration::from_millis(random.random_range(300..2_000))).await;
        }
        0 => sleep(Duration::from_millis(random.random_range(1..8))).await,
        _ => tokio::task::yield_now().await,
    }
}

/// Waits for the end of a pause. Returns false if the work has finished.
async fn is_resumed(stages: &mut watch::Receiver<Stage>) -> bool {
    let stage = stages.wait_for(|stage| *stage != Stage::Paused).await;
    stage.is_ok_and(|stage| *stage == Stage::Working)
}

/// Releases a lock, at random by calling `release` or by dropping the guard.
async fn end(guard: UnfencedGuard, random: &mut ChaCha8Rng) {
    if random.random() {
        let _ = guard.release().await;
    }
}
