//! The releases in flight that were repeated after `NOSCRIPT`, and so have lost their place.
//!
//! A later request for the same key is executed first, and finds a lock or a permit taken that this
//! manager has already given back. A caller that tries only once must not be refused for that.

use std::collections::BTreeMap;

use redis::Value;

use super::request::{AcquireForm, Request};
use crate::{
    protocol::messages::{AcquireResponse, RequestKind},
    redis::wire::reply::{drop_refused_permit, read_acquired},
    types::namespace::StoredKey,
    util::clock::Instant,
};

/// The number of such releases for each key.
#[derive(Default)]
pub(super) struct Overtaken(BTreeMap<StoredKey, usize>);

#[derive(PartialEq, Eq)]
pub(super) enum Correction {
    /// The reply can be delivered.
    Deliver,
    /// The request has changed nothing, and has to be repeated behind the releases.
    Repeat,
}

impl Overtaken {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, keys: &[StoredKey]) {
        for key in keys {
            *self.0.entry(key.clone()).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, keys: &[StoredKey]) {
        for key in keys {
            match self.0.get_mut(key) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.0.remove(key)),
            }
        }
    }

    /// Keeps the reply to a single try from refusing it, if the try has overtaken a release.
    pub(super) fn correct(&self, request: &Request, reply: &mut Value) -> Correction {
        let Request::Acquire(all, AcquireForm::Single) = request else {
            return Correction::Deliver;
        };

        let request = all[0].request();
        let is_single_try = matches!(request.kind, RequestKind::New) && !request.wait;
        if !is_single_try || !self.0.contains_key(&request.key) {
            return Correction::Deliver;
        }

        if let Some(AcquireResponse::Busy(_)) = read_acquired(reply, Instant::now()) {
            return Correction::Repeat;
        }

        // The manager then requests the remaining permits again.
        drop_refused_permit(reply);
        Correction::Deliver
    }
}
