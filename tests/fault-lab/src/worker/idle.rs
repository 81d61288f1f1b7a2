//! A worker's idle periods: managers that miss a change of the topology, and their first tries
//! after it.
//!
//! These are not the callers' managers, whose attempts are so short that a busy machine fails some
//! of them.

use std::{sync::Arc, time::Duration};

use cache_lock::{LockError, LockManager, LockManagerBuilder, LockOptions};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::{caller::Stage, wait_until_clean};
use crate::{
    clock,
    link::Link,
    store::{IDLE_ATTEMPT, Managers},
    wire::{Assignment, FirstTry, Idler, Order, Report, Tags},
};

/// A blocking call cannot be cancelled, and the change does not wait longer for it.
const PAUSING: Duration = Duration::from_secs(1);
/// The time between the requests of the manager that is busy on another shard.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// A shorter lease would shorten the attempt.
const OPTIONS: LockOptions = LockOptions::new().expire(IDLE_ATTEMPT.saturating_mul(2));

pub(super) struct IdlePeriods {
    pub(super) link: Arc<Link>,
    pub(super) assignment: Arc<Assignment>,
    /// The callers' managers.
    pub(super) managers: Arc<Managers>,
    pub(super) stage: watch::Sender<Stage>,
}

impl IdlePeriods {
    /// Follows the judge's orders until the work has finished.
    pub(super) async fn follow(self, mut orders: mpsc::UnboundedReceiver<Order>) {
        // This manager lives as long as the process, so it also misses the faults between the
        // changes.
        let mut used = None;
        while let Some(Order::Idle { step, tags, pauses_callers }) = self.next(&mut orders).await {
            if pauses_callers {
                self.change_stage(Stage::Working, Stage::Paused);
                wait_until_clean(&self.managers, PAUSING).await;
            }

            let used = used.get_or_insert_with(|| self.connect_lazy());
            self.idle(step, &tags, used, &mut orders).await;
            self.change_stage(Stage::Paused, Stage::Working);
        }

        if let Some(used) = used {
            used.shutdown().await;
        }
    }

    async fn idle(
        &self,
        step: u32,
        tags: &Tags,
        used: &LockManager,
        orders: &mut mpsc::UnboundedReceiver<Order>,
    ) {
        let process = self.assignment.process;
        let key = |tag: &str, name: &str| format!("idle:{{{tag}}}:{process}:{step}:{name}");
        let unused = builder().connect(self.url()).await;
        let busy = self.connect_lazy();

        // Only the tries after the change are judged.
        let _ = lock_once(used, key(&tags.moving, "before")).await;
        self.link.send(&Report::Done { step, tries: Vec::new() });

        let order = loop {
            let _ = lock_once(&busy, key(&tags.staying, "during")).await;
            tokio::select! {
                order = self.next(orders) => break order,
                () = sleep(BUSY_PAUSE) => {}
            }
        };

        let new = self.connect_lazy();
        if let Some(Order::Try { step }) = order {
            let first_try = async |idler, locks: Result<&LockManager, &LockError>| {
                let called = clock::now();
                let failure = match locks {
                    Ok(locks) => {
                        let key = key(&tags.moving, &format!("{idler:?}"));
                        lock_once(locks, key).await.err()
                    }
                    Err(error) => Some(format!("it could not connect before the change: {error}")),
                };
                FirstTry { process, idler, called, returned: clock::now(), failure }
            };

            let tries = tokio::join!(
                first_try(Idler::Used, Ok(used)),
                first_try(Idler::Unused, unused.as_ref()),
                first_try(Idler::BusyElsewhere, Ok(&busy)),
                first_try(Idler::New, Ok(&new)),
            );
            self.link.send(&Report::Done { step, tries: <[_; 4]>::from(tries).to_vec() });
        }

        for locks in [busy, new].into_iter().chain(unused) {
            locks.shutdown().await;
        }
    }

    /// Returns the next order, or `None` when the work has finished.
    async fn next(&self, orders: &mut mpsc::UnboundedReceiver<Order>) -> Option<Order> {
        let mut stages = self.stage.subscribe();
        tokio::select! {
            order = orders.recv() => order,
            _ = stages.wait_for(|stage| *stage > Stage::Working) => None,
        }
    }

    fn change_stage(&self, from: Stage, to: Stage) {
        self.stage.send_if_modified(|stage| {
            let changes = *stage == from;
            if changes {
                *stage = to;
            }
            changes
        });
    }

    fn url(&self) -> &str {
        self.assignment.url.as_deref().unwrap_or_default()
    }

    fn connect_lazy(&self) -> LockManager {
        builder().connect_lazy(self.url()).expect("the callers' managers have the same URL")
    }
}

fn builder() -> LockManagerBuilder {
    LockManager::builder().attempt_timeout(IDLE_ATTEMPT)
}

/// Tries a lock and releases it. Returns why it was not acquired.
async fn lock_once(locks: &LockManager, key: String) -> Result<(), String> {
    let guard = locks.try_acquire(key, &OPTIONS).await.map_err(|error| error.to_string())?;
    let guard = guard.ok_or("the lock is taken")?;

    let _ = guard.release().await;
    Ok(())
}
