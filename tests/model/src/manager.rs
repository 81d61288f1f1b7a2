//! How a manager handles each event for one key.
//!
//! The handlers only change the manager's state and send requests on its connection.

use crate::{
    config::{Broken, Config, Times},
    message::{Push, Reply, Request, Token},
    state::{Flight, Health, Inbox, Lease, Manager, Phase},
};

/// A critical section that began, and its fencing token.
#[derive(Clone, Copy)]
pub(crate) struct Section {
    pub(crate) fencing_token: Option<u16>,
    pub(crate) needs_fencing_token: bool,
    pub(crate) epoch: u8,
}

/// A manager, with the configuration and index that its event handlers need.
pub(crate) struct ManagerState<'a> {
    pub(crate) config: &'a Config,
    pub(crate) id: u8,
    pub(crate) manager: &'a mut Manager,
}

impl ManagerState<'_> {
    pub(crate) fn arrive(&mut self) -> Option<Section> {
        self.manager.to_come -= 1;
        self.manager.queue += 1;

        match self.manager.phase {
            Phase::Idle => self.acquire_first(),
            // The manager has yielded, so other managers get their chance first.
            Phase::Releasing { yields: true, .. } | Phase::Yielded { timer: 1.. } => {
                let token = self.new_token();
                self.register(token, 0);
            }
            Phase::Keeping { token } if self.config.breaks(Broken::PassWhileKeeping) => {
                self.pass(token, false);
            }
            // The pass has the same result whether it is executed before or after the release.
            Phase::Releasing { token, .. } => self.pass(token, false),
            Phase::Yielded { .. } => self.acquire_first(),
            Phase::Retaining { lease, .. } => return self.reuse(lease),
            _ => {}
        }

        None
    }

    /// Runs the waiter under the retained lease if that lease suits it, and otherwise sends a pass.
    fn reuse(&mut self, mut lease: Lease) -> Option<Section> {
        if self.config.breaks(Broken::RetainedAnew) {
            lease.validity = self.config.validity(self.expire());
        }

        let needs_fencing_token = self.manager.leader_needs_fencing_token(self.config);
        if lease.validity == 0 || needs_fencing_token && !lease.has_fencing_token() {
            self.pass(lease.token, false);
            return None;
        }

        lease.overtaken = false;
        self.begin(lease)
    }

    /// Cancels a waiter. If it was the first in the queue, the next waiter inherits its token. If
    /// it was the only one, the manager waits for the reply to any pending request, because the
    /// reply shows what to undo.
    pub(crate) fn cancel(&mut self) {
        self.manager.queue -= 1;

        let connected = self.manager.connected;
        match self.manager.phase {
            _ if self.manager.queue > 0 => {}
            Phase::Registered { token, .. } => self.forget(token),
            Phase::Requesting { token, .. } | Phase::Passing { old: token, .. } if !connected => {
                self.forget(token);
            }
            _ => {}
        }
    }

    /// The section ends, and the next local waiter runs under the same lease.
    pub(crate) fn hand_over(&mut self) -> Option<Section> {
        let Phase::Holding(mut lease) = self.manager.phase else { return None };
        // The flag concerned the section that has just ended, so the next section starts without
        // it.
        lease.overtaken = false;
        self.begin(lease)
    }

    /// The section ends, and so does the lease.
    pub(crate) fn end_section(&mut self) {
        let Phase::Holding(Lease { token, keeps, .. }) = self.manager.phase else { return };
        if keeps {
            self.manager.others = false;
            self.manager.phase = Phase::Keeping { token };
            self.send(Request::Keep { token });
        } else {
            self.hand_off(token, false);
        }
    }

    /// Ends the section and leaves the lock free, so that clients outside the waiting list can take
    /// it.
    pub(crate) fn yield_lock(&mut self) {
        let Phase::Holding(Lease { token, .. }) = self.manager.phase else { return };
        self.hand_off(token, true);
    }

    /// Ends the section and retains the lease, so that the next waiter needs no request.
    pub(crate) fn retain(&mut self) {
        let Phase::Holding(lease) = self.manager.phase else { return };
        let timer = self.config.times.retain.min(lease.validity);
        self.manager.phase = Phase::Retaining { lease, timer };
    }

    fn hand_off(&mut self, token: Token, yields: bool) {
        if self.manager.queue == 0 {
            self.release(token, yields);
        } else {
            self.pass(token, yields);
        }
    }

    pub(crate) fn renew(&mut self) {
        if let Phase::Holding(Lease { token, .. }) = self.manager.phase {
            self.send(Request::Extend { token, expire: self.expire() });
        }
    }

    /// Handles a lease that has expired, or whose loss a reply has reported.
    pub(crate) fn lose(&mut self) {
        let Phase::Holding(Lease { token, .. }) = self.manager.phase else { return };

        if self.manager.queue == 0 {
            self.send(Request::Forget { token });
            self.manager.phase = Phase::Idle;
        } else {
            self.pass(token, false);
        }
    }

    pub(crate) fn timer(&mut self) {
        match self.manager.phase {
            Phase::Registered { token, .. } => self.acquire(token),
            Phase::Yielded { .. } => self.manager.phase = Phase::Idle,
            Phase::Retaining { lease, .. } => self.release(lease.token, false),
            _ => {}
        }
    }

    pub(crate) fn on_push(&mut self, push: Push) -> Option<Section> {
        let token = push.token();
        if !self.wants(push) {
            if !self.config.breaks(Broken::NoForgetOfGrant) {
                self.send(Request::Forget { token });
            }
            return None;
        }

        if matches!(push, Push::Demand(_)) {
            self.on_demand(token);
            return None;
        }

        match &mut self.manager.phase {
            Phase::Registered { timer, .. } if matches!(push, Push::Yielded(_)) => {
                *timer = timer.map(|left| left.min(1));
                None
            }
            Phase::Registered { .. } if self.config.breaks(Broken::ValidityFromPush) => {
                self.request(token);
                let validity = self.config.times.claim;
                self.begin(Lease::new(token, validity, None, 0))
            }
            Phase::Registered { .. } => {
                self.acquire(token);
                None
            }
            // The pending reply may be older than the grant.
            Phase::Requesting { granted, .. } => {
                *granted = !self.config.breaks(Broken::GrantIgnoredWhileAsking);
                None
            }
            Phase::Passing { new, granted, .. } if *new == token => {
                *granted = !self.config.breaks(Broken::GrantIgnoredWhileAsking);
                None
            }
            _ => None,
        }
    }

    /// Whether the push names a token that the manager still uses.
    fn wants(&self, push: Push) -> bool {
        let token = push.token();

        match self.manager.phase {
            Phase::Idle | Phase::Yielded { .. } => false,
            Phase::Requesting { token: ours, .. } | Phase::Registered { token: ours, .. } => {
                ours == token
            }
            Phase::Holding(Lease { token: ours, .. })
            | Phase::Retaining { lease: Lease { token: ours, .. }, .. }
            | Phase::Releasing { token: ours, .. }
            | Phase::Keeping { token: ours } => ours == token,
            // The old token is about to be retired, so its grant is released.
            Phase::Passing { old, new, .. } => {
                new == token || (old == token && matches!(push, Push::Demand(_)))
            }
        }
    }

    /// Handles a demand. The real manager also limits its cohort, but in the model a cohort may
    /// already end after any section.
    fn on_demand(&mut self, token: Token) {
        match self.manager.phase {
            Phase::Retaining { .. } if self.config.breaks(Broken::DemandIgnored) => {}
            Phase::Retaining { .. } => self.release(token, false),
            Phase::Requesting { .. } | Phase::Passing { .. } | Phase::Holding(_) => {
                self.manager.others = self.config.retains > 0;
            }
            _ => {}
        }
    }

    pub(crate) fn on_reply(&mut self, flight: Flight) -> Option<Section> {
        let (token, expire) = match flight.request {
            Request::Set { token, expire, .. }
            | Request::Acquire { token, expire, .. }
            | Request::Extend { token, expire } => (token, expire),
            Request::Pass { new, expire, .. } => (new, expire),
            Request::Release { token, .. } => {
                self.released(token);
                return None;
            }
            Request::Keep { token } => {
                if self.manager.phase == (Phase::Keeping { token }) {
                    self.kept();
                }
                return None;
            }
            Request::Forget { .. } => return None,
        };

        let validity = if self.config.breaks(Broken::ValidityFromReply) {
            self.config.validity(expire)
        } else {
            flight.validity
        };
        let reply = flight.reply?;

        match self.manager.phase {
            Phase::Holding(lease) if lease.token == token => {
                self.on_reply_while_holding(lease, reply, validity);
                None
            }
            Phase::Requesting { token: ours, granted, .. }
            | Phase::Passing { new: ours, granted, .. }
                if ours == token =>
            {
                self.on_reply_while_requesting(token, granted, reply, validity)
            }
            Phase::Retaining { lease, .. } if lease.token == token && reply == Reply::Lost => {
                self.manager.phase = Phase::Idle;
                None
            }
            _ => None,
        }
    }

    /// Only extensions can be in flight under a held token. Replies to other requests arrive here
    /// only if a rule is broken.
    fn on_reply_while_holding(&mut self, mut lease: Lease, reply: Reply, validity: u8) {
        match reply {
            Reply::Busy { .. } | Reply::Taken | Reply::Free | Reply::Lost => return self.lose(),
            // An expired lease stays expired.
            _ if lease.validity == 0 && !self.config.breaks(Broken::Revival) => return,
            Reply::Acquired { block, epoch, .. } => {
                lease.block = block;
                lease.epoch = epoch;
            }
            Reply::Kept | Reply::Done => {}
        }

        lease.validity = lease.validity.max(validity);
        self.manager.phase = Phase::Holding(lease);
    }

    fn on_reply_while_requesting(
        &mut self,
        token: Token,
        granted: bool,
        reply: Reply,
        validity: u8,
    ) -> Option<Section> {
        match reply {
            Reply::Acquired { .. } if self.manager.queue == 0 => {
                self.release_without_waiters(token)
            }
            Reply::Acquired { .. } if validity == 0 => self.acquire(token),
            Reply::Acquired { block, epoch, others } => {
                self.manager.others |= others;
                let lease = Lease::new(token, validity, block, epoch);

                // The first waiter has changed since the request.
                if self.manager.leader_needs_fencing_token(self.config)
                    && !lease.has_fencing_token()
                    && !self.config.breaks(Broken::HandOverWithoutNumber)
                {
                    self.pass(token, false);
                    return None;
                }

                return self.begin(lease);
            }
            // A `Set` does not join the waiting list, so there is nothing to undo.
            Reply::Taken if self.manager.queue == 0 => self.manager.phase = Phase::Idle,
            Reply::Taken if self.config.sets => self.acquire(token),
            // The token of a plain `SET` records that it has not waited.
            Reply::Taken => {
                let token = self.new_token();
                self.acquire(token);
            }
            Reply::Busy { .. } | Reply::Free if self.manager.queue == 0 => self.forget(token),
            Reply::Busy { .. } | Reply::Free if granted => self.acquire(token),
            Reply::Busy { ttl } => self.register(token, ttl),
            Reply::Free => self.register(token, 0),
            Reply::Kept | Reply::Lost | Reply::Done => {}
        }

        None
    }

    /// Handles the end of the connection. Its requests get no reply but may still reach the server
    /// at any time, so their tokens cannot be used for another acquisition.
    pub(crate) fn disconnect(&mut self) {
        self.manager.connected = false;
        self.manager.stalled = false;

        for flight in std::mem::take(&mut self.manager.flights) {
            if flight.request.takes_back().is_some() {
                self.send(flight.request);
            }
        }

        match self.manager.phase {
            Phase::Requesting { .. } | Phase::Passing { .. }
                if self.config.breaks(Broken::AskAgainAfterCut) => {}
            Phase::Requesting { token, .. } => self.give_up(&[token]),
            Phase::Passing { old, .. } if self.config.breaks(Broken::ForgetOldOnlyInPass) => {
                self.give_up(&[old]);
            }
            Phase::Passing { old, new, .. } => self.give_up(&[old, new]),
            Phase::Releasing { .. } => self.manager.phase = Phase::Idle,
            // Without a connection, no demand can arrive to end the retention.
            Phase::Retaining { lease, .. } => self.release(lease.token, false),
            // A demand may be lost.
            Phase::Holding(_) => self.manager.others = self.config.retains > 0,
            Phase::Idle
            | Phase::Registered { .. }
            | Phase::Keeping { .. }
            | Phase::Yielded { .. } => {}
        }
    }

    /// The manager has a new connection, whose inbox is already subscribed.
    pub(crate) fn reconnect(&mut self) {
        self.manager.connected = true;
        self.manager.inbox = Inbox::Live;

        for request in std::mem::take(&mut self.manager.unsent) {
            if !self.config.breaks(Broken::UnansweredForgetsDropped) {
                self.send(request);
            }
        }

        if self.config.breaks(Broken::NoAskOnReconnect) {
            return;
        }

        match self.manager.phase {
            Phase::Idle
            | Phase::Keeping { .. }
            | Phase::Releasing { .. }
            | Phase::Yielded { .. }
            | Phase::Retaining { .. } => {}
            Phase::Requesting { token, plain: true, .. } => self.set(token),
            Phase::Requesting { token, .. } | Phase::Registered { token, .. } => {
                self.acquire(token)
            }
            Phase::Holding(_) => self.renew(),
            Phase::Passing { old, new, .. } => self.request_pass(old, new, false),
        }
    }

    /// Removes the tokens that late requests have written to the lock's record or the waiting list.
    pub(crate) fn forget_strays(&mut self) {
        for token in std::mem::take(&mut self.manager.strays) {
            self.send(Request::Forget { token });
        }
    }

    pub(crate) fn crash(&mut self) {
        let manager = &mut *self.manager;
        manager.health = Health::Crashed;
        manager.connected = false;
        manager.stalled = false;

        manager.phase = Phase::Idle;
        manager.queue = 0;
        manager.to_come = 0;

        manager.flights.clear();
        manager.unsent.clear();
        manager.strays.clear();
    }

    /// Retires the token, together with its pending requests.
    fn forget(&mut self, token: Token) {
        if !self.config.breaks(Broken::NoForgetOfWait) {
            self.send(Request::Forget { token });
        }
        self.manager.phase = Phase::Idle;
    }

    fn give_up(&mut self, tokens: &[Token]) {
        for &token in tokens {
            self.send(Request::Forget { token });
        }
        self.manager.phase = Phase::Idle;

        if self.manager.queue > 0 {
            let token = self.new_token();
            self.acquire(token);
        }
    }

    fn release(&mut self, token: Token, yields: bool) {
        self.manager.others = false;
        self.send(Request::Release { token, yields });

        let out = self.manager.connected;
        self.manager.phase = if out { Phase::Releasing { token, yields } } else { Phase::Idle };
    }

    /// Handles the reply to a release.
    fn released(&mut self, token: Token) {
        if let Phase::Releasing { token: ours, yields } = self.manager.phase
            && ours == token
        {
            self.manager.phase = if yields { Phase::Yielded { timer: 1 } } else { Phase::Idle };
        }
    }

    /// Handles the reply to `keep`. Local waiters retry later, as they would behind another holder.
    fn kept(&mut self) {
        if self.manager.queue == 0 {
            self.manager.phase = Phase::Idle;
        } else {
            let token = self.new_token();
            self.register(token, self.config.times.cap);
        }
    }

    fn release_without_waiters(&mut self, token: Token) {
        if self.config.breaks(Broken::NoReleaseWithoutWaiters) {
            self.manager.phase = Phase::Idle;
        } else {
            self.release(token, false);
        }
    }

    /// Releases the lock and requests it again.
    fn pass(&mut self, old: Token, yields: bool) {
        let reuse = self.config.breaks(Broken::TokenReusedInPass);
        let new = if reuse { old } else { self.new_token() };
        self.request_pass(old, new, yields);
    }

    fn begin(&mut self, mut lease: Lease) -> Option<Section> {
        let needs_fencing_token = self.manager.leader_needs_fencing_token(self.config);
        lease.keeps = self.manager.leader_keeps(self.config);
        self.manager.queue = self.manager.queue.checked_sub(1)?;

        let mut fencing_token = None;
        if needs_fencing_token
            && let Some(block) = &mut lease.block
            && block.left() > 0
        {
            fencing_token = Some(block.low);
            block.low += 1;
        }

        self.manager.phase = Phase::Holding(lease);
        Some(Section { fencing_token, needs_fencing_token, epoch: lease.epoch })
    }

    fn register(&mut self, token: Token, ttl: u8) {
        let cap =
            if self.config.breaks(Broken::NoTimerCap) { u8::MAX } else { self.config.times.cap };
        let timer = (!self.config.breaks(Broken::NoTimer)).then(|| ttl.clamp(1, cap));
        self.manager.phase = Phase::Registered { token, timer };
    }

    /// Sends the first request for a waiter that finds the manager idle. An unfenced waiter uses a
    /// plain `SET`, because the lock is probably free. A lock set uses the same request, but also
    /// reserves fencing tokens.
    fn acquire_first(&mut self) {
        let token = self.new_token();
        if self.manager.leader_needs_fencing_token(self.config) && !self.config.sets {
            self.acquire(token);
        } else {
            self.set(token);
        }
    }

    fn set(&mut self, token: Token) {
        self.manager.phase = Phase::Requesting { token, granted: false, plain: true };
        self.manager.others = false;

        let block = if self.config.sets { self.block() } else { 0 };
        self.send(Request::Set { token, expire: self.expire(), block });
    }

    fn acquire(&mut self, token: Token) {
        self.manager.phase = Phase::Requesting { token, granted: false, plain: false };
        self.manager.others = false;
        self.request(token);
    }

    fn request(&mut self, token: Token) {
        let expire = self.expire();
        let block = self.block();
        let wait = self.waits_for_pushes();
        self.send(Request::Acquire { token, expire, block, wait });
    }

    fn request_pass(&mut self, old: Token, new: Token, yields: bool) {
        self.manager.phase = Phase::Passing { old, new, granted: false };
        self.manager.others = false;

        let expire = self.expire();
        let block = self.block();
        let wait = self.waits_for_pushes();
        self.send(Request::Pass { token: old, new, expire, block, wait, yields });
    }

    /// Returns the first waiter's lease length, which the next request uses.
    fn expire(&self) -> u8 {
        let Times { expire, .. } = self.config.times;
        if self.config.mixed && self.manager.leader(self.config) % 2 == 1 {
            expire - 2
        } else {
            expire
        }
    }

    /// Returns how many fencing tokens to reserve: one for each waiter that needs one. If all
    /// callers are fenced, it is at least one, in case a waiter arrives before the reply. A manager
    /// that may retain the lease reserves a full block for later callers.
    fn block(&self) -> u16 {
        let wanted = self.manager.fencing_tokens_wanted(self.config).min(self.config.block);
        let wanted = if self.config.unfenced { wanted } else { wanted.max(1) };
        if self.config.is_retaining() && wanted > 0 { self.config.block } else { wanted }
    }

    /// A token that cannot be notified does not join the waiting list.
    fn waits_for_pushes(&self) -> bool {
        self.config.push && self.manager.inbox == Inbox::Live
    }

    fn new_token(&mut self) -> Token {
        self.manager.serial += 1;
        Token { manager: self.id, serial: self.manager.serial }
    }

    /// Sends a request. Without a connection, it queues at most one release, `keep` or forget for
    /// each token. It drops other requests, because `reconnect` recreates them from the phase.
    fn send(&mut self, request: Request) {
        if self.manager.connected {
            let validity = match request {
                Request::Release { .. } | Request::Keep { .. } | Request::Forget { .. } => 0,
                Request::Set { expire, .. }
                | Request::Acquire { expire, .. }
                | Request::Pass { expire, .. }
                | Request::Extend { expire, .. } => self.config.validity(expire),
            };
            self.manager.flights.push(Flight { request, validity, reply: None });
        } else if let Some(token) = request.takes_back() {
            let kept = |request: &Request| request.takes_back() == Some(token);
            if !self.manager.unsent.iter().any(kept) {
                self.manager.unsent.push(request);
            }
        }
    }
}
