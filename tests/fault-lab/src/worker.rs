//! A worker process that locks with the library. It starts its callers, follows the judge's orders
//! and reports when it is done.

mod caller;
mod combined;
mod escape;
mod fleet;
mod idle;
mod parked;
mod plan;
mod section;
mod ticket;

use std::{io, sync::Arc, time::Duration};

use cache_lock::LockManager;
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
    time::sleep,
};

use self::{
    caller::{Role, Stage},
    idle::IdlePeriods,
    section::Caller,
};
use crate::{
    clock::{self, nanos},
    key::RELAYS,
    link::Link,
    store::{self, Managers},
    wire::{Assignment, Order, Report, Stats},
};

/// A process reports any scheduling delay longer than this.
const LAG: Duration = Duration::from_millis(20);
const LAG_LOOK: Duration = Duration::from_millis(10);
/// The time limit for releasing everything. The take-back of an abandoned request is retried for
/// ten attempts.
const CLEAN: Duration = Duration::from_secs(20);

/// The channels through which the judge's orders reach the runtime.
struct Orders {
    stage: watch::Sender<Stage>,
    stages: watch::Receiver<Stage>,
    idle_orders: mpsc::UnboundedReceiver<Order>,
}

pub(crate) fn work(assignment: Assignment) -> io::Result<()> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;

    let (link, orders) = open_link(&assignment, runtime.handle().clone())?;
    runtime.block_on(run(assignment, link, orders))
}

fn open_link(assignment: &Assignment, handle: Handle) -> io::Result<(Arc<Link>, Orders)> {
    let (stage, stages) = watch::channel(Stage::Working);
    let (idle_order, idle_orders) = mpsc::unbounded_channel();
    let orders = Orders { stage: stage.clone(), stages, idle_orders };

    let link = Link::open(assignment, move |order| match order {
        Order::Block { millis } => {
            // One for each thread of the runtime.
            for _ in 0..2 {
                handle.spawn(async move { std::thread::sleep(Duration::from_millis(millis)) });
            }
        }
        Order::Idle { .. } | Order::Try { .. } => drop(idle_order.send(order)),
        Order::Finish => drop(stage.send(Stage::Finishing)),
        Order::Exit => drop(stage.send(Stage::Exiting)),
        Order::Registers { .. } | Order::Written { .. } => {}
    })?;
    Ok((link, orders))
}

async fn run(assignment: Assignment, link: Arc<Link>, orders: Orders) -> io::Result<()> {
    let Orders { stage, mut stages, idle_orders } = orders;
    let managers = Arc::new(connect(&assignment).await?);
    let assignment = Arc::new(assignment);
    tokio::spawn(report_lags(Arc::clone(&link)));

    let caller =
        |locks| Caller { locks, link: Arc::clone(&link), assignment: Arc::clone(&assignment) };
    let mut callers = Vec::new();
    for (number, (locks, role)) in (0..).zip(roles(&assignment, &managers)) {
        let call = caller(locks).call(number, role, stages.clone());
        callers.push(tokio::spawn(call));
    }

    let idle_periods = IdlePeriods {
        link: Arc::clone(&link),
        assignment: Arc::clone(&assignment),
        managers: Arc::clone(&managers),
        stage,
    };
    callers.push(tokio::spawn(idle_periods.follow(idle_orders)));

    for caller in callers {
        caller.await.map_err(io::Error::other)?;
    }
    let left = wait_until_clean(&managers, CLEAN).await;
    link.send(&Report::Idle { stats: stats(&managers), left });

    let _ = stages.wait_for(|stage| *stage == Stage::Exiting).await;
    for locks in managers.all() {
        locks.shutdown().await;
    }
    Ok(())
}

/// The callers of a process, each with its manager.
fn roles(assignment: &Assignment, managers: &Managers) -> Vec<(LockManager, Role)> {
    let role = |number: u16| if number.is_multiple_of(8) { Role::Slow } else { Role::Quick };
    let numbers = 0..assignment.work.callers;
    let mut roles: Vec<_> =
        numbers.map(|number| (managers.of_caller(number), role(number))).collect();

    for locks in managers.all() {
        roles.extend((0..RELAYS).map(|key| (locks.clone(), Role::Relay(key))));
    }

    let mut add = |role, count| roles.extend((0..count).map(|_| (managers.of_caller(0), role)));
    add(Role::Parked, usize::from(assignment.work.setup.has_parked_waiters));
    if !store::named(&assignment.store).is_some_and(store::StoreEntry::is_quorum) {
        add(Role::Wide { waits: true }, 8);
        add(Role::Wide { waits: false }, 1);
    }
    roles
}

async fn connect(assignment: &Assignment) -> io::Result<Managers> {
    let store = store::named(&assignment.store).ok_or(io::ErrorKind::InvalidInput)?;
    (store.managers)(assignment).map_err(io::Error::other)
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

async fn wait_until_clean(managers: &Managers, timeout: Duration) -> Vec<String> {
    let deadline = tokio::time::Instant::now() + timeout;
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
            went_local: stats.went_local,
        });
    }
    sum
}
