//! Calls of a function with `fleet`. A group is one section.
//!
//! An item may run in any process, so the body and the caller each report what they have seen, and
//! the judge compares the reports.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering},
};

use cache_lock::{LockError, LockGuard, LockOptions, cache_lock};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;

use super::{
    plan::Plan,
    section::{Caller, bound},
};
use crate::{
    clock,
    key::Group,
    wire::{Assignment, Ending, FleetCall, FleetGroup, Id, Receipt, Report},
};

/// Enough for the calls of several processes, and small enough that some groups are full.
const MOST_ITEMS: usize = 24;
/// The share of the bodies that return an error after they have processed their items.
const FAILING: f64 = 0.05;

/// The arguments of one call. A group runs with those of its first call.
struct Call {
    caller: Caller,
    options: LockOptions,
    plan: Plan,
    called: u64,
    body_fails: bool,
}

#[derive(Debug)]
enum Error {
    Lock(LockError),
    Body,
}

impl From<LockError> for Error {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock(error) => error.fmt(f),
            Self::Body => f.write_str("the body has failed on purpose"),
        }
    }
}

/// A prefix is a constant, so each group of keys needs a function.
macro_rules! in_fleet {
    ($($name:ident: $prefix:literal),*) => {$(
        #[cache_lock(
            prefix = $prefix,
            key = "{number}",
            with = call.caller.locks,
            options = call.options,
            bind = guard,
            combine = items,
            combine_at_most = MOST_ITEMS,
            fleet = "lab"
        )]
        async fn $name(
            #[lock_shared] call: Call,
            number: u32,
            items: Vec<Id>,
        ) -> Result<Vec<Receipt>, Error> {
            call.process(guard, items).await
        }
    )*};
}
in_fleet!(on_hot_key: "hot", on_slow_key: "slow", on_many_key: "many");

impl Caller {
    /// Makes several calls at once, so that they can share a parcel.
    pub(super) async fn call_fleet(
        &self,
        options: LockOptions,
        plan: Plan,
        random: &mut ChaCha8Rng,
    ) {
        let mut calls = JoinSet::new();
        for _ in 0..random.random_range(1..=3) {
            let caller = self.clone();
            let called = clock::now();
            let body_fails = random.random_bool(FAILING);
            let call = Call { caller, options, plan, called, body_fails };

            let items = random.random_range(1..=3);
            calls.spawn(call.make(items));
        }

        calls.join_all().await;
    }

    fn next_id(&self) -> Id {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let Assignment { process, incarnation, .. } = *self.assignment;
        Id { process, incarnation, number: NEXT.fetch_add(1, Ordering::Relaxed) }
    }
}

impl Call {
    async fn make(self, items: usize) {
        let Self { plan, called, .. } = self;
        let caller = self.caller.clone();
        let items: Vec<Id> = (0..items).map(|_| caller.next_id()).collect();

        let results = match plan.key.group {
            Group::Hot => on_hot_key(self, plan.key.number, items.clone()).await,
            Group::Slow => on_slow_key(self, plan.key.number, items.clone()).await,
            Group::Many => on_many_key(self, plan.key.number, items.clone()).await,
            other => unreachable!("no plan has fleet groups on {other:?}"),
        };
        let returned = clock::now();

        let ending = match results {
            Ok(receipts) => Ending::Results(receipts),
            Err(Error::Lock(error)) if !error.may_have_taken_effect() => {
                // The bound has other exceptions than that of an ordinary call, so it is part of
                // the call's own report.
                caller.refused(plan, called, 0, &error);
                Ending::Refused { bound: bound(called, plan), had_timeout: !plan.timeout.is_zero() }
            }
            Err(error) => Ending::Failed(error.to_string()),
        };

        let call = FleetCall { key: plan.key, items, called, returned, ending };
        caller.link.send(&Report::FleetCall(call));
    }

    /// The body of a group. It reports its items first, so that they count even if the process is
    /// killed.
    async fn process(&self, guard: &LockGuard, items: Vec<Id>) -> Result<Vec<Receipt>, Error> {
        let Self { ref caller, plan, called, body_fails, .. } = *self;
        let id = caller.next_id();
        let receipts = items.iter().map(|&item| Receipt { item, group: id }).collect();

        let group = FleetGroup { id, key: plan.key, at: clock::now(), items };
        caller.link.send(&Report::FleetGroup(group));

        caller.section(guard, Some(guard.token().as_i64()), plan, called, false).await;
        if body_fails { Err(Error::Body) } else { Ok(receipts) }
    }
}
