//! Draws a caller's next acquisition.

use std::time::Duration;

use cache_lock::OnDrop;
use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use crate::{
    key::{Group, Key, PAIRED},
    schedule::LONG_LEASE,
    store::{self, StoreEntry},
    wire::{Assignment, Kind},
};

/// The keys are split into this many shares, and each process mostly uses its own share.
const SHARES: u32 = 4;

/// One acquisition, as drawn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) kind: Kind,
    pub(super) key: Key,
    pub(super) expire: Duration,
    pub(super) timeout: Duration,
    pub(super) renew: bool,
    /// How long the lock is retained after the section.
    pub(super) retain: Duration,
    /// How long the lock is held at least.
    pub(super) hold_at_least: Duration,
    /// How long the section takes.
    pub(super) hold: Duration,
    /// When the wait or the section is cancelled.
    pub(super) cancel: Option<Duration>,
    pub(super) on_drop: OnDrop,
}

impl Plan {
    /// A section of a caller that is cancelled only when the work pauses or ends.
    fn steady(kind: Kind, key: Key, random: &mut ChaCha8Rng) -> Self {
        let ms = Duration::from_millis;
        Self {
            kind,
            key,
            expire: ms(1_500),
            timeout: ms(3_000),
            renew: true,
            retain: Duration::ZERO,
            hold_at_least: Duration::ZERO,
            hold: ms(random.random_range(100..200)),
            cancel: None,
            on_drop: OnDrop::Delay,
        }
    }

    /// A section on a key of [`Group::Relay`].
    pub(super) fn relay(number: u32, random: &mut ChaCha8Rng) -> Self {
        let plan = Self::steady(Kind::Kept, Key { group: Group::Relay, number }, random);
        Self { hold_at_least: plan.hold, hold: Duration::ZERO, ..plan }
    }

    /// A section on the key of [`Group::Wide`].
    pub(super) fn wide(waits: bool, random: &mut ChaCha8Rng) -> Self {
        let plan = Self::steady(Kind::Permit, Key { group: Group::Wide, number: 0 }, random);
        if waits { plan } else { Self { timeout: Duration::ZERO, hold: Duration::ZERO, ..plan } }
    }

    /// A section on a key of [`Group::Parked`].
    pub(super) fn behind_parked(process: u16, random: &mut ChaCha8Rng) -> Self {
        let kinds = [Kind::Guard, Kind::Unfenced, Kind::Body, Kind::Blocking];
        let kind = kinds[random.random_range(0..kinds.len())];
        let key = Key { group: Group::Parked, number: process.into() };

        // It lasts long enough to need a renewal.
        let timeout = Duration::from_millis(1_500);
        let hold = Duration::from_millis(600);
        Self { timeout, hold, ..Self::steady(kind, key, random) }
    }

    /// `slow`: the caller holds its locks for long.
    pub(super) fn draw(assignment: &Assignment, slow: bool, random: &mut ChaCha8Rng) -> Self {
        let kind = assignment.work.sections.choose(random).filter(|_| !slow);
        let is_quorum = store::named(&assignment.store).is_some_and(StoreEntry::is_quorum);

        loop {
            let plan = Self::draw_any(assignment, slow, random);
            if is_quorum && (plan.key.group == Group::Long || !plan.kind.works_on_quorum()) {
                continue;
            }

            // The few hot keys would bound the number of sections, but fleet groups span processes
            // only on a contended key.
            let is_rare = plan.key.group == Group::Hot && plan.kind != Kind::Fleet;
            let Some(kind) = kind else { return plan };
            if plan.kind == *kind && (!is_rare || random.random_bool(0.1)) {
                return plan;
            }
        }
    }

