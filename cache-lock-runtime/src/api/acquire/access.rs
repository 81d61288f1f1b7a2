//! What a caller requests: the kind of lock, and whether it needs a fencing token.

use crate::{
    api::{
        body,
        guards::{Guards, leases},
    },
    types::{
        error::LockError,
        kind::{Lane, LockKind, MAX_PERMITS},
        options::{OnLost, Settings},
    },
};

/// The kind of access that a caller requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    pub(super) lane: Lane,
    /// The number of permits, or 0 in another lane.
    pub(super) permits: u16,
    /// The caller needs a fencing token.
    pub(super) fenced: bool,
    /// The guard ends with a body, so the call may be reentrant.
    pub(super) is_for_body: bool,
    /// The body is synchronous, so nothing can cancel it.
    is_blocking: bool,
}

impl Access {
    pub(crate) const FENCED: Self = Self::exclusive(true);
    pub(crate) const UNFENCED: Self = Self::exclusive(false);
    pub(crate) const READ: Self = Self { lane: Lane::Read, ..Self::UNFENCED };

    pub(crate) const fn exclusive(fenced: bool) -> Self {
        Self { lane: Lane::Exclusive, permits: 0, fenced, is_for_body: false, is_blocking: false }
    }

    pub(crate) fn permit(permits: usize) -> Result<Self, LockError> {
        match u16::try_from(permits) {
            Ok(limit) if (1..=MAX_PERMITS).contains(&permits) => {
                Ok(Self { lane: Lane::Permit, permits: limit, ..Self::UNFENCED })
            }
            _ => Err(LockError::InvalidPermits { permits }),
        }
    }

    pub(crate) fn kind(self) -> LockKind {
        self.lane.kind()
    }

    pub(crate) const fn for_body(self) -> Self {
        Self { is_for_body: true, ..self }
    }

    pub(crate) const fn for_blocking_body(self) -> Self {
        Self { is_blocking: true, ..self.for_body() }
    }

    /// Overrides the settings that do not apply to this kind of access.
    pub(super) fn restrict(self, settings: &mut Settings) {
        // A reader writes nothing, and permits never keep two writers apart. A guard or a flight is
        // not known to be cut off in a write that the next holder depends on.
        if self.lane.is_shared() || !self.is_for_body {
            settings.delays_release = false;
        }
        if self.is_blocking {
            settings.on_lost = OnLost::Finish;
        }
    }

    /// The last step of an acquisition. From here on, `hold_at_least` applies. If it applied
    /// earlier, a refused or dropped call would keep the lock for a job that has not run.
    pub(crate) fn begin(self, guards: &impl Guards) -> Result<(), LockError> {
        // Without this, a shutdown could release the locks of a body that cannot be cancelled, just
        // before it starts. It comes first, or a shutdown could keep the locks and refuse the body.
        if self.is_for_body {
            body::commit(guards)?;
        }

        for lease in leases(guards) {
            lease.begin();
        }
        Ok(())
    }
}
