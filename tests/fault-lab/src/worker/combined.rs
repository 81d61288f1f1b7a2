//! Calls of a function with `combine`. A group is one section, and each call checks whether its
//! items were processed.

use std::sync::{Arc, OnceLock};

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
    wire::{CombinedCall, Mishandling, Report},
};

/// Small, so that some calls do not fit into a group and wait for the lock again.
const MOST_ITEMS: usize = 6;

/// The body and the caller each record an item's fate. Whichever comes second sees a contradiction.
type Item = Arc<OnceLock<Fate>>;

#[derive(Debug)]
enum Fate {
    Processed,
    Refused,
}

/// The arguments of one call. A group runs with those of its oldest call.
struct Call {
    caller: Caller,
    options: LockOptions,
    plan: Plan,
    called: u64,
}

/// A prefix is a constant, so each group of keys needs a function.
macro_rules! combining {
    ($($name:ident: $prefix:literal),*) => {$(
        #[cache_lock(
            prefix = $prefix,
            key = "{number}",
            with = call.caller.locks,
            options = call.options,
            bind = guard,
            combine = items,
            combine_at_most = MOST_ITEMS
        )]
        async fn $name(
            #[lock_shared] call: Call,
            number: u32,
            items: Vec<Item>,
        ) -> Result<Vec<Item>, LockError> {
            Ok(call.process(guard, items).await)
        }
    )*};
}
combining!(on_hot_key: "hot", on_slow_key: "slow", on_many_key: "many");

impl Caller {
    /// Makes several calls at once, so that they can share a group.
    pub(super) async fn combine(&self, options: LockOptions, plan: Plan, random: &mut ChaCha8Rng) {
        let mut calls = JoinSet::new();
        for _ in 0..random.random_range(1..=4) {
            let call = Call { caller: self.clone(), options, plan, called: clock::now() };
            let items = random.random_range(1..=3);
            calls.spawn(call.make(items));
        }

        calls.join_all().await;
    }
}

impl Call {
    async fn make(self, items: usize) {
        let Self { plan, called, .. } = self;
        let caller = self.caller.clone();
        let items: Vec<Item> = (0..items).map(|_| Item::default()).collect();

        let results = match plan.key.group {
            Group::Hot => on_hot_key(self, plan.key.number, items.clone()).await,
            Group::Slow => on_slow_key(self, plan.key.number, items.clone()).await,
            Group::Many => on_many_key(self, plan.key.number, items.clone()).await,
            other => unreachable!("no plan combines calls on {other:?}"),
        };

        let mishandling = match results {
            Ok(results) => {
                let are_own = results.iter().map(Arc::as_ptr).eq(items.iter().map(Arc::as_ptr));
                (!are_own).then_some(Mishandling::WrongResults)
            }
            // The body may have processed the items.
            Err(error) if error.is_lost() => return,
            Err(error) => {
                caller.refused(plan, called, bound(called, plan), &error);
                let is_recorded = record(&items, || Fate::Refused);
                (!is_recorded).then_some(Mishandling::RefusedButProcessed)
            }
        };

        report(&caller, plan, mishandling);
    }

    /// The body of a group. Each item is its own result.
    async fn process(&self, guard: &LockGuard, items: Vec<Item>) -> Vec<Item> {
        let Self { ref caller, plan, called, .. } = *self;
        if !record(&items, || Fate::Processed) {
            report(caller, plan, Some(Mishandling::RefusedButProcessed));
        }

        caller.section(guard, Some(guard.token().as_i64()), plan, called, false).await;
        items
    }
}

/// Returns false if one of the items already has a fate.
fn record(items: &[Item], fate: impl Fn() -> Fate) -> bool {
    for item in items {
        if item.set(fate()).is_err() {
            return false;
        }
    }
    true
}

fn report(caller: &Caller, plan: Plan, mishandling: Option<Mishandling>) {
    let call = CombinedCall { key: plan.key, at: clock::now(), mishandling };
    caller.link.send(&Report::Combined(call));
}
