//! The second round of a fenced acquisition, which raises the fences of a majority above the
//! holder's tokens.
//!
//! The next holder's majority includes one of these servers, so its tokens are higher whatever the
//! clocks say.

use futures_util::stream::{FuturesUnordered, StreamExt as _};

use super::{Quorum, round::STRAGGLERS};
use crate::{
    protocol::messages::AcquireRequest,
    redis::{
        node::link::Priority,
        wire::{call::Call, reply::is_raised},
    },
    types::{error::BackendError, fence::TokenRange},
    util::clock::Instant,
};

pub(super) enum Raised {
    OnMajority,
    /// A majority has replied, but some of them lack the record. They may grant a new vote.
    OnTooFew,
}

impl Quorum {
    /// Fails if no majority replies.
    pub(super) async fn raise(
        &self,
        request: &AcquireRequest,
        granted: &[usize],
        tokens: TokenRange,
    ) -> Result<Raised, BackendError> {
        let members = &self.members;
        let majority = members.majority();
        let call = &Call::raise(request, tokens.highest(), self.settings.fence_lifetime);
        let (fall_back, give_up) = self.deadlines(request, Instant::now());

        let raise = |server: usize| async move {
            if !granted.contains(&server) {
                self.driver.sleep_until(fall_back).await;
            }

            let reply = members.links[server].call(call.clone(), Priority::Release, give_up).await;
            reply.map_err(|error| members.locate(server, error))
        };

        let mut pending: FuturesUnordered<_> = (0..members.len()).map(raise).collect();
        let mut raised = 0;
        let mut replied = 0;
        let mut errors = Vec::new();

        while raised < majority && !members.is_blocking(errors.len()) {
            let next = if replied < majority {
                pending.next().await
            } else {
                self.driver.within(self.last_chance(fall_back), pending.next()).await.flatten()
            };

            match next {
                Some(Ok(reply)) => {
                    replied += 1;
                    raised += usize::from(is_raised(&reply.value));
                }
                Some(Err(error)) => errors.push(error),
                None => return Ok(Raised::OnTooFew),
            }
        }

        if raised < majority { Err(members.summarize(errors)) } else { Ok(Raised::OnMajority) }
    }

    /// How long to wait for a further server, once a majority has replied.
    fn last_chance(&self, fall_back: Instant) -> Instant {
        let servers = 0..self.members.len();
        let farthest = servers.map(|server| self.members.register.round_trip(server)).max();

        Instant::now().max(fall_back + farthest.unwrap_or_default() * 2) + STRAGGLERS
    }
}
