//! A request that its connection has no room for yet.

use super::Machine;
use crate::types::owner::OwnerToken;

impl Machine<'_> {
    /// The asker does not drive its request any longer. A request that was not sent is dropped if no waiter needs
    /// the answer.
    pub(super) fn let_go(&mut self) {
        let Some(pending) = self.queue.phase.pending_mut() else { return };
        if self.queue.waiters.is_empty() && pending.sent.is_none() {
            self.effects.cancel = pending.asker.take();
            if self.effects.cancel.is_some() {
                self.drop_request();
            }
        } else if let Some(take_over) = pending.take_over(self.env) {
            // A waiter that has just joined may have had it taken over already.
            self.effects.take_over = Some(take_over);
        }
    }

    /// The connection has no room for the request yet.
    pub(crate) fn delayed(&mut self, token: &OwnerToken) {
        if let Some(pending) = self.queue.phase.pending_under(token) {
            pending.sent = None;
            self.effects.postponed = true;
        }
    }

    /// A delayed request is sent.
    pub(crate) fn sent(&mut self, token: &OwnerToken) {
        let now = self.env.now;
        if let Some(pending) = self.queue.phase.pending_under(token) {
            pending.sent = Some(now);
            self.queue.lasts = self.queue.lasts.max(now + pending.expire);
        }
    }
}
