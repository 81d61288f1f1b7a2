//! Posts the calls of one list, with one `join` in flight. The calls that arrive meanwhile form the
//! next parcel.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    call::{Call, Shared, warn_once},
    json::Json,
    leader,
    member::Membership,
};
use crate::{
    combine::bounds::{Body, Guard, Items, Results},
    engine::call_lists::ListName,
    protocol::messages::{AcquireError, Fate},
    store::groups::{GROUP_BYTES, Joined, Parcel},
    types::error::BackendErrorKind,
    util::{clock::Instant, signal::Signal},
};

/// How long an idle poster remembers the last group, which saves the request that would find it.
const REMEMBERED: Duration = Duration::from_millis(500);
/// After this many requests that have named the wrong group, the calls go local.
const TRIES: usize = 4;
/// The longest time for which a leader waits for the lock. It bounds the lifetime of a dead
/// leader's pointer.
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// The pause after the server has denied a `join`.
const DENIED_FOR: Duration = Duration::from_secs(10);

/// Makes sure that a list has a poster, and that it looks at the list.
pub(super) fn wake<I, G, B>(shared: Shared, name: &ListName)
where
    I: Items + Json,
    G: Guard,
    B: Body<I, G, Output: Results<One: Json>>,
{
    let manager = Arc::clone(&shared.manager);
    let mut posters = manager.fleets.posters.lock();
    if let Some(arrived) = posters.get(name).cloned() {
        drop(posters);
        return arrived.notify();
    }
    let arrived = Arc::clone(posters.entry(name.clone()).or_default());
    drop(posters);
    let poster = Poster::<I, B, B::Output> { shared, name: name.clone(), open: None };
    manager.driver.spawn(poster.run::<G>(arrived));
}

struct Poster<I, B, R> {
    shared: Shared,
    name: ListName,
    /// The group that is probably open.
    open: Option<Arc<Membership<I, B, R>>>,
}

impl<I: Items + Json, B: Send + 'static, R: Results<One: Json>> Poster<I, B, R> {
    async fn run<G: Guard>(mut self, arrived: Arc<Signal>)
    where
        B: Body<I, G, Output = R>,
    {
        let manager = Arc::clone(&self.shared.manager);
        loop {
            let next = arrived.notified();
            if let Some(calls) = self.take_parcel() {
                self.post::<G>(calls).await;
            } else if manager.is_closed()
                || manager.driver.within(Instant::now() + REMEMBERED, next).await.is_none()
            {
                // A caller joins the list before it looks for a poster.
                let mut posters = manager.fleets.posters.lock();
                if !manager
                    .calls
                    .take(&self.name, |calls: &mut BTreeMap<u64, Call<I, B, R>>| !calls.is_empty())
                {
                    posters.remove(&self.name);
                    return;
                }
            }
        }
    }

    /// Takes the oldest calls that fit into a group. Returns `None` if the list is empty.
    fn take_parcel(&self) -> Option<Vec<Call<I, B, R>>> {
        let Shared { manager, grouping, .. } = &self.shared;
        let calls = manager.calls.take(&self.name, |list: &mut BTreeMap<u64, Call<I, B, R>>| {
            let (mut calls, mut items, mut bytes) = (Vec::new(), 0, 0);
            while let Some(first) = list.first_entry() {
                items += first.get().items.count();
                bytes += first.get().json.len() + 1;
                if !calls.is_empty() && (items > grouping.most_items || bytes > GROUP_BYTES) {
                    break;
                }
                calls.push(first.remove());
            }
            calls
        });
        (!calls.is_empty()).then_some(calls)
    }

    /// Counts the calls for a drain, and returns to their callers those that it refuses or that
    /// have timed out.
    fn admit(&self, calls: Vec<Call<I, B, R>>) -> Vec<Call<I, B, R>> {
        let (manager, now) = (&self.shared.manager, Instant::now());
        let admit = |mut call: Call<I, B, R>| {
            let section = manager.sections.enter();
            if manager.refuses(&call.settings) || now >= call.started + call.settings.timeout {
                call.give_back(&self.shared);
                return None;
            }
            call.section = Some(section);
            Some(call)
        };
        calls.into_iter().filter_map(admit).collect()
    }

    async fn post<G: Guard>(&mut self, calls: Vec<Call<I, B, R>>)
    where
        B: Body<I, G, Output = R>,
    {
        let (calls, shared) = (self.admit(calls), &self.shared);
        let deadlines = calls.iter().map(|call| call.started + call.settings.timeout);
        let Some(deadline) = deadlines.min() else { return };
        let deadline = deadline.min(Instant::now() + LONGEST_WAIT);
        let json = Vec::from_iter(calls.iter().map(|call| &*call.json)).join("\n");
        let items = calls.iter().map(|call| call.items.count()).sum();
        for _ in 0..TRIES {
            let (id, open) = (shared.manager.queues.parcel_id(), self.open.take());
            let parcel = Parcel {
                id: id.as_str(),
                json: &json,
                items,
                most_items: shared.grouping.most_items,
                deadline,
            };
            match shared
                .groups
                .join(&shared.fleet, open.as_ref().map(|open| open.group()), parcel)
                .await
            {
                Ok(Joined::TryAgain(group)) => {
                    self.open = group.map(|group| Membership::new(shared, group));
                    continue;
                }
                Ok(Joined::AsLeader) => {
                    self.open = Some(Membership::new(shared, id.to_string()));
                    return leader::start::<I, G, B>(shared.clone(), id, calls, deadline);
                }
                Ok(Joined::AsMember) => {}
                // The request may still open a group, which an empty verdict prevents or ends.
                Err(AcquireError { fate: Fate::Unanswered | Fate::Broken, .. }) => {
                    leader::take_back(shared.clone(), id.clone());
                }
                Err(AcquireError { error, fate: Fate::NotExecuted }) => {
                    if error.kind() == BackendErrorKind::Denied {
                        *shared.manager.fleets.denied_until.lock() =
                            Some(Instant::now() + DENIED_FOR);
                        warn_once(
                            &shared.manager,
                            &shared.fleet,
                            &format!("{error}; `fleet` needs `+hset +hmget +hgetall`"),
                        );
                    }
                    break;
                }
            }
            // A request that has named no group cannot have joined one.
            let Some(open) = open else { break };
            self.open = Some(Arc::clone(&open));
            return open.add(id, calls);
        }
        calls.into_iter().for_each(|call| call.give_back(shared));
    }
}
