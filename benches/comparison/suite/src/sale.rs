//! The buyers of one process in a sale on MongoDB. Each signal from the parent starts the next item.

mod bodies;
mod rivals;
mod seller;
mod stock;

use std::{future::pending, sync::Arc, thread, time::Duration};

use mongodb::Client;
use serde::{Deserialize, Serialize};
use tokio::{
    runtime::{Builder, Handle},
    sync::mpsc::UnboundedReceiver,
    task::JoinSet,
};

use self::seller::Seller;
pub(crate) use self::stock::Stock;
use crate::{Error, clock, implementation::Strategy, outcome::Outcome};

const DATABASE: &str = "sale";
/// More items than any run sells.
const ITEMS: u32 = 2000;
/// The first items have few buyers, and only open the connections and load the scripts.
pub(crate) const WARM_UP_ITEMS: u32 = 2;

/// One process's part of a sale.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) process: u32,
    pub(crate) processes: u32,
    /// The process's buyers of each item.
    pub(crate) buyers: u32,
    /// How many of them wait at the same time.
    pub(crate) at_once: u32,
    pub(crate) layout: Layout,
    /// Items are sold until their times add up to this.
    pub(crate) duration: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Layout {
    /// Each process has one runtime, and MongoDB has one member.
    Plain,
    /// Each process has this many single-threaded runtimes, as in actix-web.
    Runtimes(u32),
    ThreeMembers,
}

/// Reports that the process is ready, and then the outcome of each item.
pub(crate) async fn serve(
    strategy: Strategy,
    part: Part,
    redis: &str,
    mongodb: &str,
    mut signals: UnboundedReceiver<()>,
) -> Result<(), Error> {
    let locks = crate::builder().connect(redis).await?;
    let db = Client::with_uri_str(mongodb).await?.database(DATABASE);
    let runtimes = match part.layout {
        Layout::Runtimes(count) => (0..count).map(|_| start_runtime()).collect::<Result<_, _>>()?,
        _ => vec![Handle::current()],
    };

    // With `fleet`, a process may run no body during the warm-up.
    db.list_collection_names().await?;
    child_process::report(&None::<Outcome>)?;

    for item in 0..ITEMS {
        let seller = Seller::new(strategy, &locks, &db, item, part.processes);
        let part = if item < WARM_UP_ITEMS { Part { buyers: 2, ..part } } else { part };

        signals.recv().await;
        child_process::report(&Some(sell_item(&seller, part, &runtimes).await))?;
    }
    Ok(())
}

async fn sell_item(seller: &Arc<Seller>, part: Part, runtimes: &[Handle]) -> Outcome {
    let cpu = clock::cpu();
    let started = clock::now();

    let first = part.process * part.buyers;
    let mut clients = JoinSet::new();
    for (client, runtime) in (0..part.at_once).zip(runtimes.iter().cycle()) {
        let buyers = (first + client..first + part.buyers).step_by(part.at_once as usize);
        clients.spawn_on(buy_in_turn(Arc::clone(seller), buyers), runtime);
    }

    let mut outcome = Outcome::default();
    for client in clients.join_all().await {
        match client {
            Ok(waits) => outcome.waits.extend(waits),
            Err(error) => {
                outcome.failed += 1;
                outcome.first_error.get_or_insert_with(|| error.to_string());
            }
        }
    }

    Outcome {
        started,
        ended: clock::now(),
        cpu: clock::cpu() - cpu,
        purchases: outcome.waits.len() as u64,
        groups: seller.groups(),
        in_bodies: seller.time_in_bodies(),
        ..outcome
    }
}

/// Returns the nanoseconds that each purchase took.
async fn buy_in_turn(
    seller: Arc<Seller>,
    buyers: impl Iterator<Item = u32>,
) -> Result<Vec<u64>, Error> {
    let mut waits = Vec::new();

    for buyer in buyers {
        let requested_at = clock::now();
        if !seller.sell(buyer).await? {
            return Err("the item is sold out".into());
        }
        waits.push(clock::now() - requested_at);
    }
    Ok(waits)
}

/// Starts a single-threaded runtime that runs until the process exits.
fn start_runtime() -> std::io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::spawn(move || runtime.block_on(pending::<()>()));
    Ok(handle)
}
