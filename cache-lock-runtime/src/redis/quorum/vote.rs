//! An attempt to acquire a lock: collect the votes of a majority, and then raise their fences.

use std::{sync::OnceLock, time::Duration};

use futures_util::stream::{FuturesUnordered, StreamExt as _};

use super::{
    Quorum,
    ballot::{Ballot, Seat},
    members::{PerServer, STALLED},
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
    types::{
        error::{BackendError, BackendErrorKind},
        fence::TokenRange,
        lease::attempt,
        owner::OwnerToken,
    },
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
    /// The record and the response of each server that has refused. A plain `SET` returns no record.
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
            (Some(taken @ AcquireResponse::Taken), _) => self.rivals.push((Vec::new(), taken)),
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
                return Ok(split());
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
        let (members, majority, now) = (&self.members, self.members.majority(), Instant::now());
        let (fall_back, give_up) = self.deadlines(request, now);
        let call = match request.kind {
            RequestKind::Plain => Call::set(&request.key, &request.token, request.expire),
            _ => Call::vote(request, self.settings.fence_lifetime),
        };
        let submit = |server: usize, now: Instant| {
            members.links[server].submit_call(call.clone(), Priority::Acquisition, give_up - now)
        };
        let votes: PerServer<_> = members.links.iter().map(|_| OnceLock::new()).collect();
        for server in members.to_ask(now) {
            votes[server].get_or_init(|| submit(server, now));
        }
        let reply = |server: usize| {
            let vote = &votes[server];
            async move {
                if vote.get().is_none() {
                    self.driver.sleep_until(fall_back).await;
                }
                let vote = vote.get_or_init(|| submit(server, Instant::now()));
                (server, members.links[server].wait_for(vote, give_up).await)
            }
        };

        let (mut tally, mut replied, mut end) = (Tally::default(), PerServer::new(), None);
        let mut replies: FuturesUnordered<_> = (0..members.len()).map(reply).collect();
        while tally.granted.len() < majority
            && tally.rival_with(majority, request.kind.old()).is_none()
            && tally.replies() + replies.len() >= majority
        {
            let next = if tally.replies() < majority {
                replies.next().await
            } else if votes.iter().filter_map(OnceLock::get).count() > replied.len() {
                let end = *end.get_or_insert_with(|| Instant::now() + STRAGGLERS);
                self.driver.within(end, replies.next()).await.flatten()
            } else {
                None
            };
            let Some((server, exchange)) = next else { break };
            replied.push(server);
            ballot[server].note(&exchange);
            if let Err(error) = tally.add(server, exchange) {
                tally.errors.push(members.locate(server, error));
            }
        }
        drop(replies);
        for (server, vote) in votes.into_iter().enumerate() {
            ballot[server].open.extend(vote.into_inner().filter(|_| !replied.contains(&server)));
        }
        tally
    }

    /// When a round falls back on the servers that it has left out, and when it ends. It ends shortly before its caller gives up,
    /// so that the caller gets an error that names a server.
    fn deadlines(&self, request: &AcquireRequest, now: Instant) -> (Instant, Instant) {
        let timeout = attempt(self.settings.attempt, request.expire);
        (now + STALLED.min(timeout / 4), now + (timeout - timeout / 10))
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
            None if tally.replies() >= majority => Ok(split()),
            None => Err(self.members.summarize(tally.errors)),
        }
    }

    /// Raises the fences of a majority above the holder's tokens. The next holder's majority includes one of these servers, so its
    /// tokens are higher whatever the clocks say.
    async fn raise(
        &self,
        request: &AcquireRequest,
        granted: &[usize],
        tokens: TokenRange,
    ) -> Result<(), BackendError> {
        let members = &self.members;
        let call = &Call::raise(request, tokens.highest(), self.settings.fence_lifetime);
        let (fall_back, give_up) = self.deadlines(request, Instant::now());
        let raise = |server: usize| async move {
            if !granted.contains(&server) {
                self.driver.sleep_until(fall_back).await;
            }
            let reply = members.links[server].call(call.clone(), Priority::Release, give_up).await;
            let raised = reply.and_then(|reply| {
                is_raised(&reply.value).then_some(()).ok_or_else(BackendError::unconfirmed)
            });
            raised.map_err(|error| members.locate(server, error))
        };
        let mut replies: FuturesUnordered<_> = (0..members.len()).map(raise).collect();
        let (mut raised, mut errors) = (0, Vec::new());
        while raised < members.majority() && !members.is_blocking(errors.len()) {
            match replies.next().await {
                Some(Ok(())) => raised += 1,
                Some(Err(error)) => errors.push(error),
                None => break,
            }
        }
        if raised < members.majority() { Err(members.summarize(errors)) } else { Ok(()) }
    }
}

fn split() -> AcquireResponse {
    let message = "no caller has the lock on a majority of the quorum's servers; a server may be down, or have the \
                   record of a crashed process until its lease expires";
    AcquireResponse::Undecided(BackendError::new(BackendErrorKind::Unavailable, message))
}
