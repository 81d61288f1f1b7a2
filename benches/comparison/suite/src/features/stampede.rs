//! Callers in several processes miss one key of a cache at once.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use child_process::Child;
use test_support::{Proxy, RedisServer};
use tokio::{task::JoinSet, time::sleep};

use super::{
    Bench, Clients, Done, EACH_WAY, Times,
    cache::{Side, cached},
    micros_since,
    values::lines_of,
};
use crate::{Error, run::median};

/// The hidden subcommand of its processes.
pub(crate) const ARGUMENT: &str = "stampede";

const PROCESSES: usize = 4;
const CALLERS_PER_PROCESS: u32 = 250;
const LOAD: Duration = Duration::from_millis(100);
const BYTES: usize = 5000;

#[derive(Debug)]
pub(crate) struct Stampede {
    pub(crate) time: Times,
    pub(crate) loads: Times,
}

pub(super) async fn measure(bench: &Bench<'_>) -> Result<Option<Stampede>, Error> {
    if !bench.wants("a stampede") {
        return Ok(None);
    }
    eprintln!("a stampede");

    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), EACH_WAY);
    let url = server.url_through(link.port());
    let start = |_| Child::start(&[ARGUMENT], &url);
    let mut workers: Vec<Child<u32>> = (0..PROCESSES).map(start).collect::<Result<_, _>>()?;

    let mut ours = Vec::new();
    let mut baseline = Vec::new();
    for page in 0..=bench.options.rounds() {
        ours.push(round(&mut workers, Side::Ours, page).await?);
        baseline.push(round(&mut workers, Side::Baseline, page).await?);
    }

    // The first round connects, and loads the scripts.
    let medians = |figure: fn(&(f64, f64)) -> f64| {
        let of = |rounds: &[_]| median(&Vec::from_iter(rounds[1..].iter().map(figure)));
        Times { ours: of(&ours), baseline: of(&baseline) }
    };
    Ok(Some(Stampede { time: medians(|round| round.0), loads: medians(|round| round.1) }))
}

/// Returns the microseconds until all callers have the value, and the number of loads.
async fn round(workers: &mut [Child<u32>], side: Side, page: u32) -> Result<(f64, f64), Error> {
    let started = Instant::now();
    for worker in &mut *workers {
        worker.send(&(side, page))?;
    }

    let mut loads = 0;
    for worker in workers {
        loads += worker.next().await?.ok_or("a worker exited early")?;
    }
    Ok((micros_since(started), loads.into()))
}

/// The main function of a worker process. It reports its loads for each round.
pub(crate) fn work() -> Done {
    let (url, mut rounds) = child_process::accept::<String, (Side, u32)>()?;

    tokio::runtime::Runtime::new()?.block_on(async {
        let clients = Clients::connect(url).await?;
        while let Some((side, page)) = rounds.recv().await {
            child_process::report(&miss_together(&clients, side, page).await?)?;
        }
        Ok(())
    })
}

async fn miss_together(clients: &Arc<Clients>, side: Side, page: u32) -> Result<u32, Error> {
    let loads = Arc::new(AtomicU32::new(0));
    let mut callers = JoinSet::new();

    for _ in 0..CALLERS_PER_PROCESS {
        let (clients, loads) = (Arc::clone(clients), Arc::clone(&loads));
        let load = async move || {
            loads.fetch_add(1, Relaxed);
            sleep(LOAD).await;
            lines_of(BYTES)
        };
        callers.spawn(async move { cached(&clients, side, page, load).await.map(drop) });
    }

    callers.join_all().await.into_iter().collect::<Done>()?;
    Ok(loads.load(Relaxed))
}
