//! Leads a group: waits for the lock, runs the body with all parcels, and writes exactly one
//! verdict.

use std::{
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Weak},
};

use super::{
    call::{Call, PERIOD, Reply, Shared, group_failed},
    json::{self, Json},
};
use crate::{
    api::acquire,
    combine::{
        bounds::{Body, Guard, Items, Results},
        group::{ENDED_EARLY, Failed, split},
    },
    driver::race,
    store::groups::{ByParcel, GROUP_LIFETIME},
    task::{
        CallContext, Receiver, Section,
        outcome::{Delivery, Failure, Outcome},
    },
    types::{error::LockError, options::Settings, owner::OwnerToken},
    util::{catch_panic::catch_panic, clock::Instant, log, mutex::Mutex, slot::Slot},
};

pub(super) fn start<I, G, B>(
    shared: Shared,
    id: OwnerToken,
    calls: Vec<Call<I, B, B::Output>>,
    deadline: Instant,
) where
    I: Items + Json,
    G: Guard,
    B: Body<I, G, Output: Results<One: Json>>,
{
    let manager = Arc::clone(&shared.manager);
    let section = manager.sections.enter();
    manager.driver.spawn(async move {
        let (group, _section) = (id.as_str(), section);
        let verdict =
            race(run::<I, G, B>(&shared, group, calls, deadline), renew(&shared, group)).await;
        finish(&shared, group, verdict.unwrap_or_default()).await;
    });
}

/// Gives an empty verdict to the group that an unanswered `join` may open.
pub(super) fn take_back(shared: Shared, id: OwnerToken) {
    Arc::clone(&shared.manager)
        .driver
        .spawn(async move { finish(&shared, id.as_str(), Vec::new()).await });
}

async fn renew(shared: &Shared, group: &str) {
    loop {
        shared.manager.driver.sleep_until(Instant::now() + PERIOD).await;
        // The next renewal makes up for a failure.
        let _ = shared.groups.renew(&shared.fleet, group).await;
    }
}

async fn finish(shared: &Shared, group: &str, verdict: ByParcel) {
    let give_up = Instant::now() + GROUP_LIFETIME;
    while let Err(error) = shared.groups.finish(&shared.fleet, group, &verdict).await {
        if Instant::now() >= give_up {
            return log::warn!(key = %shared.fleet.key, %error, "the results of a group were not sent to its other processes");
        }
        shared.manager.driver.sleep_until(Instant::now() + PERIOD / 4).await;
    }
}

/// Returns the verdict.
async fn run<I, G, B>(
    shared: &Shared,
    group: &str,
    mut calls: Vec<Call<I, B, B::Output>>,
    deadline: Instant,
) -> ByParcel
where
    I: Items + Json,
    G: Guard,
    B: Body<I, G, Output: Results<One: Json>>,
{
    let Shared { manager, runtime, groups, fleet, .. } = shared;
    let Call { settings, started, .. } = calls[0];
    // Other processes rely on this group, so a drain admits it.
    let settings = Settings { timeout: deadline - started, is_enclosed: true, ..settings };
    let Ok(guard) =
        acquire::wait(manager, fleet.key.clone(), settings, started).await.and_then(G::new)
    else {
        calls.into_iter().for_each(|call| call.give_back(shared));
        // The pointer would otherwise outlast a leader that has stopped waiting early.
        if Instant::now() < deadline {
            let _ = groups.take(fleet, group).await;
        }
        return Vec::new();
    };
    let parcels = groups.take(fleet, group).await.unwrap_or_default();
    let parcels: Vec<_> =
        parcels.into_iter().filter_map(|(id, json)| Some((id, decode::<I>(&json)?))).collect();

    let verdict = Arc::new(Slot::default());
    let own = calls.iter().map(|call| (Weak::clone(&call.reply), call.items.count())).collect();
    let enclosing = calls.iter_mut().flat_map(|call| mem::take(&mut call.enclosing)).collect();
    let context = mem::replace(&mut calls[0].context, CallContext::current());
    let unstarted = Arc::new(Mutex::new(calls));
    let counts = |calls: &Vec<I>| calls.iter().map(Items::count).collect();
    let receiver = Recipients {
        shared: shared.clone(),
        own,
        members: parcels.iter().map(|(id, calls)| (id.clone(), counts(calls))).collect(),
        unstarted: Arc::clone(&unstarted),
        verdict: Some(Arc::clone(&verdict)),
    };
    manager.counts.group(&fleet.key, receiver.items());
    let task = Section { guard, enclosing, receiver }.task(context, move |guard| async move {
        let mut calls = mem::take(&mut *unstarted.lock());
        let Call { mut items, body, .. } = calls.remove(0);
        let take_items = |call: Call<I, B, _>| {
            items.append(call.items);
            call.body
        };
        let _other_arguments: Vec<_> = calls.into_iter().map(take_items).collect();
        parcels.into_iter().flat_map(|(_, calls)| calls).for_each(|later| items.append(later));
        body.run(items, guard).await
    });
    catch_panic(|| drop(runtime.spawn(task)));
    verdict.take().await
}

