//! Echoes: the waiter's runtime receives a copy of a grant or a transfer, so the lock reaches the waiter without a hop
//! between threads.
//!
//! That runtime may be blocked. So the driver receives the push as well, and gives the runtime only a head start.

use std::sync::Arc;

use super::Machine;
use crate::{
    clock::Instant,
    owner::OwnerToken,
    protocol::{
        messages::{EchoSource, RequestKind, Transfer},
        phase::{EarlyTransfer, Pending, Phase},
    },
};

impl Machine<'_> {
    /// The echo of a grant, or of a transfer. An echo that no waiter expects changes nothing:
    /// the driver's push decides. Returns true if the echo has taken effect ahead of that push.
    pub(crate) fn echoed(
        &mut self,
        source: EchoSource,
        token: OwnerToken,
        transfer: Option<Transfer>,
    ) -> bool {
        match &mut self.queue.phase {
            Phase::Registered(registered) if registered.token == token => {
                let Some(echo) = registered.echo.filter(|echo| echo.source == source) else {
                    return false;
                };
                self.take_turn(token, transfer);
                self.claim_directly(echo.head_start_end);
                echo.head_start_end.is_none()
            }
            _ => self.hold_back(Some(source), &token, transfer),
        }
    }

    /// Remembers the first grant or transfer that overtakes the response to a waiter's own request. A connection delivers
    /// both at once if its runtime is slow to wake. Only the first counts: a forged copy could follow a transfer.
    fn hold_back(
        &mut self,
        source: Option<EchoSource>,
        token: &OwnerToken,
        transfer: Option<Transfer>,
    ) -> bool {
        let pending = self.queue.phase.pending_under(token);
        let Some(pending) = pending.filter(|it| it.may_expect_echo() && !it.granted) else {
            return false;
        };
        pending.granted = true;
        pending.transfer = transfer.map(|transfer| Box::new(EarlyTransfer { source, transfer }));
        true
    }

    /// The driver has received a grant, or a transfer, whose echo has not taken effect.
    pub(crate) fn pushed(&mut self, token: OwnerToken, transfer: Option<Transfer>) {
        if !self.defer(&token, transfer) {
            self.take_turn(token, transfer);
        }
    }

    fn take_turn(&mut self, token: OwnerToken, transfer: Option<Transfer>) {
        match transfer {
            Some(Transfer { secret, numbers }) => self.transferred(token, secret, numbers),
            None => self.granted(token),
        }
    }

    /// Returns true if the push takes effect later: after the head start, if a waiter expects its echo, or after the
    /// response that it has overtaken.
    fn defer(&mut self, token: &OwnerToken, transfer: Option<Transfer>) -> bool {
        if let Phase::Registered(registered) = &mut self.queue.phase
            && registered.token == *token
            && let Some(echo) = &mut registered.echo
        {
            let end = self.env.now + self.env.head_start(registered.expire);
            registered.due = registered.due.min(*echo.head_start_end.get_or_insert(end));
            registered.kind = RequestKind::Claim;
            return true;
        }
        self.hold_back(None, token, transfer)
    }

    /// The driver has received a push whose echo seems to have taken effect. It counts as a grant while the token waits, as it
    /// may be a later push, but it releases no token. The head start of the leader's claim begins.
    pub(crate) fn follow_echo(&mut self, token: OwnerToken) {
        if let Some(pending) = self.queue.phase.pending_under(&token) {
            pending.granted = true;
            if matches!(pending.kind, RequestKind::Claim) {
                pending.head_start_end = Some(self.env.now + self.env.head_start(pending.expire));
            }
        } else if matches!(&self.queue.phase, Phase::Registered(it) if it.token == token) {
            self.granted(token);
        }
    }

    /// A second waiter depends on the next push, so the driver handles it.
    pub(super) fn expect_no_echo(&mut self) {
        if let Phase::Registered(registered) = &mut self.queue.phase
            && registered.echo.take().is_some_and(|echo| echo.head_start_end.is_some())
        {
            // The push has come already. Asking also ends the standing, before a forged copy of a transfer arrives.
            let token = registered.token.clone();
            self.ask(token, RequestKind::Claim);
        }
    }

    /// Has the leader's own future send the claim. A leader without a waker is being polled, and would overlook it.
    fn claim_directly(&mut self, head_start_end: Option<Instant>) {
        if let Phase::Asking(pending @ Pending { kind: RequestKind::Claim, .. }) =
            &mut self.queue.phase
            && let Some(leader) = self.queue.waiters.front()
            && let Some(waker) = leader.take_waker()
        {
            (pending.asker, pending.head_start_end) = (Some(Arc::clone(leader)), head_start_end);
            self.effects.asker = Some(Arc::clone(leader));
            self.effects.wake.push(waker);
        }
    }
}
