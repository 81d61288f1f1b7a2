//! A process that locks by the library: its callers, and what they do under their locks.

use std::{convert::Infallible, io, ops::ControlFlow, sync::Arc, time::Duration};

use cache_lock::{
    LockError, LockGuard, LockKey, LockManager, LockOptions, LockTicket, SingleFlight,
    SingleFlightError, UnfencedGuard,
};
use rand::{Rng, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    clock::{self, nanos},
    key::{Group, Key, PAIRED},
    link::{Link, Running},
    schedule::LONG_LEASE,
    store::{self, ATTEMPT, Managers},
    wire::{Assignment, Begun, Kind, Order, PERMITS, Report, Stats, Value},
};

/// How long the value of a flight is recorded.
const TTL: Duration = Duration::from_millis(400);
/// Each of so many processes has keys that are mostly its own.
const SHARES: u32 = 4;
/// A process that runs late by more reports it.
const LAG: Duration = Duration::from_millis(20);
const LAG_LOOK: Duration = Duration::from_millis(10);
/// What is to be given back takes no longer: requests that are given up are forgotten again and again for ten
/// attempts.
const CLEAN: Duration = Duration::from_secs(20);

/// How far the work of a process has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Working,
    Finishing,
    Exiting,
}

#[derive(Clone)]
struct Caller {
    locks: LockManager,
    link: Arc<Link>,
    assignment: Arc<Assignment>,
}

/// One acquisition, as drawn.
#[derive(Clone, Copy, Debug)]
struct Plan {
    kind: Kind,
    key: Key,
    expire: Duration,
    timeout: Duration,
    renew: bool,
    /// How long the lock is retained after the section.
    retain: Duration,
    /// How long the lock is held at least.
    hold_at_least: Duration,
    /// How long the section takes.
    hold: Duration,
    /// The caller gives up, or its section is cancelled.
    cancel: Option<Duration>,
}

pub(crate) fn work(assignment: Assignment) -> io::Result<()> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let (stage, mut stages) = watch::channel(Stage::Working);
    let handle = runtime.handle().clone();
    let link = Link::open(&assignment, move |order| match order {
        Order::Block { millis } => {
            // One for each thread of the runtime.
            for _ in 0..2 {
                handle.spawn(async move { std::thread::sleep(Duration::from_millis(millis)) });
            }
        }
        Order::Finish => drop(stage.send(Stage::Finishing)),
        Order::Exit => drop(stage.send(Stage::Exiting)),
        Order::Registers { .. } | Order::Written { .. } => {}
    })?;
    runtime.block_on(async move {
        let managers = connect(&assignment).await?;
        let assignment = Arc::new(assignment);
        tokio::spawn(report_lags(Arc::clone(&link)));
        let mut callers = Vec::new();
        for number in 0..assignment.work.callers {
            let locks = managers.of_caller(number);
            let link = Arc::clone(&link);
            let caller = Caller { locks, link, assignment: Arc::clone(&assignment) };
            callers.push(tokio::spawn(caller.call(number, stages.clone())));
        }
        for caller in callers {
            caller.await.map_err(io::Error::other)?;
        }
        let left = wait_until_clean(&managers).await;
        link.send(&Report::Idle { stats: stats(&managers), left });
        let _ = stages.wait_for(|stage| *stage == Stage::Exiting).await;
        for locks in managers.all() {
            locks.shutdown().await;
        }
        Ok(())
    })
}

/// The server may be away: then it is tried again.
async fn connect(assignment: &Assignment) -> io::Result<Managers> {
    let store = store::named(&assignment.store).ok_or(io::ErrorKind::InvalidInput)?;
    (store.managers)(assignment.url.as_deref()).map_err(io::Error::other)
}

async fn report_lags(link: Arc<Link>) {
    loop {
        let from = clock::now();
        sleep(LAG_LOOK).await;
        let until = clock::now();
        if until - from > nanos(LAG_LOOK + LAG) {
            link.send(&Report::Lag { from, until });
        }
    }
}

