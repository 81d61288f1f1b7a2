//! A manager's queue for the permits of the key.

use std::collections::VecDeque;

use super::{BrokenRule, PermitsModel, Push, Reply, Request, Succession, Token};

/// The state of the manager's acquisition. A manager has at most one at a time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// No caller waits, or the manager holds all permits.
    Idle,
    /// A request is in flight.
    Requesting {
        /// The request's tokens.
        tokens: Vec<Token>,
        /// The token that the latest push has named since the request was sent.
        notified: Option<Token>,
        /// Whether the first token may be on the waiting list.
        listed: bool,
    },
    /// The manager waits for a push or its timer.
    Registered {
        /// The first token of the next request.
        token: Token,
        /// Whether the token may be on the waiting list.
        listed: bool,
    },
}

/// A permit with a running section.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Permit {
    /// Its owner token.
    pub token: Token,
    /// The tick at which its lease ends.
    pub valid_until: u8,
}

/// A manager and its connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Manager {
    number: usize,
    serial: u8,
    /// The callers that have yet to arrive.
    pub(super) callers: u8,
    /// The callers in the queue.
    pub waiters: usize,
    /// The limit of the last caller.
    pub limit: u8,
    /// The state of its acquisition.
    pub phase: Phase,
    /// The permits that the manager holds, in the order of their acquisition.
    pub permits: Vec<Permit>,
    /// The requests that the server has not executed yet, each with the tick at which it was sent.
    pub requests: VecDeque<(Request, u8)>,
    /// Executed requests whose replies have not been read.
    pub replies: VecDeque<(Request, u8, Reply)>,
    /// The pushes that have not been read.
    pub pushes: VecDeque<Push>,
}

impl Manager {
    pub(super) fn new(number: usize, callers: u8) -> Self {
        Self {
            number,
            serial: 0,
            callers,
            waiters: 0,
            limit: 0,
            phase: Phase::Idle,
            permits: Vec::new(),
            requests: VecDeque::new(),
            replies: VecDeque::new(),
            pushes: VecDeque::new(),
        }
    }

    /// The permits whose leases are valid.
    pub(super) fn sections(&self, now: u8) -> impl Iterator<Item = &Permit> {
        self.permits.iter().filter(move |permit| now < permit.valid_until)
    }

    pub(super) fn uses(&self, token: Token) -> bool {
        self.permits.iter().any(|permit| permit.token == token)
            || matches!(self.phase, Phase::Registered { token: waiting, .. } if waiting == token)
    }

    pub(super) fn arrive(&mut self, model: &PermitsModel, now: u8, limit: u8) {
        self.callers -= 1;
        self.waiters += 1;
        self.limit = limit;

        self.settle(model, now);
    }

    pub(super) fn cancel(&mut self, model: &PermitsModel, now: u8) {
        self.waiters -= 1;
        self.settle(model, now);
    }

    pub(super) fn retry(&mut self, now: u8) {
        if let Phase::Registered { token, listed } = self.phase {
            self.request(now, token, listed);
        }
    }

    pub(super) fn renew(&mut self, now: u8) {
        let tokens = self.sections(now).map(|permit| permit.token).collect();
        self.requests.push_back((Request::Extend(tokens), now));
    }

    pub(super) fn end(&mut self, model: &PermitsModel, now: u8, position: usize, next: Succession) {
        let mut permit = self.permits.remove(position);
        match next {
            Succession::HandOver => {
                if model.breaks(BrokenRule::HandOverRestartsTheLease) {
                    permit.valid_until = now + model.expire;
                }
                self.waiters -= 1;
                self.permits.push(permit);
            }
            Succession::Pass => {
                self.release(now, vec![permit.token]);
                // No push reports this release to a manager that is not on the list.
                if matches!(self.phase, Phase::Registered { listed: false, .. }) {
                    self.retry(now);
                }
            }
            Succession::Yield => {
                self.requests.push_back((Request::Yield(permit.token), now));
                if self.phase == Phase::Idle && self.wants_more() {
                    let token = self.new_token();
                    self.phase = Phase::Registered { token, listed: false };
                }
            }
        }

        if !model.breaks(BrokenRule::NoRequestAfterRelease) {
            self.settle(model, now);
        }
    }

    pub(super) fn take_back(&mut self, model: &PermitsModel, now: u8) {
        let Phase::Requesting { mut tokens, .. } = self.phase.clone() else { return };
        if model.breaks(BrokenRule::FirstTokenIsTakenBack) {
            tokens.truncate(1);
        }
        self.release(now, tokens);

        let token = self.new_token();
        self.phase = Phase::Registered { token, listed: false };
        self.settle(model, now);
    }

