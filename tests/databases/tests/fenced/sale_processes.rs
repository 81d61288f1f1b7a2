//! Processes that sell through an example's function, and whose buyers retry.

use std::{
    collections::BTreeSet,
    ops::Range,
    process,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
};

use cache_lock::LockManager;
use child_process::Child;
use serde::{Deserialize, Serialize};
use test_support::signal;
use tokio::time::timeout;

use crate::{
    common::HANG,
    sale_functions::{Example, client_with_hook},
};

#[derive(Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) example: Example,
    pub(crate) redis: String,
    pub(crate) mongodb: String,
    pub(crate) database: String,
}

#[derive(Serialize, Deserialize)]
enum Order {
    Serve(u32),
    DieInNextSale,
}

pub(crate) struct Seller {
    child: Child<(u32, bool)>,
    waiting: BTreeSet<u32>,
}

impl Seller {
    pub(crate) fn start(job: &Job) -> Self {
        let arguments = ["--ignored", "--exact", "sale_processes::seller", "--nocapture"];
        let child = Child::start(&arguments, job).expect("the program starts");

        Self { child, waiting: BTreeSet::new() }
    }

    pub(crate) fn serve(&mut self, buyers: Range<u32>) {
        for buyer in buyers {
            self.child.send(&Order::Serve(buyer)).expect("the process runs");
            self.waiting.insert(buyer);
        }
    }

    /// Waits for all replies, and returns the buyers that have a unit.
    pub(crate) async fn confirmed(&mut self) -> BTreeSet<u32> {
        let mut confirmed = BTreeSet::new();

        while !self.waiting.is_empty() {
            let (buyer, has_unit) = self.reply().await.expect("the process runs");
            self.waiting.remove(&buyer);
            if has_unit {
                confirmed.insert(buyer);
            }
        }
        confirmed
    }

    /// Kills the process between the read and the write of this buyer's purchase.
    pub(crate) async fn kill_while_it_serves(&mut self, buyer: u32) {
        self.child.send(&Order::DieInNextSale).expect("the process runs");
        self.child.send(&Order::Serve(buyer)).expect("the process runs");

        assert_eq!(self.reply().await, None);
    }

    async fn reply(&mut self) -> Option<(u32, bool)> {
        let reply = timeout(HANG, self.child.next()).await.expect("the sale goes on");
        reply.expect("the process has not failed")
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a child process of other tests"]
async fn seller() {
    static MUST_DIE: AtomicBool = AtomicBool::new(false);

    let (job, mut orders) = child_process::accept::<Job, Order>().expect("the parent has a job");
    let locks = LockManager::builder().connect_lazy(&job.redis).expect("the URL is valid");
    locks.install().expect("it is the first manager");

    let client = client_with_hook(&job.mongodb, "update", || {
        if MUST_DIE.load(SeqCst) {
            signal(process::id(), "KILL");
        }
    });
    let db = client.await.database(&job.database);

    while let Some(order) = orders.recv().await {
        let Order::Serve(buyer) = order else {
            MUST_DIE.store(true, SeqCst);
            continue;
        };

        let db = db.clone();
        tokio::spawn(async move {
            let has_unit = job.example.buy_with_retries(&db, buyer).await;
            child_process::report(&(buyer, has_unit)).expect("the parent reads");
        });
    }
}
