//! The readers or permits of one key in memory, under the rules of `shares.lua`. Its waiters poll.

use std::time::Duration;

use crate::{
    protocol::messages::{AcquireRequest, AcquireResponse, Busy, Extended},
    store::FoundRecord,
    types::{
        fence::TokenRange,
        kind::{Contention, Lane},
        label::Label,
        owner::{Age, OwnerToken},
    },
    util::clock::Instant,
};

/// How long a writer's request keeps new shares out. The value is that of `bar.lua`, so that tests
/// on this store see the same times as on Redis.
const BAR: Duration = Duration::from_millis(1400);

/// The value that `force_release` compares.
pub(super) const NAME: &[u8] = b"shared";

#[derive(Default)]
pub(super) struct Shares {
    holders: Vec<Share>,
    /// The writer that waits, and the end of its bar.
    bar: Option<(OwnerToken, Instant)>,
}

struct Share {
    token: OwnerToken,
    since: Instant,
    ends: Instant,
    label: Option<Label>,
}

impl Shares {
    pub(super) fn drop_expired(&mut self, now: Instant) {
        self.holders.retain(|share| now < share.ends);
        self.bar.take_if(|(_, ends)| *ends <= now);
    }

    pub(super) fn holders(&self) -> usize {
        self.holders.len()
    }

    pub(super) fn is_held(&self) -> bool {
        !self.holders.is_empty()
    }

    pub(super) fn is_unused(&self) -> bool {
        !self.is_held() && self.bar.is_none()
    }

    /// Grants shares to as many tokens of the request as fit, but at most to `room`.
    pub(super) fn acquire(
        &mut self,
        request: &AcquireRequest,
        room: usize,
        label: &Option<Label>,
        sent_at: Instant,
    ) -> AcquireResponse {
        let mut count = 0;
        for (token, expire) in request.tokens().take(room) {
            let share = Share {
                token: token.clone(),
                since: sent_at,
                ends: sent_at + expire,
                label: label.clone(),
            };
            if !self.add(share) {
                break;
            }
            count += 1;
        }

        let cause = if self.bar.is_some() { Contention::WaitingWriter } else { self.cause() };
        let busy = busy(request, false, cause);
        match (count, request.token.lane()) {
            (0, _) => busy,
            (count, Lane::Permit) => {
                let next = (count <= request.further.len()).then(|| Box::new(busy));
                AcquireResponse::Permitted { count, sent_at, has_remote_waiter: false, next }
            }
            _ => AcquireResponse::Acquired {
                fencing_tokens: TokenRange::NONE,
                sent_at,
                remote_waiters: 0,
                distance: Duration::ZERO,
            },
        }
    }

    /// Returns whether the token has a share now.
    fn add(&mut self, share: Share) -> bool {
        let token = &share.token;
        let is_alike = self.holders.first().is_none_or(|other| other.token.lane() == token.lane());
        let is_full = token.lane() == Lane::Permit && self.holders.len() >= token.permits().into();

        let had_share = self.remove(token);
        let admits_new = self.bar.is_none() && is_alike && !is_full;
        let fits = had_share || admits_new;
        if fits {
            self.holders.push(share);
        }
        fits
    }

    fn cause(&self) -> Contention {
        let has_readers =
            self.holders.first().is_some_and(|first| first.token.lane() == Lane::Read);
        if has_readers { Contention::Readers } else { Contention::PermitHolders }
    }

    /// Refuses a writer. One that waits bars new shares, and counts as listed, so that it lifts its
    /// bar when it gives up.
    pub(super) fn refuse_writer(
        &mut self,
        request: &AcquireRequest,
        now: Instant,
    ) -> AcquireResponse {
        if request.wait {
            self.bar = Some((request.token.clone(), now + BAR));
        }
        busy(request, request.wait, self.cause())
    }

    pub(super) fn extend(&mut self, token: &OwnerToken, until: Instant) -> Extended {
        let Some(Share { ends, .. }) = self.holders.iter_mut().find(|share| share.token == *token)
        else {
            return Extended::Gone;
        };

        *ends = until.max(*ends);
        if self.bar.is_some() { Extended::Barred } else { Extended::Held }
    }

    /// Ends the token's share or bar. Returns whether it had a share.
    pub(super) fn remove(&mut self, token: &OwnerToken) -> bool {
        self.bar.take_if(|(writer, _)| writer == token);

        let Some(index) = self.holders.iter().position(|share| share.token == *token) else {
            return false;
        };
        self.holders.swap_remove(index);
        true
    }

    pub(super) fn into_tokens(self) -> impl Iterator<Item = OwnerToken> {
        self.holders.into_iter().map(|share| share.token)
    }

    pub(super) fn found(&self, now: Instant) -> Option<FoundRecord> {
        let Share { token, ends, label, .. } =
            self.holders.iter().max_by_key(|share| share.ends)?;
        let since = self.holders.iter().map(|share| share.since).min()?;

        Some(FoundRecord {
            token: NAME.to_vec(),
            process: None,
            label: label.as_deref().cloned(),
            remaining: Some(*ends - now),
            age: Some(Age { time: now - since, includes_wait: false }),
            kind: token.lane(),
            count: self.holders.len(),
        })
    }
}

fn busy(request: &AcquireRequest, listed: bool, cause: Contention) -> AcquireResponse {
    let remaining = request.expire;
    AcquireResponse::Busy(Busy { listed, ..Busy::new(remaining, cause) })
}
