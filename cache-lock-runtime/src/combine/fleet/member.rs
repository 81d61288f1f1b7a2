//! Waits for the verdict of a group to which one list has posted parcels.

use std::{
    mem,
    sync::{Arc, atomic::Ordering},
};

use super::{
    call::{Call, PERIOD, Reply, Shared, group_failed},
    json,
};
use crate::{
    driver::race,
    engine::fleets::Watch,
    store::groups::{GROUP_LIFETIME, GroupState},
    task::outcome::Failure,
    types::owner::OwnerToken,
    util::{clock::Instant, mutex::Mutex},
};

/// A script can pass only so many arguments to a command.
const PARCELS_PER_READ: usize = 1000;

type Posted<I, B, R> = (OwnerToken, Vec<Call<I, B, R>>);

pub(super) struct Membership<I, B, R> {
    shared: Shared,
    watch: Arc<Watch>,
    /// A task reads the group for as long as there is a parcel.
    parcels: Mutex<Vec<Posted<I, B, R>>>,
}

impl<I: Send + 'static, B: Send + 'static, R: Send + 'static> Membership<I, B, R> {
    pub(super) fn new(shared: &Shared, group: String) -> Arc<Self> {
        Arc::new(Self {
            shared: shared.clone(),
            watch: shared.manager.fleets.watch(group),
            parcels: Mutex::default(),
        })
    }

    pub(super) fn group(&self) -> &str {
        &self.watch.group
    }

    pub(super) fn add(self: Arc<Self>, id: OwnerToken, calls: Vec<Call<I, B, R>>) {
        let mut parcels = self.parcels.lock();
        parcels.push((id, calls));
        let is_first = parcels.len() == 1;
        drop(parcels);
        if is_first {
            Arc::clone(&self.shared.manager).driver.spawn(async move { self.follow().await });
        }
    }

    async fn follow(&self) {
        let Shared { manager, groups, fleet, .. } = &self.shared;
        let (mut expires, mut has_seen_push) = (Instant::now() + GROUP_LIFETIME, false);
        loop {
            let changed = self.watch.changed.notified();
            // Only the first look after the push reads at once. Otherwise an outage would make this
            // a busy loop.
            let is_pushed = self.watch.is_done.load(Ordering::SeqCst)
                && !mem::replace(&mut has_seen_push, true);
            if !is_pushed && !manager.is_closed() {
                race(changed, manager.driver.sleep_until(Instant::now() + PERIOD)).await;
                has_seen_push = self.watch.is_done.load(Ordering::SeqCst);
            }
            if manager.is_closed() {
                return self
                    .fail_all("this process has shut down, and another one may have run the call");
            }
            let ids = Vec::from_iter(
                self.parcels.lock().iter().take(PARCELS_PER_READ).map(|(id, _)| id.to_string()),
            );
            let sent_at = Instant::now();
            match groups.read(fleet, self.group(), &ids).await {
                Ok(GroupState { verdict: Some(outcomes), .. }) => {
                    let mut parcels = self.parcels.lock();
                    let (read, is_last) =
                        (Vec::from_iter(parcels.drain(..ids.len())), parcels.is_empty());
                    drop(parcels);
                    read.into_iter()
                        .zip(outcomes)
                        .for_each(|((_, calls), outcome)| self.deliver(calls, &outcome));
                    if is_last {
                        return;
                    }
                    self.watch.is_done.store(true, Ordering::SeqCst);
                    has_seen_push = false;
                }
                Ok(GroupState { remaining: Some(remaining), .. }) => {
                    expires = Instant::now() + remaining
                }
                // Silence does not show that the calls have not run.
                _ if sent_at >= expires => {
                    return self.fail_all("its leader has not reported a result, and may have crashed or lost the server");
                }
                _ => {}
            }
        }
    }

    fn deliver(&self, calls: Vec<Call<I, B, R>>, outcome: &[u8]) {
        let (shared, key) = (&self.shared, &self.shared.fleet.key);
        if outcome.is_empty() {
            return calls.into_iter().for_each(|call| call.give_back(shared));
        }
        let (mut lines, mut failure) = (json::lines(outcome), None);
        for call in calls {
            let line = lines.next().unwrap_or_default();
            match json::failure_in(line) {
                Some(reason) => {
                    let failure =
                        failure.get_or_insert_with(|| Failure::new(key, reason.to_owned()));
                    call.fail(shared, group_failed(key, reason), failure);
                }
                None => call.reply_with(shared, |mut call| {
                    call.section = None;
                    Reply::Encoded(line.to_vec(), call)
                }),
            }
        }
    }

    fn fail_all(&self, reason: &str) {
        let (parcels, key) = (mem::take(&mut *self.parcels.lock()), &self.shared.fleet.key);
        let failure = Failure::new(key, reason.to_owned());
        for call in parcels.into_iter().flat_map(|(_, calls)| calls) {
            call.fail(&self.shared, group_failed(key, reason), &failure);
        }
    }
}
