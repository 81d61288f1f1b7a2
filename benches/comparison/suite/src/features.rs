//! Times each feature that no workload has, beside what a user would write by hand.

mod builds;
mod cache;
mod command;
mod locks;
mod shares;
pub(crate) mod stampede;
mod values;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use cache_lock::LockManager;
use redis::{Client, IntoConnectionInfo as _, aio::MultiplexedConnection, io::tcp::TcpSettings};
use test_support::{Proxy, RedisServer};
use tokio::task::JoinSet;

pub(crate) use self::{cache::CacheRow, stampede::Stampede};
use crate::{Error, builder, cli::Options, run::median};

/// How long the callers of one side run in a round.
const ROUND: Duration = Duration::from_millis(100);
const EACH_WAY: Duration = Duration::from_micros(500);

type Done = Result<(), Error>;

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) case: String,
    pub(crate) interface: &'static str,
    pub(crate) near: Times,
    /// `None` if the case needs no server.
    pub(crate) away: Option<Times>,
}

/// The medians of both sides. In a [`Row`], they are the microseconds of one call.
#[derive(Debug)]
pub(crate) struct Times {
    pub(crate) ours: f64,
    pub(crate) baseline: f64,
}

#[derive(Debug)]
pub(crate) struct Results {
    pub(crate) rows: Vec<Row>,
    pub(crate) cache: Vec<CacheRow>,
    pub(crate) stampede: Option<Stampede>,
}

pub(crate) async fn measure(options: &Options) -> Result<Results, Error> {
    let mut bench = Bench { options, rows: Vec::new() };

    values::measure(&mut bench).await?;
    shares::measure(&mut bench).await?;
    locks::measure(&mut bench).await?;
    command::measure(&mut bench).await?;
    builds::measure(&mut bench).await?;

    let cache = cache::measure(&bench).await?;
    let stampede = stampede::measure(&bench).await?;
    Ok(Results { rows: bench.rows, cache, stampede })
}

/// The connections of both sides to one server.
struct Clients {
    url: String,
    locks: LockManager,
    client: Client,
    redis: MultiplexedConnection,
}

impl Clients {
    async fn connect(url: String) -> Result<Arc<Self>, Error> {
        let without_delay = TcpSettings::default().set_nodelay(true);
        let client = Client::open((&*url).into_connection_info()?.set_tcp_settings(without_delay))?;

        let redis = client.get_multiplexed_async_connection().await?;
        Ok(Arc::new(Self { locks: builder().connect(&url).await?, url, client, redis }))
    }
}

struct Bench<'a> {
    options: &'a Options,
    rows: Vec<Row>,
}

impl Bench<'_> {
    fn wants(&self, case: &str) -> bool {
        self.options.case.as_ref().is_none_or(|text| case.contains(text))
    }

    /// Adds a row for a new server, which `prepare` fills. Each side returns the microseconds of a call.
    async fn add(
        &mut self,
        (case, interface): (String, &'static str),
        prepare: impl AsyncFn(&Arc<Clients>) -> Done,
        ours: impl AsyncFn(&Arc<Clients>) -> Result<f64, Error>,
        baseline: impl AsyncFn(&Arc<Clients>) -> Result<f64, Error>,
    ) -> Done {
        if !self.wants(&case) {
            return Ok(());
        }
        eprintln!("{case}, through {interface}");

        let server = RedisServer::start();
        let clients = Clients::connect(server.url()).await?;
        prepare(&clients).await?;
        let near =
            self.compare(async || ours(&clients).await, async || baseline(&clients).await).await?;

        let link = Proxy::with_latency(server.port(), EACH_WAY);
        let clients = Clients::connect(server.url_through(link.port())).await?;
        let away =
            self.compare(async || ours(&clients).await, async || baseline(&clients).await).await?;

        self.rows.push(Row { case, interface, near, away: Some(away) });
        Ok(())
    }

    async fn compare(
        &self,
        ours: impl AsyncFn() -> Result<f64, Error>,
        baseline: impl AsyncFn() -> Result<f64, Error>,
    ) -> Result<Times, Error> {
        let (mut of_ours, mut of_baseline) = (Vec::new(), Vec::new());
        for _ in 0..=self.options.rounds() {
            of_ours.push(ours().await?);
            of_baseline.push(baseline().await?);
        }

        // The first round loads scripts and fills caches.
        Ok(Times { ours: median(&of_ours[1..]), baseline: median(&of_baseline[1..]) })
    }
}

async fn empty(_: &Arc<Clients>) -> Done {
    Ok(())
}

/// Has each caller repeat `call` with its own number for one round. Returns the microseconds of a call.
async fn repeat<F>(
    clients: &Arc<Clients>,
    callers: u32,
    call: impl Fn(Arc<Clients>, u32) -> F + Copy + Send + 'static,
) -> Result<f64, Error>
where
    F: Future<Output = Done> + Send,
{
    let started = Instant::now();
    let mut tasks = JoinSet::new();

    for caller in 0..callers {
        let clients = Arc::clone(clients);
        tasks.spawn(async move {
            let mut calls = 0_u32;
            while calls == 0 || started.elapsed() < ROUND {
                call(Arc::clone(&clients), caller).await?;
                calls += 1;
            }
            Ok::<_, Error>(calls)
        });
    }

    let calls = tasks.join_all().await.into_iter().sum::<Result<u32, _>>()?;
    Ok(micros_since(started) / f64::from(calls))
}

fn micros_since(started: Instant) -> f64 {
    started.elapsed().as_secs_f64() * 1e6
}

fn of_callers(case: &str, callers: u32) -> String {
    match callers {
        1 => case.to_owned(),
        _ => format!("{case}, {} callers", grouped(callers)),
    }
}

fn grouped(number: u32) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}

fn new_token() -> String {
    format!("{:032x}", fastrand::u128(..))
}

/// Fails if a call has not done its work.
fn ensure(has_worked: bool, what: &str) -> Done {
    if has_worked { Ok(()) } else { Err(format!("unexpected result: {what}").into()) }
}
