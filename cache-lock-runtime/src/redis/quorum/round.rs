//! One request to each server, and the tally of their replies.

use std::{sync::OnceLock, time::Duration};

use futures_util::stream::{FuturesUnordered, StreamExt as _};

use super::{
    Quorum,
    admission::Register,
    ballot::Ballot,
    members::{PerServer, STALLED},
};
use crate::{
    protocol::messages::{AcquireRequest, AcquireResponse, ServerSet},
    redis::{
        node::{
            failure::{Failure, unexpected},
            link::{Exchange, Priority},
        },
        wire::{
            call::Call,
            reply::{read_acquired, read_rival},
        },
    },
    types::{error::BackendError, fence::TokenRange, lease::attempt, owner::OwnerToken},
    util::clock::Instant,
};

/// Once a majority has replied without a decision, the other servers have this long beyond two of
/// their round trips. With more, a hanging server delays each such round. With less, a vote that
/// would have decided the round is missed.
pub(super) const STRAGGLERS: Duration = Duration::from_millis(50);

pub(super) struct Round<'a> {
    pub(super) call: &'a Call,
    /// A poll votes only on these servers, and sends this read to the others.
    pub(super) poll: Option<(ServerSet, &'a Call)>,
    /// The servers that get the call at once.
    pub(super) first: PerServer<usize>,
    /// When the other servers that have not replied get it.
    pub(super) fall_back: Instant,
    pub(super) give_up: Instant,
    /// A token of this manager whose release is under way, and which is therefore no rival.
    pub(super) old: Option<&'a OwnerToken>,
}

#[derive(Default)]
pub(super) struct Tally {
    /// The servers that have granted the lock.
    pub(super) granted: PerServer<usize>,
    /// On how many servers a poll has read that the lock is free.
    pub(super) free: usize,
    /// The greatest ends of their blocks of fencing tokens, and the earliest time at which one of
    /// their votes was sent.
    pub(super) grant: Option<(TokenRange, Instant)>,
    pub(super) rivals: Vec<Rival>,
    pub(super) errors: Vec<BackendError>,
    /// The votes were split with another manager, which now waits.
    pub(super) was_tied: bool,
    /// A connection was found closed, so a new one may well succeed.
    pub(super) is_broken: bool,
}

/// A server's refusal.
pub(super) struct Rival {
    pub(super) server: usize,
    /// A plain `SET` returns no record.
    record: Vec<u8>,
    response: AcquireResponse,
}

impl Tally {
    fn add(&mut self, server: usize, exchange: Exchange) -> Result<(), BackendError> {
        self.is_broken |= matches!(exchange.reply, Err(Failure::Closed(_)));
        let reply = exchange.reply.map_err(Failure::into_error)?;

        match (read_acquired(&reply, exchange.sent_at), read_rival(&reply)) {
            (Some(AcquireResponse::Acquired { fencing_tokens, sent_at, .. }), _) => {
                let (tokens, first) = self.grant.unwrap_or((fencing_tokens, sent_at));
                self.grant = Some((tokens.max(fencing_tokens), first.min(sent_at)));
                self.granted.push(server);
            }
            (Some(AcquireResponse::Free { .. }), _) => self.free += 1,
            (Some(response), Some(record)) => {
                self.rivals.push(Rival { server, record: record.to_vec(), response })
            }
            (Some(response @ AcquireResponse::Taken), _) => {
                self.rivals.push(Rival { server, record: Vec::new(), response })
            }
            _ => return Err(unexpected(&reply)),
        }

        Ok(())
    }

    pub(super) fn replies(&self) -> usize {
        self.granted.len() + self.free + self.rivals.len()
    }

    /// The response for a rival that holds a majority.
    pub(super) fn rival_with(
        &self,
        majority: usize,
        old: Option<&OwnerToken>,
    ) -> Option<&AcquireResponse> {
        let Rival { record, response, .. } = self.rivals.last()?;
        let is_own = old.is_some_and(|old| old.as_str().as_bytes() == record);
        let alike = self.rivals.iter().filter(|rival| rival.record == *record).count();
        (!is_own && alike >= majority).then_some(response)
    }

