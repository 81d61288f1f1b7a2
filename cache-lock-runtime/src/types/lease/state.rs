//! The state of a lease and its deadline, and their transitions.
//!
//! ```text
//! Held --release-------> Released
//!  | +---lose or expire-> Lost(reason)
//!  +-----a shutdown----> ShuttingDown --release, lose or expire--> Lost(ShutDown)
//!  +-----`max_hold`----> Overdue -------release, lose or expire--> Lost(MaxHold)
//! ```
//!
//! The holder, the renewer, other callers and a shutdown use a lease from different threads, and
//! any of them may stall between two steps. So the state and the deadline are one atomic value, and
//! two rules hold:
//!
//! - Exactly one thread ends the lease.
//! - A thread that finds the deadline passed [records the loss](AtomicState::at) before it can act
//!   on it, and an ended lease is never [extended](AtomicState::extend). So a renewal that has
//!   stalled cannot revive a lease whose lock has gone to the next caller.
//!
//! `loom_tests.rs` checks these races.

use super::{
    Instant, LostReason,
    atomic::{AtomicU64, Ordering},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Held,
    /// The manager shuts down. The holder sees the lease as lost, but the lock is held and renewed
    /// until the holder lets go.
    ShuttingDown,
    /// The same after `max_hold`, for at most the lock delay.
    Overdue,
    Lost(LostReason),
    Released,
}

impl State {
    /// Whether the lock is still ours, provided that the deadline has not passed.
    pub(crate) fn is_active(self) -> bool {
        matches!(self, Self::Held | Self::ShuttingDown | Self::Overdue)
    }

    /// The loss that the holder sees.
    pub(crate) fn lost_reason(self) -> Option<LostReason> {
        match self {
            Self::Held | Self::Released => None,
            Self::ShuttingDown => Some(LostReason::ShutDown),
            Self::Overdue => Some(LostReason::MaxHold),
            Self::Lost(reason) => Some(reason),
        }
    }
}

/// A state is stored as its index. A lease is lost for no other reason than these.
const STATES: [State; 8] = [
    State::Held,
    State::ShuttingDown,
    State::Overdue,
    State::Released,
    State::Lost(LostReason::Expired),
    State::Lost(LostReason::Gone),
    State::Lost(LostReason::MaxHold),
    State::Lost(LostReason::ShutDown),
];

/// The bits of that index.
const STATE: u64 = 0b0111;

/// Set while a body runs that cannot be stopped. It shares the state's value, so either a body sees
/// the shutdown, or the shutdown sees the body.
const BUSY: u64 = 0b1000;

/// The bits from here on count the nanoseconds by which the first deadline has been extended. They
/// last for 36 years.
const EXTENSION_SHIFT: u32 = 4;

#[derive(Debug)]
pub(crate) struct AtomicState {
    first_deadline: Instant,
    bits: AtomicU64,
}

/// Marks a lease as busy until it is dropped.
pub(crate) struct Busy<'a>(&'a AtomicState);

/// The deadline.
impl AtomicState {
    pub(crate) fn new(deadline: Instant) -> Self {
        Self { first_deadline: deadline, bits: AtomicU64::new(encode(State::Held)) }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline_in(self.load())
    }

    /// The state at `now`, which must be a time that the clock has shown. If the deadline has
    /// passed, this ends the lease for `reason`, and then calls `on_expiry`.
    #[inline]
    pub(crate) fn at(
        &self,
        now: Instant,
        reason: impl Fn() -> LostReason,
        on_expiry: impl FnOnce(),
    ) -> State {
        let bits = self.load();
        if now < self.deadline_in(bits) {
            return decode(bits);
        }

        self.expire(now, reason, on_expiry)
    }

    /// Checks the deadline again, since a renewal may have moved it meanwhile.
    #[cold]
    fn expire(
        &self,
        now: Instant,
        reason: impl Fn() -> LostReason,
        on_expiry: impl FnOnce(),
    ) -> State {
        let expired = self.update(|bits| {
            if now < self.deadline_in(bits) {
                return None;
            }
            ended(bits, State::Lost(reason()))
        });

        match expired {
            Ok(_) => {
                on_expiry();
                self.get()
            }
            Err(unchanged) => decode(unchanged),
        }
    }

    /// Moves the deadline to `until`, unless it is later already. Returns false if the lease has
    /// ended.
    pub(crate) fn extend(&self, until: Instant) -> bool {
        let nanoseconds = until.as_nanos().saturating_sub(self.first_deadline.as_nanos());
        let extension = nanoseconds.min(u64::MAX >> EXTENSION_SHIFT) << EXTENSION_SHIFT;

        let extended = |bits: u64| bits.max(extension | (bits & (STATE | BUSY)));
        self.update(|bits| decode(bits).is_active().then(|| extended(bits))).is_ok()
    }

    fn deadline_in(&self, bits: u64) -> Instant {
        Instant::from_nanos(self.first_deadline.as_nanos().saturating_add(bits >> EXTENSION_SHIFT))
    }
}

/// The state.
impl AtomicState {
    /// The state as it was last recorded. The deadline may have passed since.
    pub(crate) fn get(&self) -> State {
        decode(self.load())
    }

    /// Returns false if the lease had already ended, or had expired by `now`.
    pub(crate) fn release(&self, now: Instant) -> bool {
        let released = self.update(|bits| ended(bits, State::Released));
        released.is_ok_and(|before| now < self.deadline_in(before))
    }

    /// Returns false if the lease had already ended.
    pub(crate) fn lose(&self, reason: LostReason) -> bool {
        self.update(|bits| ended(bits, State::Lost(reason))).is_ok()
    }

    /// Enters an active state in which the holder sees a loss. Returns false unless the lease was held.
    pub(crate) fn notify(&self, state: State) -> bool {
        let is_held = |bits| decode(bits) == State::Held;
        self.update(|bits| is_held(bits).then(|| with_state(bits, state))).is_ok()
    }

    /// A body must call this before it checks the state.
    pub(crate) fn busy(&self) -> Busy<'_> {
        self.mark_busy();
        Busy(self)
    }

    /// Returns false if the lease was busy already.
    pub(crate) fn mark_busy(&self) -> bool {
        self.bits.fetch_or(BUSY, Ordering::SeqCst) & BUSY == 0
    }

    pub(crate) fn mark_idle(&self) {
        self.bits.fetch_and(!BUSY, Ordering::Release);
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.load() & BUSY != 0
    }

    fn load(&self) -> u64 {
        self.bits.load(Ordering::SeqCst)
    }

    /// Returns the previous bits, as an error if `next` has left them unchanged.
    fn update(&self, next: impl FnMut(u64) -> Option<u64>) -> Result<u64, u64> {
        self.bits.try_update(Ordering::SeqCst, Ordering::SeqCst, next)
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.mark_idle();
    }
}

/// Returns `None` if the lease has already ended.
fn ended(bits: u64, end: State) -> Option<u64> {
    match decode(bits) {
        State::Held => Some(with_state(bits, end)),
        // The holder has already seen this reason.
        State::ShuttingDown => Some(with_state(bits, State::Lost(LostReason::ShutDown))),
        State::Overdue => Some(with_state(bits, State::Lost(LostReason::MaxHold))),
        State::Lost(_) | State::Released => None,
    }
}

fn with_state(bits: u64, state: State) -> u64 {
    (bits & !STATE) | encode(state)
}

fn encode(state: State) -> u64 {
    STATES.iter().position(|known| *known == state).expect("no other reason ends a lease") as u64
}

fn decode(bits: u64) -> State {
    STATES[(bits & STATE) as usize]
}
