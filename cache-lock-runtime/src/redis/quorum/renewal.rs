//! Extends leases on a majority, and repairs the records that a minority lacks.
//!
//! A server lacks a record if it was down, was restarted, or had a rival's vote at the time.
//! Without a repair, the lock would be lost with the next server that fails. A repaired record
//! counts from the next renewal on.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};

use super::{Quorum, members::PerServer};
use crate::{
    protocol::messages::{Extended, Extension, ReleaseRequest},
    redis::{node::link::Priority, wire::call::Call},
    store::Deadline,
    types::error::BackendError,
    util::{clock::Instant, slot::Slot},
};

/// The replies for one lease.
#[derive(Clone, Default)]
struct Count {
    kept: usize,
    missing: usize,
    /// The servers that lack the record, and have not been sent a repair.
    to_repair: PerServer<usize>,
}

impl Quorum {
    /// Delivers the result as soon as it is certain, and then handles the remaining replies.
    pub(super) async fn extend(
        &self,
        leases: &[Extension],
        give_up: Instant,
        result: &Slot<Result<Vec<Extended>, BackendError>>,
    ) {
        let members = &self.members;
        let extend = |server: usize| async move {
            (server, members.links[server].extend(leases, Deadline::at(give_up)).await)
        };

        let now = Instant::now();
        members.survey(now);
        let mut replies: FuturesUnordered<_> = (0..members.len()).map(extend).collect();

        // A silent server must leave time for the next renewal, which counts the repaired records.
        // A shorter wait would miss more slow servers.
        let halfway = now + (give_up - now) / 2;

        let mut counts = vec![Count::default(); leases.len()];
        let mut errors = Vec::new();
        let mut replied = 0;
        let mut is_delivered = false;
        let outcomes =
            |counts: &[Count]| Vec::from_iter(counts.iter().map(|count| self.outcome(count)));

        while !replies.is_empty() {
            let next = if !is_delivered && replied >= members.majority() {
                self.driver.within(halfway, replies.next()).await.flatten()
            } else {
                replies.next().await
            };
            let Some((server, reply)) = next else {
                result.put(Ok(outcomes(&counts)));
                is_delivered = true;
                continue;
            };

            match reply {
                Ok((sent_at, extended)) => {
                    members.register.note_reply(server, sent_at);
                    replied += 1;
                    for (count, extended) in counts.iter_mut().zip(extended) {
                        count.add(server, extended);
                    }
                }
                Err(error) => {
                    // Once the link has reconnected, all leases are renewed, and so repaired.
                    members.links[server].keep_trying_until(give_up + self.settings.attempt);
                    errors.push(members.locate(server, error));
                }
            }
            if replied < members.majority() {
                continue;
            }

            for (lease, count) in leases.iter().zip(&mut counts) {
                self.repair_or_end(lease, count);
            }

            let outcomes = outcomes(&counts);
            let is_final = replies.is_empty() || !outcomes.contains(&Extended::Unconfirmed);
            if is_final && !is_delivered {
                result.put(Ok(outcomes));
                is_delivered = true;
            }
        }

        if !is_delivered {
            result.put(Err(members.summarize(errors)));
        }
    }

    fn outcome(&self, count: &Count) -> Extended {
        if count.kept >= self.members.majority() {
            Extended::Held
        } else if self.members.is_blocking(count.missing) {
            Extended::Gone
        } else {
            Extended::Unconfirmed
        }
    }

    fn repair_or_end(&self, lease: &Extension, count: &mut Count) {
        let Extension { key, token, expire } = lease;
        if self.outcome(count) == Extended::Gone {
            // The holder sends no release for a lease that is gone, but a minority may still have
            // its record.
            let release = ReleaseRequest::new(token.clone(), *expire, Instant::now() + *expire);
            self.end(key, &release);
            return;
        }

        for server in count.to_repair.drain(..) {
            let repair = Call::set(key, token, (*expire).max(Duration::from_millis(1)));
            self.held.update(key, token, |ballot| {
                let seat = &mut ballot[server];
                seat.collect();

                let link = &self.members.links[server];
                let request = link.submit_call(repair, Priority::Urgent, self.settings.attempt);
                seat.open.push(request);
            });
        }
    }
}

impl Count {
    fn add(&mut self, server: usize, extended: Extended) {
        if extended.is_held() {
            self.kept += 1;
        } else {
            self.missing += 1;
            self.to_repair.push(server);
        }
    }
}