    pub(super) fn servers_of_last_rival(&self) -> ServerSet {
        let last = self.rivals.last().map(|rival| &rival.record);

        let mut servers = ServerSet::default();
        for rival in self.rivals.iter().filter(|rival| Some(&rival.record) == last) {
            servers.insert(rival.server);
        }
        servers
    }

    /// Whether this caller has the server with the lowest ID among those that have replied. All
    /// rivals agree on the IDs, however their URLs name and order the servers, so that breaks a
    /// tie.
    pub(super) fn wins_tie(&self, register: &Register) -> bool {
        let first = self.granted.iter().map(|server| register.run_id(*server)).min();
        first.is_some_and(|first| {
            self.rivals.iter().all(|rival| register.run_id(rival.server) > first)
        })
    }
}

impl Quorum {
    /// When a round falls back on the servers that it has left out, and when it ends. It ends
    /// shortly before its caller gives up, so that the caller gets an error that names a server.
    pub(super) fn deadlines(&self, request: &AcquireRequest, now: Instant) -> (Instant, Instant) {
        let timeout = attempt(self.settings.attempt, request.expire);
        // Later deadlines leave too little time for the other servers and for the error. Earlier
        // ones give up on servers that are only slow.
        let fall_back = now + STALLED.min(timeout / 4);
        let give_up = now + (timeout - timeout / 10);
        (fall_back, give_up)
    }

    /// Sends the call at most once to each server, and collects replies until they decide the
    /// round.
    pub(super) async fn run(&self, round: Round<'_>, tally: &mut Tally, ballot: &mut Ballot) {
        let Round { call, poll, first, fall_back, give_up, old } = round;
        let members = &self.members;
        let majority = members.majority();
        let now = Instant::now();

        let read_for =
            |server| poll.filter(|(voters, _)| !voters.contains(server)).map(|(_, read)| read);
        let is_voter = |server| read_for(server).is_none();
        let submit = |server: usize, now: Instant| {
            let call = read_for(server).unwrap_or(call);
            members.links[server].submit_call(call.clone(), Priority::Acquisition, give_up - now)
        };

        let sent: PerServer<_> = members.links.iter().map(|_| OnceLock::new()).collect();
        for server in first {
            sent[server].get_or_init(|| submit(server, now));
        }

        let reply = |server: usize| {
            let sent = &sent[server];
            async move {
                if sent.get().is_none() {
                    self.driver.sleep_until(fall_back).await;
                }
                let sent = sent.get_or_init(|| submit(server, Instant::now()));
                (server, members.links[server].wait_for(sent, give_up).await)
            }
        };

        let mut replied = PerServer::new();
        let mut end = None;
        let undecided = (0..members.len()).filter(|server| !tally.granted.contains(server));
        let mut replies: FuturesUnordered<_> = undecided.map(reply).collect();

        while tally.granted.len() < majority
            && tally.rival_with(majority, old).is_none()
            && tally.replies() + replies.len() >= majority
        {
            let awaited = (0..members.len())
                .filter(|server| sent[*server].get().is_some() && !replied.contains(server));
            let is_free = tally.granted.len() + tally.free >= majority;
            if is_free && !awaited.clone().any(is_voter) {
                break;
            }

            let next = if tally.replies() < majority {
                replies.next().await
            } else if let Some(farthest) =
                awaited.map(|server| members.register.round_trip(server)).max()
            {
                let end =
                    *end.get_or_insert_with(|| Instant::now().max(now + farthest * 2) + STRAGGLERS);
                self.driver.within(end, replies.next()).await.flatten()
            } else {
                None
            };
            let Some((server, exchange)) = next else { break };

            replied.push(server);
            if exchange.reply.is_ok() {
                members.register.note_reply(server, exchange.sent_at);
            }
            if is_voter(server) {
                ballot[server].note(&exchange);
            }
            if let Err(error) = tally.add(server, exchange) {
                tally.errors.push(members.locate(server, error));
            }
        }
        drop(replies);

        for (server, sent) in sent.into_iter().enumerate() {
            if is_voter(server) && !replied.contains(&server) {
                ballot[server].open.extend(sent.into_inner());
            }
        }
    }
}
