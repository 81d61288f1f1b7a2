//! Which servers may have an owner token's record, or may still get it.

use std::collections::HashMap;

use redis::Value;
use smallvec::SmallVec;

use crate::{
    redis::{
        node::link::{Exchange, Order, Submitted},
        wire::reply::read_rival,
    },
    types::{
        error::{BackendError, BackendErrorKind},
        namespace::StoredKey,
        owner::OwnerToken,
    },
    util::mutex::Mutex,
};

/// The map shrinks to this capacity after a burst.
const CAPACITY: usize = 1024;

/// One seat for each server, in their order.
pub(super) type Ballot = Vec<Seat>;

/// What is known of the votes and repairs that were submitted to one server.
#[derive(Default)]
pub(super) struct Seat {
    /// The server may have executed one of them.
    pub(super) may_hold: bool,
    /// The error with which the server has refused one of them for a lasting reason.
    pub(super) refusal: Option<BackendError>,
    /// One of them got no reply, and may still be executed.
    pub(super) unanswered: Option<Order>,
    /// Those whose outcome is not known yet.
    pub(super) open: SmallVec<Submitted, 1>,
}

impl Seat {
    pub(super) fn note(&mut self, exchange: &Exchange) {
        if let Err(failure) = &exchange.reply {
            let is_lasting = |error: &BackendError| {
                !error.is_transient() || error.kind() == BackendErrorKind::OutOfMemory
            };
            self.refusal = Some(failure.clone().into_error()).filter(is_lasting);
        }

        match (&exchange.reply, Order::after(exchange)) {
            (Ok(reply), _) => {
                self.may_hold |= *reply != Value::Nil && read_rival(reply).is_none();
            }
            (Err(_), Some(order)) => {
                self.may_hold = true;
                let is_alike = self.unanswered.is_none_or(|earlier| earlier == order);
                self.unanswered = Some(if is_alike { order } else { Order::Lost });
            }
            (Err(_), None) => {}
        }
    }

    /// Notes the outcomes that have arrived.
    pub(super) fn collect(&mut self) {
        for request in std::mem::take(&mut self.open) {
            match request.try_exchange() {
                Some(exchange) => self.note(&exchange),
                None => self.open.push(request),
            }
        }
    }
}

/// The ballots of the owner tokens that hold a lock. A key has several while a lost lease overlaps
/// with its successor.
#[derive(Default)]
pub(super) struct Ballots(Mutex<HashMap<StoredKey, Holders>>);

type Holders = SmallVec<(OwnerToken, Ballot), 1>;

impl Ballots {
    pub(super) fn insert(&self, key: &StoredKey, token: &OwnerToken, ballot: Ballot) {
        self.0.lock().entry(key.clone()).or_default().push((token.clone(), ballot));
    }

    /// Changes a ballot, unless its token has ended. The token cannot end meanwhile.
    pub(super) fn update(
        &self,
        key: &StoredKey,
        token: &OwnerToken,
        change: impl FnOnce(&mut Ballot),
    ) {
        let mut ballots = self.0.lock();
        let mut of_key = ballots.get_mut(key).into_iter().flatten();
        if let Some((_, ballot)) = of_key.find(|(holder, _)| holder == token) {
            change(ballot);
        }
    }

    /// Ends a token. Returns `None` if it holds no lock.
    pub(super) fn remove(&self, key: &StoredKey, token: &OwnerToken) -> Option<Ballot> {
        let mut ballots = self.0.lock();
        let of_key = ballots.get_mut(key)?;
        let position = of_key.iter().position(|(holder, _)| holder == token)?;
        let (_, ballot) = of_key.swap_remove(position);

        if of_key.is_empty() {
            ballots.remove(key);
        }
        if ballots.is_empty() {
            ballots.shrink_to(CAPACITY);
        }

        Some(ballot)
    }
}