async fn wait_until_clean(managers: &Managers) -> Vec<String> {
    let deadline = tokio::time::Instant::now() + CLEAN;
    loop {
        let left = managers.left();
        if left.is_empty() || tokio::time::Instant::now() > deadline {
            return left;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

fn stats(managers: &Managers) -> Stats {
    let mut sum = Stats::default();
    for locks in managers.all() {
        let stats = locks.stats();
        sum.add(&Stats {
            acquired: stats.acquired,
            contended: stats.contended,
            failed: stats.failed,
            lost: stats.lost,
            handed_over: stats.handed_over,
            reused: stats.reused,
            demanded: stats.demanded,
            batches: stats.batches,
            batched: stats.batched,
        });
    }
    sum
}

impl Caller {
    async fn call(self, number: u16, mut stages: watch::Receiver<Stage>) {
        let Assignment { seed, process, incarnation, .. } = *self.assignment;
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(
            u64::from(process) << 40 | u64::from(incarnation) << 16 | u64::from(number),
        );
        while *stages.borrow() == Stage::Working {
            // One in eight holds its locks for long.
            let plan = self.draw(number.is_multiple_of(8), &mut random);
            let finishing = async { drop(stages.wait_for(|stage| *stage > Stage::Working).await) };
            let cancelled = async {
                match plan.cancel {
                    Some(time) => sleep(time).await,
                    None => std::future::pending().await,
                }
            };
            // At the end all waiting is given up: what it leaves behind is to be seen.
            tokio::select! {
                () = self.carry_out(plan, &mut random) => {}
                () = cancelled => {}
                () = finishing => {}
            }
            match random.random_range(0..4) {
                // Others wait, and no newcomer finds the lock in their stead.
                _ if plan.key.group == Group::Slow => {
                    sleep(Duration::from_millis(random.random_range(0..2_000))).await;
                }
                0 => sleep(Duration::from_millis(random.random_range(1..8))).await,
                _ => tokio::task::yield_now().await,
            }
        }
    }

    fn draw(&self, slow: bool, random: &mut ChaCha8Rng) -> Plan {
        let Some(&kind) = self.assignment.work.sections.choose(random).filter(|_| !slow) else {
            return self.draw_any(slow, random);
        };
        loop {
            let plan = self.draw_any(slow, random);
            // The few hot keys would bound the number of sections.
            if plan.kind == kind && (plan.key.group != Group::Hot || random.random_bool(0.1)) {
                return plan;
            }
        }
    }

    fn draw_any(&self, slow: bool, random: &mut ChaCha8Rng) -> Plan {
        let Assignment { ref work, process, .. } = *self.assignment;
        let (group, keys) = match random.random_range(0..100) {
            _ if slow => (Group::Slow, work.slow),
            0..40 => (Group::Hot, work.hot),
            40..50 => (Group::Pair, PAIRED),
            50..75 => (Group::Many, work.many),
            75..88 => (Group::Long, work.long),
            _ => (Group::Flight, work.flights),
        };
        let mut number = random.random_range(0..keys.max(1));
        if group == Group::Many && random.random() {
            // A process comes back to some keys more often than others do, and retains them.
            number = (number / SHARES * SHARES + u32::from(process) % SHARES).min(keys.max(1) - 1);
        }
        let key = Key { group, number };
        let ms = Duration::from_millis;
        let expire = match group {
            Group::Long => ms(LONG_LEASE),
            // What leases allow for two clocks is a part of them: it shows in the longer one.
            Group::Slow => ms(if number == 0 { 2_000 } else { 800 }),
            _ => ms([600, 1_000, 1_500][random.random_range(0..3)]),
        };
        let timeout =
            if slow { ms(3_000) } else { ms([0, 50, 400, 2_000][random.random_range(0..4)]) };
        let renew = random.random_bool(if slow { 0.4 } else { 0.8 });
        let retain = match random.random_range(0..3) {
            0 => ms(random.random_range(1..=200)),
            _ => Duration::ZERO,
        };
        let hold_at_least = match random.random_range(0..3) {
            0 | 1 if group == Group::Many && retain.is_zero() => ms(random.random_range(1..=30)),
            _ => Duration::ZERO,
        };
        let hold = match random.random_range(0..1_000) {
            _ if group == Group::Long => ms(random.random_range(0..3)),
            // The lease is renewed several times, or runs out and another holder follows.
            _ if slow => expire.mul_f64(random.random_range(0.3..2.5)),
            0..20 => ms(random.random_range(10..100)),
            20..200 => ms(1),
            _ => Duration::ZERO,
        };
        // Half of them in the first millisecond, when the request is often on its way.
        let latest = if random.random() { 300 } else { 20_000 };
        let cancel =
            random.random_bool(0.1).then(|| Duration::from_micros(random.random_range(0..latest)));
        let kind = match (group, random.random_range(0..100)) {
            (Group::Flight, _) => Kind::Flight,
            (Group::Pair, _) => Kind::Set,
            _ if !hold_at_least.is_zero() => Kind::Kept,
            (Group::Hot | Group::Many, 0..17) => Kind::Adopted,
            (Group::Hot | Group::Many, 17..34) => Kind::Leader,
            (_, 34..51) => Kind::Blocking,
            (_, 51..66) => Kind::Unfenced,
            (_, 66..84) => Kind::Body,
            _ => Kind::Guard,
        };
        let kind = match (kind, random.random_range(0..10)) {
            (Kind::Flight | Kind::Set | Kind::Kept, _) | (_, 4..) => kind,
            (_, 0) => Kind::Reentrant,
            (_, 1) => Kind::Permit,
            _ => Kind::Read,
        };
        let retain = if kind.is_shared() { Duration::ZERO } else { retain };
        Plan { kind, key, expire, timeout, renew, retain, hold_at_least, hold, cancel }
    }

    async fn carry_out(&self, plan: Plan, random: &mut ChaCha8Rng) {
        let options = LockOptions::new().timeout(plan.timeout).expire(plan.expire);
        let options = options.renew(plan.renew).retain(plan.retain);
        let options = options.hold_at_least(plan.hold_at_least);
        let key = LockKey::new(plan.key.group.name()).part(plan.key.number);
        let called = clock::now();
        let held = match plan.kind {
            Kind::Flight => return self.fly(key, options, plan).await,
            Kind::Set => {
                let other = (plan.key.number + random.random_range(1..PAIRED)) % PAIRED;
                return self.lock_both(other, options, plan, random.random()).await;
            }
            Kind::Read | Kind::Permit => self.share(key, &options, plan, random.random()).await,
            Kind::Reentrant => self.reenter(key, options.reentrant(true), plan).await,
            Kind::Leader => self.lead(key, &options, plan).await,
            Kind::Blocking => self.block(key, options, plan).await,
            Kind::Body => {
                let (fenced, reckless) = (random.random::<bool>(), random.random_bool(0.2));
                let body = async |guard: &LockGuard| {
                    let token = fenced.then(|| guard.token().as_i64());
                    self.section(guard, token, plan, called, reckless).await;
                };
                self.locks.run(key, &options, body).await
            }
            Kind::Unfenced => match self.locks.acquire_unfenced(key, &options).await {
                Ok(guard) => {
                    self.section(&guard, None, plan, called, random.random_bool(0.2)).await;
                    end(guard, random).await;
                    Ok(())
                }
                Err(error) => Err(error),
            },
            Kind::Guard | Kind::Adopted | Kind::Kept | Kind::Foreign => {
                match self.locks.acquire(key, &options).await {
                    Ok(guard) => {
                        let token = Some(guard.token().as_i64());
                        // Now and then a holder writes that has lost its lock, as a request does that is on its way.
                        let reckless = random.random_bool(0.2);
                        let adopted = plan.kind == Kind::Adopted;
                        let first = if adopted { Kind::Guard } else { plan.kind };
                        let first = Plan { kind: first, ..plan };
                        self.section(&guard, token, first, called, reckless).await;
                        if adopted {
                            self.adopt(guard, options, plan).await;
                        } else {
                            end(guard.into(), random).await;
                        }
                        Ok(())
                    }
                    Err(error) => Err(error),
                }
            }
        };
        if let Err(error) = held
            && !error.is_lost()
        {
            self.refused(plan, called, bound(called, plan), &error);
        }
    }

    fn refused(&self, plan: Plan, called: u64, bound: u64, error: &LockError) {
        let (key, returned) = (plan.key, clock::now());
        let reason = if error.is_contended() { "contended".to_owned() } else { error.to_string() };
        self.link.send(&Report::Refused { key, called, returned, bound, reason });
    }

    /// `releases`: by the call, not by the drop.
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
            _ => self.locks.acquire_permit(key, PERMITS, options).await?,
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
        self.locks
            .run(key.clone(), &options, async |_| {
                tokio::join!(inner(), inner());
            })
            .await
    }

    /// For one term. A candidate has no timeout of its own.
    async fn lead(&self, key: LockKey, options: &LockOptions, plan: Plan) -> Result<(), LockError> {
        let (called, caller) = (clock::now(), self.clone());
        let term = async move |guard: &LockGuard| {
            caller.section(guard, Some(guard.token().as_i64()), plan, called, false).await;
            ControlFlow::Break(())
        };
        timeout(plan.timeout, self.locks.lead(key, options, term)).await.unwrap_or(Ok(()))
    }

    /// On a thread, which goes on if the caller gives up.
    async fn block(&self, key: LockKey, options: LockOptions, plan: Plan) -> Result<(), LockError> {
        let (caller, runtime) = (self.clone(), Handle::current());
        let section = move || {
            let called = clock::now();
            caller.locks.blocking().run(key, &options, |guard| {
                let token = Some(guard.token().as_i64());
                runtime.block_on(caller.section(guard, token, plan, called, false));
            })
        };
        tokio::task::spawn_blocking(section).await.unwrap_or(Ok(()))
    }

    /// Another section goes on under the lock, with a ticket. A caller that gives up in between would leave the lock taken
    /// for its lease, so the rest is a task of its own.
    async fn adopt(&self, guard: LockGuard, options: LockOptions, plan: Plan) {
        let caller = self.clone();
        let rest = async move {
            let called = clock::now();
            let ticket: LockTicket = guard.into_ticket().await?.to_string().parse()?;
            let guard = caller.locks.adopt(&ticket, &options).await?;
            let token = Some(guard.token().as_i64());
            caller.section(&guard, token, plan, called, false).await;
            guard.release().await
        };
        let _ = tokio::spawn(rest).await;
    }

    async fn section(
        &self,
        guard: &UnfencedGuard,
        token: Option<i64>,
        plan: Plan,
        called: u64,
        reckless: bool,
    ) {
        self.section_while(|| guard.remaining(), token, plan, called, reckless).await;
    }

    /// `remaining` returns the rest of the lease, or zero if it is lost.
    async fn section_while(
        &self,
        remaining: impl Fn() -> Duration,
        token: Option<i64>,
        plan: Plan,
        called: u64,
        reckless: bool,
    ) {
        let (mut running, answer) = self.link.begin(Begun {
            kind: plan.kind,
            key: plan.key,
            token,
            called,
            begin: clock::now(),
            bound: bound(called, plan),
            valid_until: valid_until(&remaining),
            // The time counts from the acquisition, which came later than the call.
            kept_until: if plan.hold_at_least.is_zero() {
                0
            } else {
                called + nanos(plan.hold_at_least)
            },
            expire: nanos(plan.expire),
        });
        let Some(read) = Running::read(answer.await) else { return };
        let until = clock::now() + nanos(plan.hold);
        loop {
            let now = clock::now();
            if remaining().is_zero() {
                running.lost();
                if !reckless {
                    return;
                }
            }
            if now >= until {
                break;
            }
            sleep(Duration::from_nanos(until - now).min(Duration::from_millis(50))).await;
            running.claim(valid_until(&remaining));
        }
        if !plan.kind.is_shared() {
            let _ = running.write(read, valid_until(&remaining)).await;
        }
    }

    /// Two locks at once, each with a section of its own. `releases`: by the call, not by the drop.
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

    async fn fly(&self, key: LockKey, lock: LockOptions, plan: Plan) {
        let called = clock::now();
        let flight = SingleFlight::new().lock(lock).record(TTL);
        let compute = async |token: cache_lock::FencingToken| {
            let (running, answer) = self.link.begin(Begun {
                kind: plan.kind,
                key: plan.key,
                token: Some(token.as_i64()),
                called,
                begin: clock::now(),
                bound: 0,
                // The guard is not seen here. Its request was sent after the call.
                valid_until: called + nanos(plan.expire - plan.expire / 100) - clock::millis(2),
                kept_until: 0,
                expire: nanos(plan.expire),
            });
            let mut running = running;
            let value = Value {
                key: plan.key,
                process: self.assignment.process,
                incarnation: self.assignment.incarnation,
                section: running.id(),
                computed: clock::now(),
                ttl: nanos(TTL),
            };
            if let Some(read) = Running::read(answer.await) {
                sleep(plan.hold.min(Duration::from_millis(20))).await;
                let _ = running.write(read, 0).await;
            }
            Ok::<_, Infallible>(value)
        };
        match self.locks.single_flight_fenced(key, &flight, compute).await {
            Ok(value) => self.link.send(&Report::Landed { key: plan.key, called, value }),
            Err(SingleFlightError::Lock(error)) => self.refused(plan, called, 0, &error),
            Err(SingleFlightError::Compute(never)) => match never {},
        }
    }
}

/// Releases a lock by the call, or by the drop.
async fn end(guard: UnfencedGuard, random: &mut ChaCha8Rng) {
    if random.random() {
        let _ = guard.release().await;
    }
}

fn bound(called: u64, plan: Plan) -> u64 {
    // Each lock of a pair may be asked for once with the other, and once alone.
    let attempts = if plan.key.group == Group::Pair { 4 } else { 1 };
    called + nanos(plan.timeout) + nanos(attempts * ATTEMPT.min(plan.expire / 2))
}

/// Read before the guard is asked, so never too late. Zero if the lease is lost: then the earlier claims stand.
fn valid_until(remaining: impl Fn() -> Duration) -> u64 {
    let now = clock::now();
    match nanos(remaining()) {
        0 => 0,
        left => now + left,
    }
}
