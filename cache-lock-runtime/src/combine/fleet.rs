//! `fleet`: groups that span processes. See `docs/internals/protocol.md#fleet-groups`.
//!
//! A call waits in a list until that list's [poster](poster) sends it to the store as part of a
//! *parcel*. The first parcel opens a group, and its process [leads](leader) it: it waits for the
//! lock, runs the body with all parcels, and writes a *verdict*. The other processes are
//! [members](member), and read their results from that verdict.
//!
//! Only the leader decides whether a parcel runs, so a store that loses or restores data cannot
//! repeat one. A parcel that has not run is *returned*, and its calls *go local*: they form groups
//! within their process, as they would without `fleet`.
//!
//! These tasks run on the manager's thread. Only the body runs on the callers' runtime, and if it
//! does not start within one attempt, the leader returns all calls. So a blocked runtime delays
//! other processes by at most that time.

mod call;
mod json;
mod leader;
mod member;
mod poster;

use std::{
    any::TypeId,
    collections::HashMap,
    sync::{Arc, LazyLock, atomic::Ordering},
};

use self::call::{Call, Reply, Shared, group_failed, warn_once};
pub use self::json::Json;
use super::{Grouping, Guard, Items, Place, Results, Start, bounds::Body, in_this_process};
use crate::{
    engine::{call_lists::ListName, manager_core::Core, reentry::Reentry, scope},
    store::{
        Pushes,
        groups::{Fleet, GROUP_BYTES, Groups},
    },
    task::CallContext,
    types::{error::LockError, key::LockKey, options::LockOptions},
    util::{clock::Instant, mutex::Mutex, slot::Slot},
};

/// Like [`combine`](super::combine), but the group may run in another process.
pub(crate) async fn combine<I, G, B>(
    manager: Result<Arc<Core>, LockError>,
    key: LockKey,
    options: &LockOptions,
    grouping: Grouping,
    items: I,
    body: B,
) -> Result<B::Output, LockError>
where
    I: Items + Json,
    G: Guard,
    B: Body<I, G, Output: Results<One: Json>>,
{
    if items.count() == 0 {
        return Ok(B::Output::join(Ok(Vec::new())));
    }
    let mut start = Start::new(manager, key, options, G::IS_FENCED)?;
    let fleet = Fleet { key: start.key.clone(), name: grouping.fleet.unwrap_or_default() };
    // A call that does not wait gains nothing from a group.
    let prepared = prepare::<B>(&start.manager, &fleet, grouping, &items).and_then(|ready| {
        if ready.is_some() && start.settings.timeout.is_zero() { Err(None) } else { Ok(ready) }
    });
    let (items, body, _section) = match prepared {
        Ok(Some((groups, json))) => {
            let shared = Shared {
                manager: Arc::clone(&start.manager),
                runtime: start.runtime.clone(),
                groups,
                fleet: fleet.clone(),
                grouping,
            };
            match post(shared, &start, items, body, json).await {
                Reply::Delivered(delivery) => return checked(delivery.receive()?, &fleet.key),
                Reply::Encoded(line, call) => {
                    return decoded(&line, call.items.count(), &fleet.key);
                }
                Reply::Returned(call) => {
                    start.manager.counts.went_local.fetch_add(1, Ordering::Relaxed);
                    // A drain that waits for the call has to admit it.
                    start.settings.is_enclosed |= call.section.is_some();
                    (call.items, call.body, call.section)
                }
            }
        }
        Ok(None) => (items, body, None),
        Err(reason) => {
            start.manager.counts.went_local.fetch_add(1, Ordering::Relaxed);
            reason.inspect(|reason| warn_once(&start.manager, &fleet, reason));
            (items, body, None)
        }
    };
    checked(in_this_process(start, grouping, items, body).await?, &fleet.key)
}