/// Returns the items of each call. A parcel of another type is left out, and so returned to its
/// member.
fn decode<I: Json>(parcel: &[u8]) -> Option<Vec<I>> {
    let calls = || json::lines(parcel).map(|line| serde_json::from_slice(line).ok()).collect();
    catch_unwind(AssertUnwindSafe(calls)).ok().flatten()
}

/// The calls of a group in the order of their items, each with its number of items.
struct Recipients<I: Send + 'static, B: Send + 'static, R: Send + 'static> {
    shared: Shared,
    #[expect(clippy::type_complexity, reason = "an alias would hide the slot")]
    own: Vec<(Weak<Slot<Reply<I, B, R>>>, usize)>,
    members: Vec<(String, Vec<usize>)>,
    /// The leader's own calls, until the body takes them.
    unstarted: Arc<Mutex<Vec<Call<I, B, R>>>>,
    /// `None` once it is decided.
    verdict: Option<Arc<Slot<ByParcel>>>,
}

impl<I: Send + 'static, B: Send + 'static, R: Send + 'static> Recipients<I, B, R> {
    fn items(&self) -> usize {
        let of_members = self.members.iter().flat_map(|(_, calls)| calls);
        self.own.iter().map(|(_, items)| items).chain(of_members).sum()
    }

    /// `line` returns the outcome of the next call, which has this many items.
    fn decide(&mut self, mut line: impl FnMut(usize) -> String) {
        let outcome = |(id, calls): &(String, Vec<usize>)| {
            (
                id.clone(),
                Vec::from_iter(calls.iter().map(|items| line(*items))).join("\n").into_bytes(),
            )
        };
        let outcomes = self.members.iter().map(outcome).collect();
        self.verdict.take().inspect(|verdict| verdict.put(outcomes));
    }

    /// A lone call gets the body's own error or panic. If the body has not started, all calls are
    /// returned instead.
    fn fail(&mut self, of_body: Option<Outcome<R>>, error: &LockError, reason: &str) {
        let mut of_body = of_body.filter(|_| self.own.len() == 1 && self.members.is_empty());
        let unstarted = mem::take(&mut *self.unstarted.lock());
        if !unstarted.is_empty() {
            self.members.clear();
            self.own.clear();
            unstarted.into_iter().for_each(|call| call.give_back(&self.shared));
        }
        self.decide(|_| json::failure_line(reason));
        let failure = Failure::new(&self.shared.fleet.key, error.to_string());
        for caller in self.own.drain(..).filter_map(|(caller, _)| caller.upgrade()) {
            let outcome = of_body.take().unwrap_or_else(|| Outcome::Failed(error.clone()));
            caller.put(Reply::Delivered(Delivery { outcome, failure: Some(Arc::clone(&failure)) }));
        }
    }
}

impl<I: Items, B: Send + 'static, R: Results<One: Json>> Receiver for Recipients<I, B, R> {
    type Output = R;
    const RETURNS_UNSTARTED_CALLS: bool = true;

    fn deliver(&mut self, outcome: Outcome<R>) {
        let mut own = match split(outcome, self.items()) {
            Ok(results) => results,
            Err(Failed::Lock(error)) => return self.fail(None, &error, &error.to_string()),
            Err(Failed::Body(outcome, reason)) => {
                return self.fail(outcome, &group_failed(&self.shared.fleet.key, &reason), &reason);
            }
        };
        let mut of_members =
            own.split_off(self.own.iter().map(|(_, items)| items).sum()).into_iter();
        self.decide(|items| {
            let results = of_members.by_ref().take(items).collect();
            json::encode_results(&results).unwrap_or_else(|reason| json::failure_line(&reason))
        });
        let mut own = own.into_iter();
        for (caller, items) in self.own.drain(..) {
            let outcome = Outcome::Returned(R::join(Ok(own.by_ref().take(items).collect())));
            let reply = Reply::Delivered(Delivery { outcome, failure: None });
            // A result that panics in its drop must not keep the other callers waiting.
            catch_panic(|| {
                if let Some(caller) = caller.upgrade() {
                    caller.put(reply);
                }
            });
        }
    }
}

impl<I: Send + 'static, B: Send + 'static, R: Send + 'static> Drop for Recipients<I, B, R> {
    fn drop(&mut self) {
        if self.verdict.is_some() {
            self.fail(None, &group_failed(&self.shared.fleet.key, ENDED_EARLY), ENDED_EARLY);
        }
    }
}
