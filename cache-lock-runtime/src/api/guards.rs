//! The locks under which a body runs: one guard of any kind, or a set.

use std::sync::Arc;

use super::{
    guard::{LockGuard, UnfencedGuard},
    section::Section,
};
use crate::types::lease::Lease;

/// The locks that a body runs under. They have the same settings, and only a single lock can be
/// reentrant.
pub trait Guards {
    /// Returns the lock at this position, or `None` after the last one.
    fn lock_at(&self, position: usize) -> Option<&UnfencedGuard>;

    /// Prepares the locks for a body that may outlive its caller.
    fn detach(&mut self) {}
}

impl Guards for UnfencedGuard {
    fn lock_at(&self, position: usize) -> Option<&UnfencedGuard> {
        (position == 0).then_some(self)
    }

    fn detach(&mut self) {
        self.section.detach();
    }
}

impl Guards for LockGuard {
    fn lock_at(&self, position: usize) -> Option<&UnfencedGuard> {
        self.guard.lock_at(position)
    }

    fn detach(&mut self) {
        self.guard.detach();
    }
}

pub(crate) fn first(guards: &impl Guards) -> &UnfencedGuard {
    guards.lock_at(0).expect("a set has at least one lock")
}

pub(crate) fn sections(guards: &impl Guards) -> impl Iterator<Item = &Section> {
    (0..).map_while(|position| guards.lock_at(position)).map(|guard| &guard.section)
}

/// Notes that the caller has left during its body, whether that body is dropped or finishes.
pub(crate) fn note_departure(guards: &impl Guards) {
    // A set has waited until its last lock.
    let waits = (0..).map_while(|position| guards.lock_at(position)).map(UnfencedGuard::waited);
    let waited = waits.max().unwrap_or_default();

    for section in sections(guards) {
        section.note_departure(waited);
    }
}

pub(crate) fn leases(guards: &impl Guards) -> impl Iterator<Item = &Arc<Lease>> {
    sections(guards).map(Section::lease)
}
