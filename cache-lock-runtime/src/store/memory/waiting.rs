//! The order of the managers that wait. This store sends no grants, so a free lock is refused while
//! an older waiter still polls for it. Otherwise a task that locks in a loop would starve its rivals.

use std::{collections::HashMap, time::Duration};

use crate::{
    protocol::messages::{AcquireRequest, AcquireResponse, Busy},
    types::{
        kind::{Contention, Lane},
        namespace::StoredKey,
        owner::OwnerToken,
    },
    util::clock::Instant,
};

/// A member that has not polled for this long is skipped. A manager polls far more often, unless
/// its thread is stuck. With more, a stuck manager blocks a free lock for longer, and with less, a
/// slow one is overtaken.
const STALE_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct WaitingLists(HashMap<StoredKey, Vec<Member>>);

struct Member {
    token: OwnerToken,
    arrived: Instant,
    polled: Instant,
}

/// The response for a free lock that is reserved for an older waiter.
pub(super) fn reserved(request: &AcquireRequest) -> AcquireResponse {
    let cause = match request.token.lane() {
        Lane::Exclusive | Lane::Read => Contention::Holder,
        Lane::Permit => Contention::PermitHolders,
    };

    AcquireResponse::Busy(Busy::new(STALE_AFTER, cause))
}

impl WaitingLists {
    fn members(&self, key: &StoredKey) -> impl Iterator<Item = &Member> {
        self.0.get(key).into_iter().flatten()
    }

    /// How many tokens of the request fit beside `holders` and the managers that have their turn
    /// first.
    pub(super) fn room(&self, request: &AcquireRequest, holders: usize, now: Instant) -> usize {
        let is_before = |member: &&Member| match request.arrived {
            Some(arrived) => member.arrived < arrived,
            None => member.token != request.token,
        };
        let ahead = self
            .members(&request.key)
            .take_while(is_before)
            .filter(|member| member.token != request.token && now < member.polled + STALE_AFTER);

        let lane = request.token.lane();
        let mut room = match lane {
            Lane::Exclusive => 1,
            Lane::Read => usize::MAX,
            Lane::Permit => usize::from(request.token.permits()).saturating_sub(holders),
        };

        for member in ahead {
            if member.token.lane() == lane {
                room = room.saturating_sub(1);
            } else if holders == 0 {
                // Beside holders, a writer has its bar instead.
                return 0;
            }
        }
        room
    }

    /// Lists the token of a request that waits, and notes that in the response.
    pub(super) fn update(
        &mut self,
        request: &AcquireRequest,
        response: &mut AcquireResponse,
        now: Instant,
    ) {
        // The waiters for a kept lock poll too rarely to have it reserved.
        if let AcquireResponse::Busy(Busy { listed, kept: false, .. })
        | AcquireResponse::Free { listed } = response
            && request.wait
        {
            *listed = true;
            return self.join(request, now);
        }

        self.leave(&request.key, &request.token);

        // This store sends no demands, so a fair caller must assume that others wait.
        if let AcquireResponse::Acquired { remote_waiters, .. } = response {
            *remote_waiters = u32::from(request.arrived.is_some());
        }
    }

    fn join(&mut self, request: &AcquireRequest, now: Instant) {
        let list = self.0.entry(request.key.clone()).or_default();

        match list.iter_mut().find(|member| member.token == request.token) {
            Some(member) => {
                member.arrived = request.arrived.unwrap_or(member.arrived);
                member.polled = now;
            }
            None => {
                let arrived = request.arrived.unwrap_or(now);
                list.push(Member { token: request.token.clone(), arrived, polled: now });
            }
        }

        list.sort_by_key(|member| member.arrived);
    }

    pub(super) fn leave(&mut self, key: &StoredKey, token: &OwnerToken) {
        let Some(list) = self.0.get_mut(key) else { return };
        list.retain(|member| member.token != *token);
        if list.is_empty() {
            self.0.remove(key);
        }
    }
}
