//! The end of an owner token: a release on each server that may have its record, followed by a
//! take-back where a request is still unanswered. The caller waits only for a majority.

use std::{mem, sync::Arc};

use super::{
    Quorum,
    ballot::{Ballot, Seat},
    members::no_majority,
};
use crate::{
    driver::{Driver, Running},
    protocol::messages::{ReleaseOutcome, ReleaseRequest},
    redis::node::link::{Link, Order, Proof},
    store::Release,
    types::{error::BackendError, namespace::StoredKey},
    util::{clock::Instant, log, mutex::Mutex, throttle::Kind, warning},
};

impl Quorum {
    pub(super) fn release(&self, release: &Arc<dyn Release>) {
        let key = release.key();
        let request = release.request();

        match self.held.remove(key, &request.token) {
            Some(ballot) => self.release_ballot(key, request, ballot, Some(Arc::clone(release))),
            // A pass has released the token, or a renewal has found it gone.
            None => release.complete(Some(ReleaseOutcome::AlreadyExpired)),
        }
    }

    /// Releases a token for which no caller waits, if it still holds a lock.
    pub(super) fn end(&self, key: &StoredKey, request: &ReleaseRequest) {
        if let Some(ballot) = self.held.remove(key, &request.token) {
            self.release_ballot(key, request, ballot, None);
        }
    }

    pub(super) fn release_ballot(
        &self,
        key: &StoredKey,
        request: &ReleaseRequest,
        mut ballot: Ballot,
        caller: Option<Arc<dyn Release>>,
    ) {
        for (server, seat) in ballot.iter_mut().enumerate() {
            seat.open.retain(|request| !request.withdraw());
            seat.collect();
            if seat.refusal.is_some() || seat.may_hold {
                self.members.note_refusal(server, seat.refusal.as_ref());
            }
        }

        let is_needed = |seat: &Seat| seat.may_hold || !seat.open.is_empty();
        let outcomes = Outcomes {
            pending: ballot.iter().filter(|seat| is_needed(seat)).count(),
            without_record: ballot.iter().filter(|seat| !is_needed(seat)).count(),
            caller,
            ..Outcomes::default()
        };
        let ending = Arc::new(Ending {
            key: key.clone(),
            // There is no waiting list to yield to.
            request: ReleaseRequest { yields: false, ..request.clone() },
            servers: self.members.len(),
            majority: self.members.majority(),
            outcomes: Mutex::new(outcomes),
            driver: Arc::clone(&self.driver),
            _running: self.driver.running(),
        });

        for (seat, link) in ballot.into_iter().zip(&self.members.links) {
            if !is_needed(&seat) {
                continue;
            }

            let state = Mutex::new(ServerState { seat, has_failed: false });
            let release =
                ServerRelease { ending: Arc::clone(&ending), link: Arc::clone(link), state };
            link.release(&[Arc::new(release)]);
        }
    }
}

/// What the releases of one token share.
struct Ending {
    key: StoredKey,
    request: ReleaseRequest,
    servers: usize,
    majority: usize,
    outcomes: Mutex<Outcomes>,
    driver: Arc<Driver>,
    /// A shutdown also waits for the releases of the minority.
    _running: Running,
}

/// How many servers have reached each stage of the release.
#[derive(Default)]
struct Outcomes {
    /// The release has not completed.
    pending: usize,
    /// The release has not completed, and has failed at least once.
    failing: usize,
    /// The release has found the record, or may have found it in an attempt without a reply.
    released: usize,
    unknown: usize,
    /// The server has not got the vote, or has reported that it lacks the record.
    without_record: usize,
    /// The last failure, until it is reported.
    error: Option<BackendError>,
    /// `None` once it has been completed.
    caller: Option<Arc<dyn Release>>,
}

impl Outcomes {
    /// How many servers are in the requested state. A kept lock needs records, and a released one
    /// needs their absence. So does a kept lock whose time has ended, or a failed minority would
    /// keep the manager's own callers out.
    fn done(&self, request: &ReleaseRequest) -> usize {
        let with_record = self.released + self.unknown;
        let is_kept = request.keeps.is_some_and(|until| Instant::now() < until);
        if is_kept { with_record } else { with_record + self.without_record }
    }

