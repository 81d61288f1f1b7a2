//! The order of fair requests. This store sends no grants, so a free lock is refused while an older
//! waiter still polls for it.

use std::{collections::HashMap, time::Duration};

use crate::{
    protocol::messages::{AcquireRequest, AcquireResponse},
    types::{key::LockKey, kind::Contention, owner::OwnerToken},
    util::clock::Instant,
};

/// A manager polls far more often, unless its thread is stuck.
const STALE_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct WaitingLists(HashMap<LockKey, Vec<Member>>);

struct Member {
    token: OwnerToken,
    arrived: Instant,
    polled: Instant,
}

/// The response for a free lock that is reserved for an older waiter.
pub(super) fn reserved() -> AcquireResponse {
    AcquireResponse::Busy {
        remaining: Some(STALE_AFTER),
        holder: None,
        label: None,
        listed: false,
        retains: false,
        kept: false,
        taken_on: Default::default(),
        cause: Contention::Holder,
    }
}

impl WaitingLists {
    pub(super) fn is_behind(&self, request: &AcquireRequest, now: Instant) -> bool {
        let Some(arrived) = request.arrived else { return false };

        self.0.get(&request.key).into_iter().flatten().any(|other| {
            other.token != request.token
                && other.arrived < arrived
                && now < other.polled + STALE_AFTER
        })
    }

    /// Lists the token of a fair request that waits, and notes that in the response.
    pub(super) fn update(
        &mut self,
        request: &AcquireRequest,
        response: &mut AcquireResponse,
        now: Instant,
    ) {
        self.leave(&request.key, &request.token);
        let Some(arrived) = request.arrived else { return };

        match response {
            AcquireResponse::Busy { listed, .. } | AcquireResponse::Free { listed }
                if request.wait =>
            {
                let member = Member { token: request.token.clone(), arrived, polled: now };
                self.0.entry(request.key.clone()).or_default().push(member);
                *listed = true;
            }
            // This store sends no demands, so it reports other waiters to limit the hand-overs.
            AcquireResponse::Acquired { others, .. } => *others = true,
            _ => {}
        }
    }

    pub(super) fn leave(&mut self, key: &LockKey, token: &OwnerToken) {
        let Some(list) = self.0.get_mut(key) else { return };
        list.retain(|member| member.token != *token);
        if list.is_empty() {
            self.0.remove(key);
        }
    }
}
