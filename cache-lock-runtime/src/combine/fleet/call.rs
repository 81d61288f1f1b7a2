//! A call on its way from its caller to a group, and the reply to it.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::runtime::Handle;

use crate::{
    combine::group::Grouping,
    engine::{manager_core::Core, reentry::Reentry},
    store::groups::{Fleet, Groups},
    task::{
        CallContext,
        outcome::{Delivery, Failure, Outcome},
    },
    types::{error::LockError, key::LockKey, options::Settings},
    util::{catch_panic::catch_panic, clock::Instant, log, slot::Slot, wait_group::Entered},
};

/// How often a leader renews its group, and a member reads it without a push.
pub(super) const PERIOD: Duration = Duration::from_millis(200);

/// What the tasks of one list have in common.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) manager: Arc<Core>,
    pub(super) runtime: Handle,
    pub(super) groups: Arc<dyn Groups>,
    pub(super) fleet: Fleet,
    pub(super) grouping: Grouping,
}

pub(super) struct Call<I, B, R> {
    pub(super) items: I,
    /// It owns the call's other arguments.
    pub(super) body: B,
    pub(super) json: String,
    pub(super) settings: Settings,
    pub(super) started: Instant,
    pub(super) context: CallContext,
    pub(super) enclosing: Vec<Reentry>,
    /// Makes a drain wait for a call that was posted.
    pub(super) section: Option<Entered>,
    pub(super) reply: Weak<Slot<Reply<I, B, R>>>,
}

pub(super) enum Reply<I, B, R> {
    /// The call has not run, and never will unless it goes local.
    Returned(Call<I, B, R>),
    /// Another group has run the call, and these are its results as JSON.
    Encoded(Vec<u8>, Call<I, B, R>),
    Delivered(Delivery<R>),
}

impl<I: Send + 'static, B: Send + 'static, R: Send + 'static> Call<I, B, R> {
    pub(super) fn give_back(self, shared: &Shared) {
        self.reply_with(shared, Reply::Returned);
    }

    pub(super) fn fail(self, shared: &Shared, error: LockError, failure: &Arc<Failure>) {
        let delivery =
            Delivery { outcome: Outcome::Failed(error), failure: Some(Arc::clone(failure)) };
        self.reply_with(shared, |mut call| {
            call.section = None;
            shared.discard(call);
            Reply::Delivered(delivery)
        });
    }

    /// Ends the call's hold on its enclosing locks, which its caller still has if it is waiting.
    pub(super) fn reply_with(
        mut self,
        shared: &Shared,
        reply: impl FnOnce(Self) -> Reply<I, B, R>,
    ) {
        self.enclosing.clear();
        let slot = self.reply.upgrade();
        self.section.take_if(|_| slot.is_none());
        let reply = reply(self);
        match slot {
            Some(slot) => catch_panic(move || slot.put(reply)),
            None => shared.discard(reply),
        }
    }
}

impl Shared {
    /// Drops the user's values on their own runtime, since that may block or panic.
    fn discard(&self, value: impl Send + 'static) {
        catch_panic(|| drop(self.runtime.spawn(async move { drop(value) })));
    }
}

pub(super) fn warn_once(manager: &Core, fleet: &Fleet, reason: &str) {
    let is_first = manager.fleets.reported.lock().insert(fleet.name);
    if is_first {
        log::warn!(key = %fleet.key, fleet = %fleet.name, %reason, "a call forms groups only within this process");
    }
}

pub(super) fn group_failed(key: &LockKey, reason: &str) -> LockError {
    LockError::GroupFailed { key: key.clone(), reason: reason.into() }
}