    fn draw_any(assignment: &Assignment, slow: bool, random: &mut ChaCha8Rng) -> Self {
        let key = draw_key(assignment, slow, random);
        let Key { group, number } = key;

        let ms = Duration::from_millis;
        let expire = match group {
            Group::Long => ms(LONG_LEASE),
            // The allowance for clock drift is a fraction of the lease, so it is visible with the
            // longer lease.
            Group::Slow => ms(if number == 0 { 2_000 } else { 800 }),
            _ => ms([600, 1_000, 1_500][random.random_range(0..3)]),
        };
        let timeout =
            if slow { ms(3_000) } else { ms([0, 50, 400, 2_000][random.random_range(0..4)]) };
        let renew = random.random_bool(if slow { 0.4 } else { 0.8 });

        let retain = match random.random_range(0..3) {
            0 => ms(random.random_range(1..=200)),
            _ => Duration::ZERO,
        };
        let hold_at_least = match random.random_range(0..3) {
            0 | 1 if group == Group::Many && retain.is_zero() => ms(random.random_range(1..=30)),
            _ => Duration::ZERO,
        };

        let hold = match random.random_range(0..1_000) {
            _ if group == Group::Long => ms(random.random_range(0..3)),
            // The lease is renewed several times, or runs out and another holder follows.
            _ if slow => expire.mul_f64(random.random_range(0.3..2.5)),
            0..20 => ms(random.random_range(10..100)),
            20..200 => ms(1),
            _ => Duration::ZERO,
        };

        let cancel = draw_cancel(random);
        let kind = draw_kind(group, hold_at_least, random);

        // A group has the lease of one of its calls, and reports that of another.
        let expire = if kind.is_group() && !slow { ms(1_000) } else { expire };
        let retain = if kind.is_shared() { Duration::ZERO } else { retain };
        let on_drop = draw_on_drop(group, random);
        Self { kind, key, expire, timeout, renew, retain, hold_at_least, hold, cancel, on_drop }
    }
}

fn draw_key(assignment: &Assignment, slow: bool, random: &mut ChaCha8Rng) -> Key {
    let Assignment { ref work, process, .. } = *assignment;
    let (group, keys) = match random.random_range(0..100) {
        _ if slow => (Group::Slow, work.slow),
        0..40 => (Group::Hot, work.hot),
        40..50 => (Group::Pair, PAIRED),
        50..75 => (Group::Many, work.many),
        75..88 => (Group::Long, work.long),
        _ => (Group::Flight, work.flights),
    };

    let mut number = random.random_range(0..keys.max(1));
    if group == Group::Many && random.random() {
        // A process comes back to some keys more often than others do, and retains them.
        number = (number / SHARES * SHARES + u32::from(process) % SHARES).min(keys.max(1) - 1);
    }
    Key { group, number }
}

fn draw_cancel(random: &mut ChaCha8Rng) -> Option<Duration> {
    // Half of the cancellations come in the first millisecond, when the request is often in
    // flight.
    let latest = if random.random() { 300 } else { 20_000 };
    if !random.random_bool(0.1) {
        return None;
    }

    Some(Duration::from_micros(random.random_range(0..latest)))
}

fn draw_on_drop(group: Group, random: &mut ChaCha8Rng) -> OnDrop {
    // With more delays, a hot key would be paused for most of the run.
    let delays = random.random_bool(if group == Group::Hot { 0.2 } else { 0.7 });
    if delays { OnDrop::Delay } else { OnDrop::Cancel }
}

fn draw_kind(group: Group, hold_at_least: Duration, random: &mut ChaCha8Rng) -> Kind {
    let kind = match (group, random.random_range(0..100)) {
        (Group::Flight, _) => Kind::Flight,
        (Group::Pair, _) => Kind::Set,
        _ if !hold_at_least.is_zero() => Kind::Kept,
        (Group::Hot | Group::Many, 0..17) => Kind::Adopted,
        // The record of an abandoned ticket would still be there at the end of the run.
        (Group::Long, 0..34) => Kind::Adopted,
        (Group::Hot | Group::Many, 17..34) => Kind::Leader,
        (_, 34..51) => Kind::Blocking,
        (_, 51..66) => Kind::Unfenced,
        (_, 66..84) => Kind::Body,
        _ => Kind::Guard,
    };

    match (kind, random.random_range(0..10)) {
        (Kind::Flight | Kind::Set | Kind::Kept, _) => kind,
        (_, 4) if group != Group::Long => Kind::Fleet,
        (_, 4..) => kind,
        (_, 0) if random.random() => Kind::Escaped,
        (_, 0) => Kind::Reentrant,
        (_, 1) => Kind::Permit,
        (_, 2) if group != Group::Long && random.random() => Kind::Combined,
        _ => Kind::Read,
    }
}
