//! Echoes: the waiter's runtime receives a copy of a grant or a transfer, so the lock reaches the waiter without a hop
//! between threads.
//!
//! That runtime may be blocked. So the driver receives the push as well, and gives the runtime only a head start.

use std::sync::Arc;

use super::Machine;
use crate::{
    clock::Instant,
    fence::Numbers,
    owner::OwnerToken,
    protocol::{
        messages::{EchoSource, RequestKind},
        phase::{Pending, Phase},
    },
};

impl Machine<'_> {
    /// The echo of a grant, or of a transfer with its secret and numbers. An echo that no waiter expects changes nothing:
    /// the driver's push decides. Returns true if the echo has taken effect ahead of that push.
    pub(crate) fn echoed(
        &mut self,
        source: EchoSource,
        token: OwnerToken,
        transfer: Option<(u64, Numbers)>,
    ) -> bool {
        match &mut self.queue.phase {
            Phase::Registered(registered) if registered.token == token => {
                let Some(echo) = registered.echo.filter(|echo| echo.source == source) else {
                    return false;
                };
                match transfer {
                    Some((secret, numbers)) => self.transferred(token, secret, numbers),
                    None => self.granted(token),
                }
                self.claim_directly(echo.head_start);
                echo.head_start.is_none()
            }
            // As at the driver, an echo before the response ends the standing: a forged copy could follow it.
            Phase::Asking(pending) | Phase::Passing(pending)
                if pending.token == token && pending.may_expect_echo() && !pending.granted =>
            {
                pending.granted = true;
                true
            }
            _ => false,
        }
    }

    /// The driver has received a grant or a transfer. Returns true if a waiter expects its echo: then the driver claims
    /// the lock only after the head start.
    pub(crate) fn await_echo(&mut self, token: &OwnerToken) -> bool {
        if let Phase::Registered(registered) = &mut self.queue.phase
            && registered.token == *token
            && let Some(echo) = &mut registered.echo
        {
            let end = self.env.now + self.env.head_start(registered.expire);
            registered.due = registered.due.min(*echo.head_start.get_or_insert(end));
            registered.kind = RequestKind::Claim;
            return true;
        }
        false
    }

    /// The driver has received a push whose echo has taken effect. The head start of the leader's claim begins.
    pub(crate) fn follow_echo(&mut self, token: &OwnerToken) {
        if let Some(pending) = self.queue.phase.pending_under(token)
            && matches!(pending.kind, RequestKind::Claim)
        {
            pending.head_start = Some(self.env.now + self.env.head_start(pending.expire));
        }
    }

    /// A second waiter depends on the next push, so the driver handles it.
    pub(super) fn expect_no_echo(&mut self) {
        if let Phase::Registered(registered) = &mut self.queue.phase
            && registered.echo.take().is_some_and(|echo| echo.head_start.is_some())
        {
            // The push has come already. Asking also ends the standing, before a forged copy of a transfer arrives.
            let token = registered.token.clone();
            self.ask(token, RequestKind::Claim);
        }
    }

    /// Has the leader's own future send the claim. A leader without a waker is being polled, and would overlook it.
    fn claim_directly(&mut self, head_start: Option<Instant>) {
        if let Phase::Asking(pending @ Pending { kind: RequestKind::Claim, .. }) =
            &mut self.queue.phase
            && let Some(leader) = self.queue.waiters.front()
            && let Some(waker) = leader.take_waker()
        {
            (pending.asker, pending.head_start) = (Some(Arc::clone(leader)), head_start);
            self.effects.asker = Some(Arc::clone(leader));
            self.effects.wake.push(waker);
        }
    }
}
