//! Delivers pushes from the inbox to the machine.

use std::sync::Arc;

use super::KeyQueues;
use crate::{
    protocol::{machine::Machine, messages::Push},
    types::owner::OwnerToken,
    util::clock::Instant,
};

impl KeyQueues {
    pub(crate) fn pushed(self: &Arc<Self>, push: Push) {
        let (key, token, event): (_, _, fn(&mut Machine<'_>, OwnerToken)) = match push {
            Push::Grant { key, token } => (key, token, |machine, token| machine.on_grant(token)),
            Push::Demand { key, token } => (key, token, |machine, token| machine.on_demand(token)),
            Push::Yielded { key, token } => (key, token, |machine, token| machine.on_yield(token)),
            Push::Revoked { key, token } => (key, token, |machine, token| machine.on_revoke(token)),
            Push::Recorded { .. } | Push::Done { .. } => return,
            Push::Missed => {
                for entry in self.keys.all() {
                    self.apply(&entry, |machine| machine.on_missed_pushes());
                }
                return;
            }
        };

        // A cloned machine may share the channel, so the token may be another manager's.
        if let Some(token) = self.tokens.read(&token) {
            self.apply_to_key(&key, token.lane(), Instant::now(), |_, machine| {
                event(machine, token)
            });
        }
    }
}
