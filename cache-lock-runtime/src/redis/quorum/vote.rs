//! An attempt to acquire a lock: collect the votes of a majority, and then raise their fences.

use std::time::Duration;

use futures_util::{
    future::try_join_all,
    stream::{FuturesUnordered, StreamExt as _},
};

use super::{
    Quorum,
    ballot::{Ballot, Seat},
    members::PerServer,
};
use crate::{
    protocol::messages::{
        AcquireError, AcquireRequest, AcquireResponse, Fate, ReleaseRequest, RequestKind,
    },
    redis::{
        node::{
            failure::{Failure, unexpected},
            link::{Exchange, Priority},
        },
        wire::{
            call::Call,
            reply::{is_raised, read_acquired, read_rival},
        },
    },
    store::Acquisition,
    types::{error::BackendError, fence::TokenRange, lease::attempt, owner::OwnerToken},
    util::clock::Instant,
};

/// Once a majority has replied without a decision, the other servers have this long.
const STRAGGLERS: Duration = Duration::from_millis(50);

/// The replies to one attempt's votes.
#[derive(Default)]
struct Tally {
    /// The servers that have granted the lock.
    granted: PerServer<usize>,
    /// The greatest ends of their blocks of fencing tokens, and the earliest time at which one of their votes was sent.
    grant: Option<(TokenRange, Instant)>,
    /// The record and the `Busy` response of each server that has refused.
    rivals: Vec<(Vec<u8>, AcquireResponse)>,
    errors: Vec<BackendError>,
}

impl Tally {
    fn add(&mut self, server: usize, exchange: Exchange) -> Result<(), BackendError> {
        let reply = exchange.reply.map_err(Failure::into_error)?;
        match (read_acquired(&reply, exchange.sent_at), read_rival(&reply)) {
            (Some(AcquireResponse::Acquired { fencing_tokens, sent_at, .. }), _) => {
                let (tokens, first) = self.grant.unwrap_or((fencing_tokens, sent_at));
                self.grant = Some((tokens.max(fencing_tokens), first.min(sent_at)));
                self.granted.push(server);
            }
            (Some(busy), Some(record)) => self.rivals.push((record.to_vec(), busy)),
            _ => return Err(unexpected(&reply)),
        }
        Ok(())
    }

    fn replies(&self) -> usize {
        self.granted.len() + self.rivals.len()
    }

    /// The response for a rival that holds a majority. `old` is a token of this manager whose release is under way.
    fn rival_with(&self, majority: usize, old: Option<&OwnerToken>) -> Option<&AcquireResponse> {
        let (last, busy) = self.rivals.last()?;
        let is_own = old.is_some_and(|old| old.as_str().as_bytes() == last);
        (!is_own && self.rivals.iter().filter(|(record, _)| record == last).count() >= majority)
            .then_some(busy)
    }
}

impl Quorum {
    pub(super) async fn acquire(&self, acquisition: &dyn Acquisition) {
        if acquisition.progress().begin(Instant::now()) {
            let response = self.attempt(acquisition.request()).await;
            // Whatever went wrong, the token has ended.
            acquisition
                .complete(response.map_err(|error| AcquireError { error, fate: Fate::Unanswered }));
        }
    }

    async fn attempt(&self, request: &AcquireRequest) -> Result<AcquireResponse, BackendError> {
        let AcquireRequest { key, token, expire, .. } = request;
        let ended = || ReleaseRequest::new(token.clone(), *expire, Instant::now() + *expire);
        match &request.kind {
            RequestKind::Pass(old) => {
                self.end(key, old);
                if old.yields {
                    return Ok(AcquireResponse::Free { listed: false });
                }
            }
            // The token has won, but its lease expired before the response. It must not be used again.
            RequestKind::Again => {
                self.end(key, &ended());
                return Ok(AcquireResponse::Split);
            }
            _ => {}
        }
        let mut ballot: Ballot = self.members.links.iter().map(|_| Seat::default()).collect();
        let tally = self.vote(request, &mut ballot).await;
        let response = self.decide(request, tally).await;
        match response {
            Ok(AcquireResponse::Acquired { .. }) => self.held.insert(key, token, ballot),
            _ => self.release_ballot(key, &ended(), ballot, None),
        }
        response
    }

