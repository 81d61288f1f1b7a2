//! The state of a lease, and its transitions.
//!
//! ```text
//! Held --release--> Released
//!  | +---lose-----> Lost(reason)
//!  +-----drain----> Draining --release or lose--> Lost(ShutDown)
//! ```
//!
//! The holder, the renewer and a shutdown change the state from different threads. It is one atomic
//! byte, so exactly one of them ends the lease. `loom_tests.rs` checks these races.

use super::{
    LostReason,
    atomic::{AtomicU8, Ordering},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Held,
    /// The manager shuts down. The holder sees the lease as lost, but the lock is held and renewed
    /// until the holder lets go.
    Draining,
    Lost(LostReason),
    Released,
}

impl State {
    /// Whether the lock is still ours, provided that the deadline has not passed.
    pub(crate) fn is_active(self) -> bool {
        matches!(self, Self::Held | Self::Draining)
    }

    /// The loss that the holder sees.
    pub(crate) fn lost_reason(self) -> Option<LostReason> {
        match self {
            Self::Held | Self::Released => None,
            Self::Draining => Some(LostReason::ShutDown),
            Self::Lost(reason) => Some(reason),
        }
    }
}

/// A state is stored as its index. A lease is lost for no other reason than these.
const STATES: [State; 7] = [
    State::Held,
    State::Draining,
    State::Released,
    State::Lost(LostReason::Expired),
    State::Lost(LostReason::Gone),
    State::Lost(LostReason::MaxHold),
    State::Lost(LostReason::ShutDown),
];

/// Set while a body runs that cannot be stopped. It shares the state's byte, so either a body sees
/// the shutdown, or the shutdown sees the body.
const BUSY: u8 = 0x80;

#[derive(Debug)]
pub(crate) struct AtomicState(AtomicU8);

/// Marks a lease as busy until it is dropped.
pub(crate) struct Busy<'a>(&'a AtomicState);

impl AtomicState {
    pub(crate) fn new() -> Self {
        Self(AtomicU8::new(encode(State::Held)))
    }

    pub(crate) fn get(&self) -> State {
        decode(self.0.load(Ordering::SeqCst))
    }

    /// Returns false if the lease had already ended.
    pub(crate) fn release(&self) -> bool {
        self.end(State::Released)
    }

    /// Returns false if the lease had already ended.
    pub(crate) fn lose(&self, reason: LostReason) -> bool {
        self.end(State::Lost(reason))
    }

    /// Returns false unless the lease was held.
    pub(crate) fn drain(&self) -> bool {
        self.change(|state| (state == State::Held).then_some(State::Draining))
    }

    /// A body must call this before it checks the state.
    pub(crate) fn busy(&self) -> Busy<'_> {
        self.0.fetch_or(BUSY, Ordering::SeqCst);
        Busy(self)
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.0.load(Ordering::SeqCst) & BUSY != 0
    }

    fn end(&self, end: State) -> bool {
        self.change(|state| match state {
            State::Held => Some(end),
            // The holder has already seen this reason.
            State::Draining => Some(State::Lost(LostReason::ShutDown)),
            State::Lost(_) | State::Released => None,
        })
    }

    fn change(&self, next: impl Fn(State) -> Option<State>) -> bool {
        let next_bits = |bits| {
            let state = next(decode(bits))?;
            Some(encode(state) | (bits & BUSY))
        };
        self.0.fetch_update(Ordering::SeqCst, Ordering::SeqCst, next_bits).is_ok()
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_and(!BUSY, Ordering::Release);
    }
}

fn encode(state: State) -> u8 {
    STATES.iter().position(|known| *known == state).expect("no other reason ends a lease") as u8
}

fn decode(bits: u8) -> State {
    STATES[usize::from(bits & !BUSY)]
}
