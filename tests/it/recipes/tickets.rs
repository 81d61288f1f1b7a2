//! The recipe "Passing a lock to a worker": a ticket is adopted at most once, and no other holder
//! comes in between.

#![cfg(feature = "heavy")]

use std::cell::RefCell;

use anyhow::{Result, ensure};
use cache_lock::{LockGuard, LockManager, LockOptions, LockTicket};
use tokio::time::sleep;

use super::sweep::{Fleet, fail_each_request};
use crate::common::simulated::ms;

const ORDER: LockOptions = LockOptions::new().timeout(ms(8000)).expire(ms(60_000));

#[derive(Clone, Copy, Debug, PartialEq)]
enum Holder {
    Request,
    Worker,
    Rival,
}

/// The sections so far, with their fencing tokens.
#[derive(Default)]
struct Sections {
    begun: RefCell<Vec<(Holder, i64)>>,
    running: RefCell<()>,
}

impl Sections {
    async fn run(&self, holder: Holder, guard: &LockGuard) -> Result<()> {
        let running = self.running.try_borrow_mut();
        ensure!(running.is_ok(), "{holder:?} runs beside another holder");

        self.begun.borrow_mut().push((holder, guard.token().as_i64()));
        sleep(ms(100)).await;
        Ok(())
    }
}

/// A queue may deliver a job twice.
async fn work(locks: &LockManager, ticket: &LockTicket, sections: &Sections) -> Result<()> {
    for _ in 0..2 {
        if let Ok(guard) = locks.adopt(ticket, &ORDER).await {
            sections.run(Holder::Worker, &guard).await?;
        }
        sleep(ms(2500)).await;
    }
    Ok(())
}

#[test]
fn ticket_passes_the_lock_once_whichever_request_fails() {
    fail_each_request(async |fleet: &Fleet| {
        let [web, worker] = &fleet.processes;
        let sections = Sections::default();
        let guard = web.acquire("order:7", &ORDER).await?;

        let passing = async {
            sections.run(Holder::Request, &guard).await?;
            match guard.into_ticket().await {
                Ok(ticket) => work(worker, &ticket, &sections).await,
                Err(_) => Ok(()),
            }
        };
        // Its timeout is shorter than the lease, so a lock that is left behind refuses it.
        let rival = async {
            let guard = worker.acquire("order:7", &ORDER).await?;
            sections.run(Holder::Rival, &guard).await
        };
        tokio::try_join!(biased; passing, rival)?;

        let (holders, tokens): (Vec<_>, Vec<_>) = sections.begun.take().into_iter().unzip();
        let is_in_order = matches!(
            holders[..],
            [Holder::Request, Holder::Rival] | [Holder::Request, Holder::Worker, Holder::Rival]
        );
        ensure!(is_in_order, "the holders are {holders:?}");
        ensure!(tokens.is_sorted_by(|earlier, later| earlier < later), "the tokens are {tokens:?}");
        Ok(())
    });
}