    /// Sends each vote once, and collects replies until they decide the attempt.
    async fn vote(&self, request: &AcquireRequest, ballot: &mut Ballot) -> Tally {
        let (members, now) = (&self.members, Instant::now());
        let (timeout, majority) =
            (attempt(self.settings.attempt, request.expire), members.majority());
        let call = Call::vote(request, self.settings.fence_lifetime);
        let submit = |server: usize| {
            (
                server,
                members.links[server].submit_call(call.clone(), Priority::Acquisition, timeout),
            )
        };
        let votes: PerServer<_> = members.to_ask(now).into_iter().map(submit).collect();

        let (mut tally, mut answered, mut end) = (Tally::default(), PerServer::new(), None);
        let mut replies: FuturesUnordered<_> = votes
            .iter()
            .map(|(server, vote)| async move {
                (*server, members.links[*server].wait_for(vote, now + timeout).await)
            })
            .collect();
        while tally.granted.len() < majority
            && tally.rival_with(majority, request.kind.old()).is_none()
            && tally.replies() + replies.len() >= majority
        {
            let next = match tally.replies() >= majority {
                true => self
                    .driver
                    .within(*end.get_or_insert_with(|| Instant::now() + STRAGGLERS), replies.next())
                    .await
                    .flatten(),
                false => replies.next().await,
            };
            let Some((server, exchange)) = next else { break };
            answered.push(server);
            ballot[server].note(&exchange);
            if let Err(error) = tally.add(server, exchange) {
                tally.errors.push(members.locate(server, error));
            }
        }
        drop(replies);
        for (server, vote) in votes.into_iter().filter(|(server, _)| !answered.contains(server)) {
            ballot[server].open.push(vote);
        }
        tally
    }

    async fn decide(
        &self,
        request: &AcquireRequest,
        tally: Tally,
    ) -> Result<AcquireResponse, BackendError> {
        let majority = self.members.majority();
        if let Some((fencing_tokens, sent_at)) =
            tally.grant.filter(|_| tally.granted.len() >= majority)
        {
            if request.block > 0 {
                self.raise(request, &tally.granted, fencing_tokens).await?;
            }
            return Ok(AcquireResponse::Acquired { fencing_tokens, sent_at, others: false });
        }
        match tally.rival_with(majority, request.kind.old()) {
            Some(busy) => Ok(busy.clone()),
            None if tally.replies() >= majority => Ok(AcquireResponse::Split),
            None => Err(self.members.summarize(tally.errors)),
        }
    }

    /// Raises the fences of a majority above the holder's tokens. The next holder's majority includes one of these servers, so its
    /// tokens are higher whatever the clocks say.
    async fn raise(
        &self,
        request: &AcquireRequest,
        servers: &[usize],
        tokens: TokenRange,
    ) -> Result<(), BackendError> {
        let call = Call::raise(request, tokens.highest(), self.settings.fence_lifetime);
        let give_up = Instant::now() + attempt(self.settings.attempt, request.expire);
        let raise = |server: &usize| {
            let (server, call) = (*server, call.clone());
            async move {
                let reply = self.members.links[server].call(call, Priority::Release, give_up).await;
                let raised = reply.and_then(|reply| {
                    is_raised(&reply.value).then_some(()).ok_or_else(BackendError::unconfirmed)
                });
                raised.map_err(|error| {
                    self.members.summarize(vec![self.members.locate(server, error)])
                })
            }
        };
        try_join_all(servers.iter().map(raise)).await.map(drop)
    }
}