/// Returns the store and the items as JSON, or `None` in memory. `Err` means that the call goes
/// local, and may have a reason to log.
#[expect(clippy::type_complexity, reason = "it has one caller")]
fn prepare<B: 'static>(
    manager: &Core,
    fleet: &Fleet,
    grouping: Grouping,
    items: &(impl Items + Json),
) -> Result<Option<(Arc<dyn Groups>, String)>, Option<String>> {
    if !is_first_function::<B>(fleet) {
        return Err(Some(
            "another function of this program has the same `fleet` name, and its keys begin with the same word".to_owned(),
        ));
    }
    let json = json::encode(items)
        .map_err(|why| format!("its items do not survive a JSON round trip: {why}"))?;
    if json.len() > GROUP_BYTES || items.count() > grouping.most_items {
        return Err(None);
    }
    let Some(groups) = &manager.backend.groups else { return Ok(None) };
    let groups = groups.clone().map_err(|error| error.to_string())?;
    manager.backend.store.watch(&fleet.key);
    if manager.backend.store.pushes(&fleet.key) == Pushes::Unavailable {
        return Err(Some("the server sends this manager no notifications".to_owned()));
    }
    if manager.fleets.denied_until.lock().is_some_and(|until| Instant::now() < until) {
        return Err(None);
    }
    Ok(Some((groups, json)))
}

/// Whether `B` is the body that has used this name first, on keys that could be equal to this one.
fn is_first_function<B: 'static>(fleet: &Fleet) -> bool {
    /// The first function for each prefix.
    type Functions = Vec<(String, TypeId)>;
    static FIRST: LazyLock<Mutex<HashMap<&str, Functions>>> = LazyLock::new(Mutex::default);
    let (prefix, mut first) =
        (fleet.key.as_str().split(':').next().unwrap_or_default(), FIRST.lock());
    let functions = first.entry(fleet.name).or_default();
    let found = functions.iter().find(|(used, _)| used == prefix).map(|(_, body)| *body);
    functions.extend(found.is_none().then(|| (prefix.to_owned(), TypeId::of::<B>())));
    found.is_none_or(|body| body == TypeId::of::<B>())
}

/// Puts a call into its list, and waits for its reply. Until the poster has taken the call,
/// dropping the future withdraws it.
async fn post<I, G, B>(
    shared: Shared,
    start: &Start,
    items: I,
    body: B,
    json: String,
) -> Reply<I, B, B::Output>
where
    I: Items + Json,
    G: Guard,
    B: Body<I, G, Output: Results<One: Json>>,
{
    let reply = Arc::new(Slot::default());
    let call = Call {
        items,
        body,
        json,
        settings: start.settings,
        started: start.started,
        context: CallContext::current(),
        enclosing: scope::enclosing().iter().filter_map(Reentry::for_task).collect(),
        section: None,
        reply: Arc::downgrade(&reply),
    };
    let name = ListName {
        runtime: start.runtime.id(),
        call: TypeId::of::<Call<I, B, B::Output>>(),
        key: start.key.clone(),
    };
    let place = Place::new(&start.manager, name, call);
    poster::wake::<I, G, B>(shared, &place.name);
    reply.take().await
}

/// A result that JSON would change is an error in every process, so that it shows in a test with a
/// single one.
fn checked<R: Results<One: Json>>(returned: R, key: &LockKey) -> Result<R, LockError> {
    let results = returned.split();
    if let Ok(results) = &results {
        json::encode_results(results).map_err(|reason| group_failed(key, &reason))?;
    }
    Ok(R::join(results))
}

fn decoded<R: Results<One: Json>>(
    line: &[u8],
    items: usize,
    key: &LockKey,
) -> Result<R, LockError> {
    match serde_json::from_slice::<Vec<R::One>>(line) {
        Ok(results) if results.len() == items => Ok(R::join(Ok(results))),
        _ => Err(group_failed(
            key,
            "its results have another type; change the name of `fleet` whenever a type changes",
        )),
    }
}