    pub(super) fn notify(&mut self, now: u8) {
        let Some(push) = self.pushes.pop_front() else { return };
        let is_held = self.permits.iter().any(|permit| permit.token == push.token());

        match &mut self.phase {
            // After a yield, the timer sends the request.
            Phase::Registered { token, listed } if *token == push.token() => {
                if matches!(push, Push::Grant(_)) {
                    *listed = true;
                    self.retry(now);
                }
            }
            Phase::Requesting { tokens, notified, .. } if tokens.contains(&push.token()) => {
                *notified = Some(push.token());
            }
            _ if is_held => {}
            _ => self.release(now, vec![push.token()]),
        }
    }

    pub(super) fn read(&mut self, model: &PermitsModel, now: u8) {
        let Some((request, sent_at, reply)) = self.replies.pop_front() else { return };
        let valid_until = sent_at + model.expire;

        match (request, reply, self.phase.clone()) {
            (
                Request::Share(sent),
                Reply::Share { granted, listed: has_joined },
                Phase::Requesting { tokens, notified, listed },
            ) if sent == tokens => {
                let used = if now < valid_until { granted.min(self.waiters) } else { 0 };
                self.waiters -= used;
                for &token in &tokens[..used] {
                    self.permits.push(Permit { token, valid_until });
                }

                let listed = has_joined || listed && granted == 0;
                let next = tokens.get(granted).copied();
                self.phase = next.map_or(Phase::Idle, |token| Phase::Registered { token, listed });

                let is_granted = next.is_some() && notified == next && self.waiters > 0;
                // The waiting token leaves the list first, so that it is not granted a surplus
                // permit.
                if !is_granted {
                    self.leave_list(model, now);
                }
                if used < granted && !model.breaks(BrokenRule::SurplusIsKept) {
                    self.release(now, tokens[used..granted].to_vec());
                }

                match next {
                    Some(next) if is_granted => self.request(now, next, true),
                    _ => self.settle(model, now),
                }
            }
            (Request::Extend(tokens), Reply::Found(found), _) => {
                self.extend_leases(model, now, &tokens, &found, valid_until);
            }
            _ => {}
        }
    }

    /// Handles the reply to a renewal, in which `found` says which of the `tokens` had an entry.
    fn extend_leases(
        &mut self,
        model: &PermitsModel,
        now: u8,
        tokens: &[Token],
        found: &[bool],
        valid_until: u8,
    ) {
        let renews_all = model.breaks(BrokenRule::OneEntryRenewsAll) && found.contains(&true);

        // A renewal does not revive an expired lease.
        for permit in self.permits.iter_mut().filter(|permit| now < permit.valid_until) {
            let position = tokens.iter().position(|token| *token == permit.token);
            if renews_all || position.is_some_and(|position| found[position]) {
                permit.valid_until = permit.valid_until.max(valid_until);
            }
        }
    }

    /// Leaves the waiting list if no caller waits or the token's limit is outdated.
    fn leave_list(&mut self, model: &PermitsModel, now: u8) {
        let Phase::Registered { token, listed } = self.phase else { return };

        let is_raised =
            token.limit < self.limit && !model.breaks(BrokenRule::WaitingTokenKeepsItsLimit);
        if self.waiters == 0 || is_raised {
            self.phase = Phase::Idle;
            if listed {
                self.release(now, vec![token]);
            }
        }
    }

    /// Requests permits if callers need them.
    fn settle(&mut self, model: &PermitsModel, now: u8) {
        self.leave_list(model, now);

        if self.phase == Phase::Idle && self.wants_more() {
            let token = self.new_token();
            self.request(now, token, false);
        }
    }

    fn wants_more(&self) -> bool {
        self.waiters > 0 && self.permits.len() < usize::from(self.limit)
    }

    fn request(&mut self, now: u8, first: Token, listed: bool) {
        let room = usize::from(self.limit).saturating_sub(self.permits.len());
        let count = self.waiters.min(room);

        let mut tokens = vec![first];
        for _ in 1..count {
            tokens.push(self.new_token());
        }

        self.requests.push_back((Request::Share(tokens.clone()), now));
        self.phase = Phase::Requesting { tokens, notified: None, listed };
    }

    fn release(&mut self, now: u8, tokens: Vec<Token>) {
        self.requests.push_back((Request::Release(tokens), now));
    }

    fn new_token(&mut self) -> Token {
        self.serial += 1;
        Token { manager: self.number, serial: self.serial, limit: self.limit }
    }
}
