//! The server's scripts, each of which executes one request atomically.
//!
//! Like its Lua counterpart, each script depends only on the server's records and subscriptions. It
//! produces a reply and a list of published pushes.

use crate::{
    config::{Broken, Config},
    message::{Block, Push, Reply, Request, Token},
    state::{Claim, Ghost, Inbox, Record, Server},
};

/// A request being executed.
pub(crate) struct Execution<'a> {
    pub(crate) config: &'a Config,
    pub(crate) server: &'a mut Server,
    pub(crate) ghost: &'a mut Ghost,
    /// The subscriptions, by manager.
    pub(crate) inboxes: &'a [Inbox],
    pub(crate) published: Vec<Push>,
}

impl Execution<'_> {
    pub(crate) fn run(&mut self, request: Request) -> Reply {
        let reply = self.execute(request);
        self.server.next_is_oldest = false;
        reply
    }

    fn execute(&mut self, request: Request) -> Reply {
        match request {
            Request::Set { token, expire, block } => self.set_if_free(token, expire, block),
            Request::Acquire { token, expire, block, wait } => {
                self.acquire(token, expire, block, wait)
            }
            Request::Pass { token, new, wait, yields: true, .. } if self.is_held_by(token) => {
                self.leave_it_free();
                if wait {
                    self.wait(new);
                }
                Reply::Free
            }
            Request::Pass { token, new, expire, block, wait, .. } => {
                self.pass(token, new, expire, block, wait)
            }
            Request::Extend { token, expire } => self.extend(token, expire),
            Request::Release { token, yields } => self.release(token, yields),
            Request::Keep { token } => self.keep(token),
            Request::Forget { token } => self.release(token, false),
        }
    }

    /// Does not read the waiting list, so the record is unmarked even if the list has members.
    fn set_if_free(&mut self, token: Token, ttl: u8, block: u16) -> Reply {
        if self.server.lock.is_some() {
            return Reply::Taken;
        }

        self.set(token, ttl);
        let block = if block > 0 { Some(self.reserve(block)) } else { None };
        Reply::Acquired { block, epoch: self.server.epoch, others: false }
    }

    fn acquire(&mut self, token: Token, expire: u8, block: u16, wait: bool) -> Reply {
        match self.server.lock {
            None => self.take(token, expire, block),
            // No section runs under the token, so the lease may get shorter.
            Some(record) if record.token == token => {
                self.server.lock = Some(Record { ttl: expire, claim: Claim::Requested, ..record });
                self.acquired(token, block)
            }
            // A foreign holder never grants the lock, so joining the waiting list would not help.
            Some(record) if !wait || record.token == Token::FOREIGN => {
                Reply::Busy { ttl: record.ttl }
            }
            Some(record) => {
                self.wait(token);
                self.publish(Push::Demand(record.token));
                Reply::Busy { ttl: record.ttl }
            }
        }
    }

    fn release(&mut self, token: Token, yields: bool) -> Reply {
        if self.is_held_by(token) {
            if self.is_marked() {
                self.hand_off(yields);
            } else {
                self.server.lock = None;
            }
            return Reply::Done;
        }

        if self.config.breaks(Broken::DeleteWithoutCompare) {
            self.server.lock = None;
        }
        self.leave(token);

        // The token may have been notified of a yield, so the next one must get that turn.
        if self.server.lock.is_none() && !self.config.breaks(Broken::ForgetLeavesFree) {
            self.hand_off(yields);
        }
        Reply::Lost
    }

    /// No manager owns the record of a kept lock, so no manager can release or demand it.
    /// A retry succeeds, so that the manager does not take a lost reply for a lost lock.
    fn keep(&mut self, token: Token) -> Reply {
        if self.server.lock.is_some_and(|record| record.kept_for == Some(token)) {
            return Reply::Done;
        }
        if !self.is_held_by(token) {
            self.leave(token);
            return Reply::Lost;
        }

        let keeps_token = self.config.breaks(Broken::KeptUnderOldToken);
        self.server.lock = Some(Record {
            token: if keeps_token { token } else { Token::FOREIGN },
            ttl: self.config.times.keep,
            claim: Claim::Requested,
            marked: false,
            kept_for: Some(token),
        });
        Reply::Done
    }

    fn hand_off(&mut self, yields: bool) {
        if yields {
            self.leave_it_free();
        } else {
            self.grant_next();
        }
    }

    fn pass(&mut self, token: Token, new: Token, expire: u8, block: u16, wait: bool) -> Reply {
        if !self.is_held_by(token) {
            self.leave(token);
            return self.acquire(new, expire, block, wait);
        }

        if !self.is_marked() || self.server.waiting.is_empty() {
            return self.take(new, expire, block);
        }
        if wait && self.server.next_is_oldest && !self.server.first_is_unclaimed {
            let reply = self.take(new, expire, block);
            if self.config.breaks(Broken::FairPassWithoutMark) {
                self.set(new, expire);
            }
            return reply;
        }

        self.grant_next();
        if self.server.lock.is_none() && self.config.push {
            return self.take(new, expire, block);
        }

        if wait {
            self.wait(new);
        }
        match self.server.lock {
            Some(record) => Reply::Busy { ttl: record.ttl },
            None => Reply::Free,
        }
    }

    fn extend(&mut self, token: Token, expire: u8) -> Reply {
        if !self.is_held_by(token) {
            return Reply::Lost;
        }

        self.raise(expire);
        Reply::Kept
    }

    fn is_held_by(&self, token: Token) -> bool {
        let unknown = self.config.breaks(Broken::MarkedTokenUnknown);
        self.server.lock.is_some_and(|record| record.token == token && !(unknown && record.marked))
    }

    /// Whether the waiting list may have members. A release of an unmarked record does not read the
    /// list.
    fn is_marked(&self) -> bool {
        self.server.lock.is_some_and(|record| record.marked)
    }

    /// Marks the record if the waiting list has a member.
    fn mark(&mut self) {
        if let Some(record) = &mut self.server.lock {
            record.marked |= !self.server.waiting.is_empty();
        }
    }

    fn set(&mut self, token: Token, ttl: u8) {
        self.server.lock =
            Some(Record { token, ttl, claim: Claim::Requested, marked: false, kept_for: None });
    }

    fn take(&mut self, token: Token, ttl: u8, block: u16) -> Reply {
        self.set(token, ttl);
        self.acquired(token, block)
    }

    /// Never lowers the expiry, because the sender may rely on a longer lease that it requested
    /// earlier.
    fn raise(&mut self, expire: u8) {
        let lowers = self.config.breaks(Broken::LoweredLease);
        if let Some(record) = &mut self.server.lock {
            record.ttl = if lowers { expire } else { record.ttl.max(expire) };
            record.claim = Claim::Requested;
        }
    }

    fn acquired(&mut self, token: Token, block: u16) -> Reply {
        if !self.config.breaks(Broken::GrantStaysInList) {
            self.leave(token);
        }
        if !self.is_marked() {
            self.reset_if_unclaimed();
        }
        self.mark();

        let block = if block > 0 { Some(self.reserve(block)) } else { None };
        let others = self.config.retains > 0 && !self.server.waiting.is_empty();
        Reply::Acquired { block, epoch: self.server.epoch, others }
    }

    /// Reserves fencing tokens backwards from the server's time, which has advanced since the last
    /// reservation.
    fn reserve(&mut self, block: u16) -> Block {
        let server = &mut *self.server;
        server.time += self.config.pace;

        let next = server.fence.map_or(0, |last| last + 1);
        let anchor = next.max(server.time);
        let Block { low, high } = if self.config.breaks(Broken::ForwardBlocks) {
            Block { low: anchor, high: anchor + block - 1 }
        } else if server.fence.is_none() && !self.config.breaks(Broken::BackwardBlockWithoutFence) {
            Block { low: anchor, high: anchor }
        } else {
            let low = next.max((anchor + 1).saturating_sub(block));
            Block { low, high: anchor }
        };
        server.fence = Some(high);

        self.ghost.reserved_again |= low <= self.ghost.top;
        self.ghost.ahead |= high > server.time;
        self.ghost.top = self.ghost.top.max(high);
        Block { low, high }
    }

    /// Adds the token to the waiting list. An existing member keeps its position unless the request
    /// is fair, or the member has missed its grant.
    fn wait(&mut self, token: Token) {
        if self.config.fair || self.unclaimed() == Some(token) {
            self.leave(token);
        }

        if self.server.next_is_oldest {
            let position = usize::from(self.server.first_is_unclaimed);
            self.server.waiting.insert(position, token);
        } else if !self.server.waiting.contains(&token) {
            self.server.waiting.push(token);
        }
        self.server.waiting_ttl = self.server.waiting_ttl.max(self.config.times.wait);

        if !self.config.breaks(Broken::JoinWithoutMark) {
            self.mark();
        }
    }

    fn unclaimed(&self) -> Option<Token> {
        self.server.waiting.first().copied().filter(|_| self.server.first_is_unclaimed)
    }

    /// A member that has lost its grant without claiming it is silent, and others may be too.
    fn reset_if_unclaimed(&mut self) {
        if !self.server.first_is_unclaimed {
            return;
        }

        for token in self.server.waiting.clone() {
            self.publish(Push::Yielded(token));
        }
        self.server.clear_list();
    }

    /// Deletes the record before a grant or a yield. It may be a grant that is being given back.
    fn free(&mut self) {
        if let Some(record) = self.server.lock.take()
            && self.unclaimed() == Some(record.token)
        {
            self.leave(record.token);
        }
        self.reset_if_unclaimed();
    }

    fn leave(&mut self, token: Token) {
        if self.unclaimed() == Some(token) {
            self.server.first_is_unclaimed = false;
        }

        self.server.waiting.retain(|&waiting| waiting != token);
        if self.server.waiting.is_empty() {
            self.server.waiting_ttl = 0;
        }
    }

    /// Grants the lock to the first member that is subscribed. Without pushes, the script cannot
    /// detect dead members, so it leaves the list unchanged.
    fn grant_next(&mut self) {
        self.free();
        if !self.config.push {
            return;
        }

        while let Some(&token) = self.server.waiting.first() {
            if !self.config.breaks(Broken::GrantStaysInList) {
                self.leave(token);
            }

            if let Some(claim) = self.publish(Push::Grant(token)) {
                let ttl = self.config.times.claim.min(self.config.times.expire);
                let marked = !self.server.waiting.is_empty();
                self.server.lock = Some(Record { token, ttl, claim, marked, kept_for: None });

                if marked && !self.config.breaks(Broken::GrantStaysInList) {
                    self.server.waiting.insert(0, token);
                    self.server.first_is_unclaimed = true;
                }
                return;
            }

            self.leave(token);
        }
    }

    /// Leaves the lock free for clients outside the waiting list. The first member is notified, and
    /// keeps its position.
    fn leave_it_free(&mut self) {
        self.free();
        if !self.config.push || self.config.breaks(Broken::NoneToldOfYield) {
            return;
        }

        while let Some(&token) = self.server.waiting.first() {
            if self.publish(Push::Yielded(token)).is_some() {
                return;
            }
            self.leave(token);
        }
    }

    /// Returns `None` if the push has no subscriber, and `Claim::Excused` if its subscriber has
    /// disconnected without the server noticing.
    fn publish(&mut self, push: Push) -> Option<Claim> {
        if !self.config.push {
            return None;
        }

        match self.inboxes[usize::from(push.token().manager)] {
            Inbox::Gone => None,
            Inbox::Stale => Some(Claim::Excused),
            Inbox::Live => {
                self.published.push(push);
                Some(Claim::Granted)
            }
        }
    }
}