    fn outcome(&self, request: &ReleaseRequest, majority: usize) -> Option<ReleaseOutcome> {
        let has_replies = self.released + self.unknown + self.without_record > 0;
        // The servers' records expire at different times, so another holder may have a majority
        // while a minority still has one.
        let was_held = request.in_time || self.released + self.unknown >= majority;
        let has_succeeded = was_held && self.done(request) >= majority;

        if has_succeeded && self.released > 0 {
            Some(ReleaseOutcome::Released)
        } else if has_succeeded && self.unknown > 0 {
            Some(ReleaseOutcome::Unknown)
        } else {
            has_replies.then_some(ReleaseOutcome::AlreadyExpired)
        }
    }
}

/// The release of a token on one server.
struct ServerRelease {
    ending: Arc<Ending>,
    link: Arc<Link>,
    state: Mutex<ServerState>,
}

#[derive(Default)]
struct ServerState {
    seat: Seat,
    /// The release has failed at least once.
    has_failed: bool,
}

impl Release for ServerRelease {
    fn key(&self) -> &StoredKey {
        &self.ending.key
    }

    fn request(&self) -> &ReleaseRequest {
        &self.ending.request
    }

    fn failed(&self, error: &BackendError) {
        let had_failed = mem::replace(&mut self.state.lock().has_failed, true);

        // A repeated failure changes no count, but the time of a kept lock may have ended.
        self.ending.update(|outcomes| {
            if !had_failed {
                outcomes.failing += 1;
                outcomes.error = Some(error.clone().at("server", self.link.server.name()));
            }
        });
    }

    fn complete(&self, outcome: Option<ReleaseOutcome>) {
        let ServerState { seat, has_failed } = mem::take(&mut *self.state.lock());

        // Without an outcome, the server has been unreachable until the record expired.
        if let Some(outcome) = outcome {
            self.take_back(seat, outcome == ReleaseOutcome::Released);
        }

        self.ending.update(|outcomes| {
            outcomes.pending -= 1;
            outcomes.failing -= usize::from(has_failed);
            match outcome {
                Some(ReleaseOutcome::Released) => outcomes.released += 1,
                Some(ReleaseOutcome::Unknown) => outcomes.unknown += 1,
                Some(ReleaseOutcome::AlreadyExpired) => outcomes.without_record += 1,
                None => {}
            }
        });
    }
}

impl Ending {
    /// Records one server's result, and notifies the caller once a majority is done or cannot be
    /// reached.
    fn update(&self, change: impl FnOnce(&mut Outcomes)) {
        let mut outcomes = self.outcomes.lock();
        change(&mut outcomes);

        let outcome = outcomes.outcome(&self.request, self.majority);
        let done = outcomes.done(&self.request);
        let reachable = done + outcomes.pending - outcomes.failing;
        let is_stuck = reachable < self.majority && outcomes.failing > 0;

        if done >= self.majority || outcomes.pending == 0 {
            let caller = outcomes.caller.take();
            drop(outcomes);

            if let Some(caller) = caller {
                caller.complete(outcome);
            }
        } else if is_stuck && let Some(caller) = outcomes.caller.clone() {
            let Some(cause) = outcomes.error.take() else { return };
            drop(outcomes);

            let error = no_majority(cause.kind(), self.servers, &cause.to_string());
            let kind = Kind::named(warning::NOT_RELEASED, "failed releases");
            let key = self.key.key();
            if self.driver.warnings().admit(kind, key) {
                log::warn!(
                    warning = warning::NOT_RELEASED, %key, %error,
                    "lock not released yet; trying again"
                );
            }
            caller.failed(&error);
        }
    }
}

impl ServerRelease {
    /// Undoes the votes and repairs that the server may execute after the release. It comes after
    /// the release, since it would otherwise delete a record that is to be kept.
    fn take_back(&self, mut seat: Seat, was_released: bool) {
        seat.may_hold = false;
        seat.collect();

        let is_answered = seat.open.is_empty() && seat.unanswered.is_none();
        if is_answered && (was_released || !seat.may_hold) {
            return;
        }

        let ending = Arc::clone(&self.ending);
        let link = Arc::clone(&self.link);
        self.ending.driver.spawn(async move {
            for request in mem::take(&mut seat.open) {
                seat.note(&request.exchange().await);
            }

            // A vote that was resent with its script's text may have been executed after the
            // release.
            let overtaken = (seat.may_hold && !was_released).then_some(Order::Executed);
            if let Some(order) = seat.unanswered.or(overtaken) {
                let release = ReleaseRequest { keeps: None, ..ending.request.clone() };
                link.take_back(vec![(ending.key.clone(), release)], order, Proof::None);
            }
        });
    }
}
