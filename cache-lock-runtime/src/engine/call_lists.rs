//! The calls of `combine` that wait for a group.

use std::{
    any::{Any, TypeId},
    collections::{BTreeMap, HashMap, hash_map::Entry},
    hash::{Hash, Hasher},
};

use tokio::runtime;

use crate::{types::key::LockKey, util::mutex::Mutex};

/// Which calls may share a group.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ListName {
    /// Calls are grouped by runtime, so that no caller depends on another runtime, which may have
    /// stopped. `None` for the calls that `fleet` posts, since they are returned if their body does
    /// not start.
    pub(crate) runtime: Option<runtime::Id>,
    /// The type of the body, which differs for each function and each instance of a generic one.
    pub(crate) function: TypeId,
    pub(crate) key: LockKey,
}

/// A key has few lists, and the other fields differ between two runs of a simulation.
impl Hash for ListName {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.key.hash(hasher);
    }
}

#[derive(Default)]
pub(crate) struct CallLists(Mutex<Lists>);

#[derive(Default)]
struct Lists {
    /// Each value is a `BTreeMap` of calls by their serial numbers, and none is empty.
    by_name: HashMap<ListName, Box<dyn Any + Send>>,
    last_serial: u64,
}

impl CallLists {
    /// Returns the call's serial number.
    pub(crate) fn push<C: Send + 'static>(&self, name: &ListName, call: C) -> u64 {
        let Lists { by_name, last_serial } = &mut *self.0.lock();
        *last_serial += 1;

        let list =
            by_name.entry(name.clone()).or_insert_with(|| Box::new(BTreeMap::<u64, C>::new()));
        calls_of(list).insert(*last_serial, call);

        *last_serial
    }

    /// Takes calls out of a list. `take` must return them and not drop them, since that runs the
    /// user's code.
    pub(crate) fn take<C: 'static, R: Default>(
        &self,
        name: &ListName,
        take: impl FnOnce(&mut BTreeMap<u64, C>) -> R,
    ) -> R {
        let mut lists = self.0.lock();
        let Entry::Occupied(mut list) = lists.by_name.entry(name.clone()) else {
            return R::default();
        };

        let taken = take(calls_of(list.get_mut()));
        if calls_of::<C>(list.get_mut()).is_empty() {
            list.remove();
        }

        taken
    }

    pub(crate) fn len(&self) -> usize {
        self.0.lock().by_name.len()
    }
}

fn calls_of<C: 'static>(list: &mut Box<dyn Any + Send>) -> &mut BTreeMap<u64, C> {
    list.downcast_mut().expect("the name of a list determines the type of its calls")
}
