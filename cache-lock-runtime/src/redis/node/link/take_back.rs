//! Undoes an acquisition whose reply was lost or is late.
//!
//! The server may have executed the request, or may do so at any later time. Its tokens are
//! therefore never used again, and the link releases them. On the same connection the release is
//! executed after the request, so it is sure to find what the request acquired. Otherwise the
//! release is repeated for as long as the request could still arrive.

use std::sync::Arc;

use super::{
    Link,
    calls::{Retries, Submitted},
    release::{Ended, PAUSES, is_refusal, soon},
    request::Exchange,
    request::Priority,
};
use crate::{
    protocol::messages::ReleaseOutcome,
    redis::{node::failure::Failure, wire::call::Call},
    util::{clock::Instant, log},
};

/// Whether a release is executed after the request that it undoes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Yes, since the request has been executed.
    Executed,
    /// Yes, if it is sent over the connection with this number.
    Behind(u64),
    /// The connection has ended, or a proxy replied in the server's place.
    Lost,
}

/// What shows that the request has arrived, so that the release need not be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// A record with one of its tokens.
    AnyRecord,
    /// A record with its first token. The other token is the old one of a pass.
    FirstRecord,
    /// Nothing does, since a grant or a repair may have written the record.
    None,
}

impl Order {
    /// `None` if the request is known not to have been executed.
    pub(crate) fn after(exchange: &Exchange) -> Option<Self> {
        match exchange.reply {
            Err(Failure::NotSent(_) | Failure::Refused(_)) => None,
            Ok(_) | Err(Failure::Aborted(_)) => Some(Self::Executed),
            Err(Failure::Overdue(_)) => Some(Self::Behind(exchange.connection)),
            Err(Failure::Closed(_) | Failure::Unknown(_)) => Some(Self::Lost),
        }
    }
}

impl Link {
    /// Queues one request for all tokens before it returns, so the next request for these keys
    /// follows it.
    pub(crate) fn take_back(self: &Arc<Self>, mut tokens: Vec<Ended>, order: Order, proof: Proof) {
        let settings = &self.server.settings;
        let now = Instant::now();
        let Some(expire) = tokens.iter().map(|(_, release)| release.expire).max() else { return };

        let arrived = now + expire.min(settings.longest_flight()) + settings.attempt;
        for (_, release) in &mut tokens {
            release.expires_by = release.expires_by.max(now) + settings.attempt;
        }

        let mut call = Call::release_any(&tokens, self.server.capabilities.rights());
        call.needs_text = true;
        let first = self.submit_call(call, Priority::Urgent, settings.attempt);

        let link = Arc::clone(self);
        self.driver.spawn(async move {
            let key = tokens[0].0.key().clone();
            link.follow_up(first, tokens, order, proof, arrived).await;
            log::debug!(%key, "undid a request that got no response");
        });
    }

    /// `arrived` is the latest time at which the request to be undone can be executed.
    async fn follow_up(
        self: &Arc<Self>,
        first: Submitted,
        tokens: Vec<Ended>,
        order: Order,
        proof: Proof,
        arrived: Instant,
    ) {
        let mut exchange = first.exchange().await;
        if matches!(exchange.reply, Err(Failure::Overdue(_))) {
            // The next connection may work, which helps if the request was executed already.
            self.release_with_retries(&tokens, Retries::default(), |_| ()).await;
            exchange = self.driver.within(arrived, first.exchange()).await.unwrap_or(exchange);
        }

        let is_in_order = order == Order::Executed || order == Order::Behind(exchange.connection);
        let reply = exchange.reply.map_err(Failure::into_error);
        let mut outcomes = reply.and_then(|value| self.read_releases(&value, tokens.len(), false));
        if outcomes.is_ok() {
            self.repeat_after_pause(|| tokens.clone());
        }
        if is_in_order && outcomes.is_ok() {
            return;
        }

        let expires_by =
            tokens.iter().map(|(_, release)| release.expires_by).fold(arrived, Instant::max);
        let mut pauses = PAUSES;
        loop {
            let has_arrived = outcomes.as_ref().is_ok_and(|outcomes| match proof {
                Proof::AnyRecord => outcomes.contains(&ReleaseOutcome::Released),
                Proof::FirstRecord => outcomes[0] == ReleaseOutcome::Released,
                Proof::None => false,
            });
            if has_arrived {
                return;
            }

            let until = if outcomes.is_ok() { arrived } else { expires_by };
            let end = if outcomes.as_ref().is_err_and(is_refusal) { soon(until) } else { until };
            self.route(tokens[0].0.as_str()).pause(&mut pauses, end).await;
            if Instant::now() >= until {
                return;
            }

            outcomes = self.release_once(&tokens, Retries::default()).await;
        }
    }
}
