//! One run of a sale: all workers sell one item after another.

use std::time::Duration;

use child_process::Child;
use test_support::RedisServer;

use super::{Sample, sample, signal_workers, start_workers};
use crate::{
    Error, clock,
    implementation::Kind,
    outcome::Outcome,
    sale::{Layout, Stock, WARM_UP_ITEMS},
    server::Counters,
    task::Task,
    worker::Message,
    workload::Case,
};

pub(super) async fn run(
    case: &Case,
    redis: &[RedisServer],
    one_member: &Stock,
    run: u64,
) -> Result<Sample, Error> {
    let (Kind::Sale(strategy), Task::Sell(part)) = (case.kind, &case.tasks[0]) else {
        return Err("the case is not a sale".into());
    };

    // These servers run only for their case, since even idle ones take some CPU time.
    let stock = match part.layout {
        Layout::ThreeMembers => &Stock::three_members().await?,
        _ => one_member,
    };
    let units = part.buyers * case.tasks.len() as u32;
    stock.refill(strategy, units).await?;

    let mut workers = start_workers(case, &redis[0].url(), Some(stock.uri()), run).await?;
    for _ in 0..WARM_UP_ITEMS {
        signal_workers(&mut workers).await?;
    }

    let before = Counters::read(redis);
    let mongodb_cpu_before = stock.cpu().await?;
    let machine_cpu_before = clock::machine_cpu();
    let outcomes = sell_for(part.duration, &mut workers).await?;
    let machine_cpu = clock::machine_cpu().saturating_sub(machine_cpu_before);
    let mongodb_cpu = stock.cpu().await? - mongodb_cpu_before;
    let spent = Counters::read(redis).since(&before, case.kind.sends_set());

    let items = outcomes.len() / workers.len();
    let sample = Sample { machine_cpu, mongodb_cpu, ..sample(case.figure, outcomes, spent) };

    // A failed purchase may have left a unit, and already counts as an error.
    if sample.errors == 0 {
        for item in (WARM_UP_ITEMS..).take(items) {
            stock.audit(strategy, item, units).await?;
        }
    }
    Ok(sample)
}

/// The times of the outcomes leave out the pauses in which the workers report.
async fn sell_for(
    duration: Duration,
    workers: &mut [Child<Message>],
) -> Result<Vec<Outcome>, Error> {
    let mut outcomes = Vec::new();
    let mut total = 0;

    while Duration::from_nanos(total) < duration {
        let of_item = signal_workers(workers).await?;
        let first_call = of_item.iter().map(|outcome| outcome.started).min().unwrap_or_default();
        let last_result = of_item.iter().map(|outcome| outcome.ended).max().unwrap_or_default();

        total += last_result - first_call;
        outcomes.extend(of_item.into_iter().map(|outcome| Outcome {
            started: 0,
            ended: total,
            ..outcome
        }));
    }
    Ok(outcomes)
}
